/** Tests how a volume's machine guards its data and cleans up after failures, on file systems in loop devices. */
import { randomUUID } from 'node:crypto'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { createRig, PACE, type Rig } from '../../../lab/volumes/rig.ts'
import { directoryStore } from '../../../src/features/volumes/backup-server/stores.ts'
import { copyConsistently } from '../../../src/features/volumes/machine/consistent-copy.ts'
import { patchBuffers, patchFile } from '../../../src/features/volumes/machine/patch-file.ts'
import { whilePaused } from '../../../src/features/volumes/machine/pause.ts'
import { readTree } from '../../../src/features/volumes/machine/tree.ts'
import { VolumeMachine } from '../../../src/features/volumes/machine/volume-machine.ts'
import { findWritingProcesses } from '../../../src/features/volumes/machine/writers.ts'
import { listSnapshots, readFromSnapshot, saveDirectory } from '../../../src/features/volumes/restic.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { bootId } from '../../../src/host/state/identity/fingerprint.ts'
import { defined } from '../../defined.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { eventually } from '../../eventually.ts'

const { signal } = PACE
const SMALL = { size: '64M' }
const SYSTEM_PATH = process.env.PATH

afterEach(() => void vi.unstubAllEnvs())

/** Puts a shell script in the place of a program. In the script, `real` runs the original program. */
function replaceProgram({ scratch }: Rig, name: string, script: string): void {
  const real = `real() { PATH='${SYSTEM_PATH}' ${name} "$@"; }`
  putFile(join(scratch, 'bin', name), `#!/bin/sh\n${real}\n${script}\n`, 0o755)
  vi.stubEnv('PATH', `${scratch}/bin:${SYSTEM_PATH}`)
}

describe('a failed restore leaves the volume as it was, and no partial download,', () => {
  it('if the backup is missing, is a symbolic link or does not fit on the disk', async () => {
    await using rig = await createRig(SMALL)
    await rig.sh('echo new >disk/till/books; ln -s run link; mkdir large; yes | head -c 80M >large/file')
    const tags = { kind: 'live', bytes: 1, machine: 'a', volume: 'pvc-1', cluster: 'ours' } as const
    for (const [at, name] of ['link', 'large'].entries()) {
      const about = { ...tags, at: 1e12 + at * 1_000 }
      await saveDirectory(rig.repository, join(rig.scratch, name), about, { ...PACE, distrustsTimes: false })
    }
    const [link, large] = await listSnapshots(rig.repository, PACE)

    for (const [snapshot, error] of [
      ['0'.repeat(64), /restic failed/],
      [defined(link).id, /exactly one top-level directory/],
      [defined(large).id, /lacks \d+ MiB|no space left/],
    ] as const) {
      await expect(rig.fetch(snapshot, rig.path)).rejects.toThrow(error)
      expect(await rig.sh('cat disk/till/books; ls -A disk/.muster/till/incoming')).toBe('new')
    }
  })

  it('if the restored directory cannot be renamed after the old one was set aside', async () => {
    await using rig = await createRig(SMALL)
    const order = randomUUID()
    const incoming = `disk/.muster/till/incoming/${order}`
    // A rename cannot cross a mount point.
    await rig.sh(`echo new >disk/till/books; mkdir -p ${incoming}/till; mount --bind ${incoming} ${incoming}`)

    await expect(rig.machine.handlers.swap({ path: rig.path, order }, signal)).rejects.toThrow('EXDEV')
    expect(await rig.sh(`umount ${incoming}; echo disk/till*; cat disk/till/books`)).toBe('disk/till\nnew')
    await rig.machine.handlers.clear({ path: rig.path, bytes: 0 }, signal)
    expect(await rig.sh('ls disk/.muster/till')).toBe('known')
  })
})

it('the staging copy for backups is deleted if a restore needs its space, if it is unused for two days, or if its volume is gone', async () => {
  let skippedMs = 0
  await using rig = await createRig({
    ...SMALL,
    clock: { ...SYSTEM_CLOCK, now: () => Date.now() + skippedMs },
  })
  const hasCopy = () => existsSync(join(rig.scratch, 'disk/.muster/till/mirror'))
  const clear = (bytes: number) => rig.machine.handlers.clear({ path: rig.path, bytes }, signal)
  const putCopy = () => putFile(join(rig.scratch, 'disk/.muster/till/mirror/stamps.json'), 'null')
  await rig.sh('yes | head -c 15M >disk/till/books')
  expect(await rig.save()).toMatchObject({ kind: 'consistent' })

  await clear(1e6)
  expect(hasCopy()).toBe(true)
  await clear(25e6)
  expect(hasCopy()).toBe(false)
  await expect(clear(45e6)).rejects.toThrow(/lacks \d+ MiB/)

  putCopy()
  await rig.machine.sweep()
  expect(hasCopy()).toBe(true)
  skippedMs = 3 * 86_400_000
  await rig.machine.sweep()
  expect(hasCopy()).toBe(false)

  skippedMs = 0
  putCopy()
  await rig.sh('mv disk/till disk/other')
  await rig.machine.sweep()
  expect([hasCopy(), await rig.sh('stat -c %s disk/other/books')]).toEqual([false, String(15 * 2 ** 20)])
})

