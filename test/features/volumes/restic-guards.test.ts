/** Checks how muster treats the results of restic that are hard to provoke. A shell script takes restic's place. */
import { mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { VolumeMachine } from '../../../src/features/volumes/machine/volume-machine.ts'
import {
  checkRepository,
  copySnapshots,
  findInSnapshot,
  listSnapshots,
} from '../../../src/features/volumes/restic.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { putScript } from '../../host/distribution/faults.ts'

const JOB = { signal: new AbortController().signal, isUrgent: true }
const repository = { address: 'unused', password: 'key' }
const ID = 'a'.repeat(64)

/** The script finds the test's directory in `$root`. */
function machineWithRestic(script: string) {
  const root = testDirectory()
  const path = join(root, 'till')
  putFile(join(path, 'books'), 'old')
  mkdirSync(join(root, 'cgroups'))
  putScript(join(root, 'restic'), `root=${root}; [ "$1" = version ] && exit\n${script}`)
  vi.stubEnv('PATH', `${root}:${process.env.PATH}`)
  onTestFinished(() => void vi.unstubAllEnvs())

  const { handlers } = new VolumeMachine(join(root, 'state'), join(root, 'cgroups'), SYSTEM_CLOCK)
  const about = { at: 0, machine: 'a', volume: 'pvc-1', cluster: 'ours' }
  const save = (kind: 'live' | 'stopped') =>
    handlers.save({ path, repository, method: { kind }, about, isUrgent: true }, JOB.signal)
  return { root, path, handlers, save }
}

it('a backup fails if a disk of the volume goes missing while restic reads it', async () => {
  const { save } = machineWithRestic('echo $root/till/usb >$root/.muster/till/mounts')
  await expect(save('live')).rejects.toThrow('usb is not mounted')
})

it('the backup of a stopped volume reads every file again', async () => {
  const { root, save } = machineWithRestic('echo "$@" >$root/arguments')
  await save('stopped')
  expect(readFileSync(join(root, 'arguments'), 'utf8')).toContain(' --force ')
})

it('only a live backup may lack files that have vanished', async () => {
  const { save } = machineWithRestic('echo no such file or directory >&2; exit 3')
  await expect(save('stopped')).rejects.toThrow('restic failed')
  expect(await save('live')).toMatchObject({ kind: 'live' })
})

it.for(['mkdir one two', 'true'])('a backup that restores as `%s` is refused', async (command) => {
  const { path, handlers } = machineWithRestic(`cd $root/.muster/till/incoming/part; ${command}`)
  const fetching = handlers.fetch({ path, repository, snapshot: ID, order: '1' }, JOB.signal)
  await expect(fetching).rejects.toThrow('exactly one top-level directory')
})

it('errors that a broken connection causes do not count as damage', async () => {
  machineWithRestic('echo connection reset >&2; echo repository contains errors >&2; exit 1')
  await expect(checkRepository(repository, 5, JOB)).rejects.toMatchObject({ name: 'ToolError' })
})

it('a snapshot that muster did not make is not listed, and so never pruned', async () => {
  machineWithRestic(`echo '[{"id": "${ID}", "time": "2026-01-01T00:00:00Z", "hostname": "a"}]'`)
  expect(await listSnapshots(repository, JOB)).toEqual([])
})

it('a skipped snapshot fails a lookup in it and its copy, but not the copy of another snapshot', async () => {
  machineWithRestic(`echo 'Ignoring "${ID}": it is truncated' >&2`)
  await expect(findInSnapshot(repository, ID, '/', JOB)).rejects.toThrow('Ignoring')
  await expect(copySnapshots(repository, repository, [ID], JOB)).rejects.toThrow('Ignoring')
  await expect(copySnapshots(repository, repository, ['b'.repeat(64)], JOB)).resolves.toBe('')
})

it('intact snapshots are listed and copied although restic 0.20 stops at each damaged one', async () => {
  const [first, second] = ['b', 'c'].map((digit) => digit.repeat(64))
  const tags = JSON.stringify(['kind=live', 'bytes=1', 'volume=pvc-1', 'cluster=ours'])
  const { root } = machineWithRestic(`
    fail() { echo "Fatal: failed to load snapshot $1: ciphertext verification failed" >&2; exit 1; }
    case "$*" in
      *" list "*) printf '%s\\n' ${first} ${ID} ${second} ;;
      *${second}*) fail cccccccc ;;
      *snapshots*${ID}) echo '[{"id": "${ID}", "time": "2026-01-01T00:00:00Z", "hostname": "a", "tags": ${tags}}]' ;;
      *copy*${ID}) echo copied >$root/result ;;
      *) fail bbbbbbbb ;;
    esac`)
  await expect(listSnapshots(repository, JOB)).rejects.toMatchObject({ readableSnapshots: [{ id: ID }] })
  await expect(copySnapshots(repository, repository, [], JOB)).rejects.toThrow('bbbbbbbb')
  expect(readFileSync(join(root, 'result'), 'utf8')).toBe('copied\n')
})
