/** Tests failed and interrupted restores, with a shell script as k3s. */
import { existsSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, expect, it, vi } from 'vitest'
import { digest } from '../../../../src/core/base/ids.ts'
import type { KubernetesSpec } from '../../../../src/core/plan/specs.ts'
import { k3sDistro } from '../../../../src/host/distribution/k3s/k3s.ts'
import { extractTokenPassword, serverPassword } from '../../../../src/host/distribution/k3s/tokens.ts'
import { writeMarker } from '../../../../src/host/distribution/marker.ts'
import { DATASTORE_RESET_TIMEOUT_MS } from '../../../../src/host/distribution/timing.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { afterTimeout, BACKUP, HANGS, openBackup, problem, putScript, reconcilerFor } from '../faults.ts'
import { directoriesIn, k3sOrder, MACHINE, pathsIn } from './fixtures.ts'

// The script needs no ports, and another program on this computer may have those of k3s.
vi.mock('../../../../src/host/distribution/free-port.ts', () => ({ checkPortFree: async () => undefined }))

const root = useEmptyDirectory()
const paths = pathsIn(root)
const distro = k3sDistro({ ...directoriesIn(root), externalDatastore: () => null })
const context = { machine: MACHINE, target: null, version: null }
const binary = join(root, 'k3s')
const log = join(paths.etcd, 'member/wal/log')
const secret = new Uint8Array(32).fill(7)
const RESET = k3sOrder({ action: 'reset', epoch: 2, secret })
const RESTORE = { ...RESET, backup: BACKUP }

const WRITES = `mkdir -p ${paths.etcd}/member/wal; printf new >>${log}`
const FAILS = `${WRITES}; echo 'level=fatal msg="snapshot is damaged"' >&2`
const SUCCEEDS = `${WRITES}; echo 'restart without --cluster-reset flag now' >&2`

function reset(
  order: KubernetesSpec,
  script: string,
  throwIfSuperseded = (): void => undefined,
): Promise<void> {
  const reconciler = reconcilerFor(order)
  const loop = { ...reconciler.loop, throwIfSuperseded }
  return distro.reset(order, context, { ...reconciler, loop, install: async () => putScript(binary, script) })
}

const state = () => ({
  log: existsSync(log) ? readFileSync(log, 'utf8') : null,
  epoch: distro.readData().marker?.epoch,
})
const copies = (): string[] =>
  distro.quarantinedPaths().map((aside) => readFileSync(log.replace(paths.server, aside), 'utf8'))

beforeEach(async () => {
  openBackup(root, { 'server-password': 'of-the-backup' })
  await writeMarker(paths.marker, { genesis: RESET.genesis, epoch: 1 })
  putFile(log, 'old')
})

it('the old data is put back if k3s cannot restore a backup, although k3s exits with 0', async () => {
  await expect(reset(RESTORE, FAILS)).rejects.toMatchObject(
    problem('k3s.reset-failed', 'snapshot is damaged'),
  )
  expect([state(), copies()]).toEqual([{ log: 'old', epoch: 1 }, []])
})

it('the old data is put back if k3s hangs while it restores a backup', async () => {
  const restored = afterTimeout(binary, DATASTORE_RESET_TIMEOUT_MS, () =>
    reset(RESTORE, `${WRITES}; ${HANGS}`),
  )
  await expect(restored).rejects.toMatchObject(problem('k3s.reset-failed', 'timed out'))
  expect(state()).toEqual({ log: 'old', epoch: 1 })
})

it('a restore that was interrupted before its marker was written starts again from the old data', async () => {
  const interrupt = (): void => {
    if (state().log !== 'old') throw new Error('interrupted')
  }
  await expect(reset(RESTORE, SUCCEEDS, interrupt)).rejects.toThrow('interrupted')
  await reset(RESTORE, SUCCEEDS)
  expect([state(), copies()]).toEqual([{ log: 'oldnew', epoch: 2 }, ['old']])
})

it('a failed cluster reset is repeated without k3s’ reset flag, and keeps the copy from before the first attempt', async () => {
  const flag = join(paths.server, 'db/reset-flag')
  await expect(reset(RESET, `: >${flag}; ${FAILS}`)).rejects.toMatchObject(problem('k3s.reset-failed'))
  await reset(RESET, `[ -e ${flag} ] && exit; ${SUCCEEDS}`)
  expect([state().epoch, copies()]).toEqual([2, ['old']])
})

it.each([
  ['its etcd directory', paths.etcd],
  ['its whole data directory', paths.data],
])('a server that has lost %s can restore a backup, even after a failed attempt', async (_, lost) => {
  rmSync(lost, { recursive: true })
  await expect(reset(RESET, SUCCEEDS)).rejects.toMatchObject(problem('datastore.no-data'))
  await expect(reset(RESTORE, FAILS)).rejects.toMatchObject(problem('k3s.reset-failed'))
  expect(distro.readData().isPresent).toBe(false)
  await reset(RESTORE, SUCCEEDS)
  expect(state()).toEqual({ log: 'new', epoch: 2 })
})

it('a restore does not touch the data of another cluster, or data without a marker', async () => {
  await writeMarker(paths.marker, { genesis: digest('b2'.repeat(32)), epoch: 1 })
  await expect(reset(RESTORE, SUCCEEDS)).rejects.toMatchObject(problem('datastore.foreign-data'))
  rmSync(paths.marker)
  await expect(reset(RESTORE, SUCCEEDS)).rejects.toMatchObject(problem('datastore.no-data'))
  expect(state()).toEqual({ log: 'old', epoch: undefined })
})

it('a rollback does not touch the data if its snapshot is missing', async () => {
  await expect(reset({ ...RESET, source: 'muster-os-1' }, SUCCEEDS)).rejects.toMatchObject(
    problem('k3s.snapshot-missing'),
  )
  expect([state(), copies()]).toEqual([{ log: 'old', epoch: 1 }, []])
})

it('after a restore, k3s gets the backup’s token and the cluster’s token in turn while it rejects them', async () => {
  await reset(RESTORE, SUCCEEDS)
  const passwords: string[] = []
  for (let starts = 0; starts < 3; starts++) {
    await distro.writeFiles(RESTORE, context)
    passwords.push(extractTokenPassword(readFileSync(paths.serverToken, 'utf8')))
    distro.exitProblem({ cause: 'token-mismatch', text: '' }, 'code 1', 1, RESTORE)
  }
  expect(passwords).toEqual(['of-the-backup', serverPassword(secret, 1), 'of-the-backup'])
})