it('a volume that a pod uses is neither set aside, nor sent or saved as its final state', async () => {
  await using rig = await createRig(SMALL)
  const { path } = rig
  const { retire, receive, send, clear } = rig.machine.handlers
  rig.pod('touch books; sleep infinity')
  await eventually(() => expect(existsSync(join(path, 'books'))).toBe(true))
  const target = { path: `${rig.scratch}/server/till`, order: randomUUID(), host: '127.0.0.1' }
  const to = { ...target, ...(await receive(target, signal)) }

  await expect(retire({ path }, signal)).rejects.toThrow('a pod still uses')
  await expect(send({ ...target, path, to, isFinal: true }, signal)).rejects.toThrow('a pod still uses')
  await expect(rig.save({ kind: 'stopped' })).rejects.toThrow('a pod still uses')
  expect(await rig.sh('echo disk/till*; ls disk/till')).toBe('disk/till\nbooks')

  // The rollback of the move also stops the rsync daemon, and deletes its password.
  await clear({ ...target, bytes: 0 }, signal)
  await expect(send({ ...target, path, to, isFinal: false }, signal)).rejects.toThrow('refused')
  expect(await rig.sh('ls -A server/.muster/till')).toBe('')
})

it('the old copy of a moved volume is set aside once, and cannot be discarded while a disk is mounted in it or a pod uses it', async () => {
  await using rig = await createRig(SMALL)
  const retire = () => rig.machine.handlers.retire({ path: rig.path }, signal)
  await rig.sh('mkdir -p disk/till/usb disk/.muster/till/mirror; echo old >disk/till/books')
  const aside = defined(await retire())
  expect([await retire(), await rig.sh(`cat ${aside}/books; ls -A disk/.muster`)]).toEqual([null, 'old'])

  await rig.sh('mount -t tmpfs usb usb; echo photo >usb/file', aside)
  await expect(rig.machine.discard(aside, signal)).rejects.toThrow('usb is a mount point')
  expect(await rig.sh('cat books usb/file; umount usb', aside)).toBe('old\nphoto')

  await rig.sh(`ln -s ${aside} disk/till`)
  rig.pod('sleep infinity')
  await eventually(async () => expect(await findWritingProcesses(aside, rig.cgroups)).toHaveLength(1))
  await expect(rig.machine.discard(aside, signal)).rejects.toThrow('a pod still uses')
  expect(await rig.sh('cat books', aside)).toBe('old')
})

it('the old directory of a moved volume is reported while it is a mount point, and keeps its data', async () => {
  await using rig = await createRig(SMALL)
  const retire = () => rig.machine.handlers.retire({ path: rig.path }, signal)
  const codes = async () => {
    await rig.machine.sweep()
    return rig.machine.quarantined.problems().map(({ code }) => code)
  }
  await rig.sh('mount -t tmpfs till disk/till; echo old >disk/till/books')

  await expect(retire()).rejects.toThrow('EBUSY')
  expect(await codes()).toEqual(['volume.old-mount'])
  expect(await rig.sh('cat disk/till/books; umount disk/till')).toBe('old')
  await retire()
  expect(rig.machine.quarantined.problems()[0]?.code, 'before the next scan').toContain('volume.set-aside.')
  expect(await codes()).toEqual([expect.stringContaining('volume.set-aside.')])
})

it('a move continues after a pass that missed some files, but its last pass must be complete', async () => {
  await using rig = await createRig(SMALL)
  const { receive, send, seal, swap } = rig.machine.handlers
  const target = { path: `${rig.scratch}/server/till`, order: randomUUID(), host: '127.0.0.1' }
  const pass = async (isFinal: boolean): Promise<void> => {
    const to = { ...target, ...(await receive(target, signal)) }
    await send({ ...target, path: rig.path, to, isFinal }, signal)
    await seal({ ...target, isFinal }, signal)
  }
  const skipFiles = () => replaceProgram(rig, 'rsync', '[ "$1" = --version ] || exit 23')
  await rig.sh('echo old >books; touch -d @1 books', rig.path)
  await pass(false)

  // The change keeps the size and mtime, so only muster's own list of sent files can reveal it.
  await rig.sh('echo new >books; touch -d @1 books', rig.path)
  skipFiles()
  await pass(false)
  vi.unstubAllEnvs()
  await pass(true)
  await swap(target, signal)
  expect(await rig.sh('cat books', target.path)).toBe('new')

  target.order = randomUUID()
  skipFiles()
  await expect(pass(true)).rejects.toThrow('rsync failed')
  await expect(swap(target, signal)).rejects.toThrow('ENOENT')
  expect(await rig.sh('cat books', target.path)).toBe('new')
  await rig.machine.handlers.clear({ ...target, bytes: 0 }, signal)
})

it('a move fails before it fills the target’s disk, and its rollback frees the space', async () => {
  await using rig = await createRig(SMALL)
  const { receive, send, clear } = rig.machine.handlers
  const target = { path: `${rig.scratch}/server/till`, order: randomUUID(), host: '127.0.0.1' }
  await rig.sh('yes | head -c 30M >disk/till/books; fallocate -l 30M server/other')
  const to = { ...target, ...(await receive(target, signal)) }

  await expect(send({ ...target, path: rig.path, to, isFinal: true }, signal)).rejects.toThrow('rsync failed')
  await clear({ ...target, bytes: 0 }, signal)
  expect(await rig.sh('ls -A server/.muster/till')).toBe('')
})

describe('the staging copy of a volume', () => {
  const copy = (rig: Rig) =>
    copyConsistently({
      ...PACE,
      clock: { ...SYSTEM_CLOCK, sleep: async () => undefined },
      volumes: [{ volume: rig.path, directory: `${rig.scratch}/disk/.muster/till/mirror` }],
      pauseMs: 1,
      pauseWriters: rig.machine.pauseWriters,
    }).then(({ paths: [path = ''] }) => ({ path }))

  it('is repeated once if a process outside the pods writes during the copy, and then counts as inconsistent', async () => {
    await using rig = await createRig(SMALL)
    // rsync runs between the copy and the check that the volume is unchanged.
    replaceProgram(rig, 'rsync', `[ -e ${rig.path}/books ] || echo late >${rig.path}/books`)
    expect(await rig.sh('cat books', (await copy(rig)).path)).toBe('late')

    replaceProgram(rig, 'rsync', `echo more >>${rig.path}/books`)
    await expect(copy(rig)).rejects.toThrow('a process that muster cannot pause writes to the volume')
    expect(await rig.sh('cat books', rig.path)).toBe('late\nmore\nmore')
  })

  it('needs GNU’s cp or rsync', async () => {
    await using rig = await createRig(SMALL)
    replaceProgram(rig, 'cp', '[ "$1" = --version ] || real "$@"')
    replaceProgram(rig, 'rsync', 'exit 127')
    await expect(copy(rig)).rejects.toThrow('rsync is not installed')
  })

  it('does not trust the stamps that 0.10.0 has stored', async () => {
    await using rig = await createRig(SMALL)
    await rig.sh('echo new >books', rig.path)
    const mirror = (await copy(rig)).path
    const { stamp } = defined((await readTree(rig.path, PACE)).get('books'))
    await rig.sh('echo old >books', mirror)
    const index = JSON.stringify({ boot: bootId(), stamps: [['books', stamp]] })
    putFile(join(rig.scratch, 'disk/.muster/till/mirror/stamps.json'), index)

    await copy(rig)
    expect(await rig.sh('cat books', mirror)).toBe('new')
  })

  it('gets a whole new copy of a large file that is replaced just before it would be patched', async () => {
    await using rig = await createRig(SMALL)
    await rig.sh('yes old | head -c 5M >disk/till/books; yes new | head -c 5M >disk/next')
    await copy(rig)

    const next = `${rig.scratch}/disk/next`
    replaceProgram(
      rig,
      'find',
      `real "$@"; if [ -e ${next} ] && [ . -ef ${rig.path} ]; then mv ${next} books; fi`,
    )
    await rig.sh('touch books', rig.path)
    expect(await rig.sh('uniq books', (await copy(rig)).path)).toBe('new')
  })

  it('does not count as patched if its disk fills up', async () => {
    await using rig = await createRig(SMALL)
    await rig.sh(
      'yes | head -c 1M >till/books; mkdir small; mount -t tmpfs -o size=64k small small; touch small/copy',
      `${rig.scratch}/disk`,
    )
    const entry = defined((await readTree(rig.path, PACE)).get('books'))
    const [source, target] = [Buffer.from(`${rig.path}/books`), Buffer.from(`${rig.scratch}/disk/small/copy`)]
    await expect(patchFile(source, target, entry, patchBuffers(), signal)).rejects.toThrow('the disk is full')
  })

  it('is not patched from a file that was deleted, replaced or truncated after the scan', async () => {
    await using rig = await createRig(SMALL)
    const [source, target] = [join(rig.path, 'books'), putFile(join(rig.scratch, 'copy'), 'old')]
    for (const change of [
      'rm books',
      'mv books a; echo other >books',
      'mv books b; ln -s b books',
      ': >books',
    ]) {
      await rig.sh('rm -f books; printf new >books', rig.path)
      const entry = defined((await readTree(rig.path, PACE)).get('books'))
      await rig.sh(change, rig.path)

      const isPatched = await patchFile(
        Buffer.from(source),
        Buffer.from(target),
        entry,
        patchBuffers(),
        signal,
      )
      expect([isPatched, readFileSync(target, 'utf8')], change).toEqual([false, 'old'])
    }
  })
})

it('a copy counts as inconsistent if its pod cannot be frozen, or was thawed before the copy ended', async () => {
  const pod = testDirectory()
  const note = join(testDirectory(), 'paused')
  const pause = (job: () => unknown) => whilePaused([pod], 60_000, note, SYSTEM_CLOCK, async () => void job())
  await expect(pause(() => expect.fail('the copy has started'))).rejects.toThrow('the kernel cannot pause')

  const freezer = putFile(join(pod, 'cgroup.freeze'), '0')
  const events = putFile(join(pod, 'cgroup.events'), 'frozen 1')
  await expect(pause(() => putFile(events, 'frozen 0'))).rejects.toThrow('could not be copied in a pause')
  expect([readFileSync(freezer, 'utf8').trim(), existsSync(note)]).toEqual(['0', false])
})

it('reading a file from a damaged backup fails, instead of ending early', async () => {
  await using rig = await createRig(SMALL)
  await rig.sh('head -c 200K /dev/urandom >books', rig.path)
  const { snapshot } = await rig.save()
  await rig.sh(
    'for pack in $(find data -size +100k); do dd if=/dev/zero of=$pack count=8 conv=notrunc; done',
    rig.repository.address,
  )
  await expect(
    Array.fromAsync(readFromSnapshot(rig.repository, snapshot, '/till/books', PACE)),
  ).rejects.toThrow('restic failed')
})

it('a daemon that starts after a crash thaws the pods that a backup had frozen, even if one of them is gone', async () => {
  const directory = testDirectory()
  const freezer = putFile(join(directory, 'pod/cgroup.freeze'), '1')
  const note = putFile(join(directory, 'paused'), `${directory}/gone\n${directory}/pod`)

  new VolumeMachine(directory, directory, SYSTEM_CLOCK)
  await eventually(() => expect(existsSync(note)).toBe(false))
  expect(readFileSync(freezer, 'utf8')).toBe('0')
})

it('a repository whose creation was interrupted is not used, and is created again', async () => {
  await using rig = await createRig(SMALL)
  const store = directoryStore('server', join(rig.scratch, 'server'), () => 'server')
  replaceProgram(rig, 'restic', '[ "$1" = version ] && exit; echo half >"$RESTIC_REPOSITORY/config"; exit 1')
  await expect(store.findOrCreate('key', 'shop/new', PACE)).rejects.toThrow('restic failed')
  expect(await store.find('key', 'shop/new')).toBeNull()

  vi.unstubAllEnvs()
  expect(await listSnapshots(await store.findOrCreate('key', 'shop/new', PACE), PACE)).toEqual([])
  expect(await store.claims('key')).toEqual(['shop/new', 'shop/till'])
})

it('a machine with a restic older than 0.14 neither saves a volume nor begins its restore', async () => {
  await using rig = await createRig(SMALL)
  replaceProgram(
    rig,
    'restic',
    'if [ "$1" = version ]; then echo "restic 0.13.1 compiled"; else real "$@"; fi',
  )

  await expect(rig.save()).rejects.toThrow('restic 0.13 is too old')
  await expect(rig.machine.handlers.clear({ path: rig.path, bytes: 0 }, signal)).rejects.toThrow('is too old')
  expect(await listSnapshots(rig.repository, PACE)).toEqual([])
})
