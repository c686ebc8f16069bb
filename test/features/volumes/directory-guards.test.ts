/** Checks when a machine refuses to rename or delete a directory. */
import { existsSync, mkdirSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { VolumeMachine } from '../../../src/features/volumes/machine/volume-machine.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { putFile, testDirectory } from '../../directories.ts'

const { signal } = new AbortController()
const ASIDE = '.aside-20260101T000000.000Z'

async function machineWithVolume() {
  const root = testDirectory()
  const path = join(root, 'storage/till')
  for (const directory of [path, path + ASIDE]) putFile(join(directory, 'books'), 'old')
  putFile(join(root, 'storage/.muster/till/incoming/1/data/books'), 'new')
  mkdirSync(join(root, 'cgroups'))

  const machine = new VolumeMachine(join(root, 'state'), join(root, 'cgroups'), SYSTEM_CLOCK)
  await machine.quarantined.track([path])
  return { root, path, machine }
}
const booksIn = (path: string): string => readFileSync(join(path, 'books'), 'utf8')

it.for<[string, (machine: VolumeMachine, path: string) => Promise<unknown>]>([
  ['swap', ({ handlers }, path) => handlers.swap({ path, order: '1' }, signal)],
  ['retire', ({ handlers }, path) => handlers.retire({ path }, signal)],
  ['discard', (machine, path) => machine.discard(path + ASIDE, signal)],
  ['discard as unclaimed', ({ handlers }, path) => handlers.discardUnclaimed({ path, claimed: [] }, signal)],
])('a machine does not %s a directory if it cannot tell whether a pod uses it', async ([, act]) => {
  const { root, path, machine } = await machineWithVolume()
  mkdirSync(join(root, 'cgroups/kubepods/pod00000000-0000-4000-8000-000000000001/cgroup.procs'), {
    recursive: true,
  })

  await expect(act(machine, path)).rejects.toThrow('EISDIR')
  expect([booksIn(path), booksIn(path + ASIDE)]).toEqual(['old', 'old'])
})

it('a machine discards only a directory that it has set aside', async () => {
  const { root, path, machine } = await machineWithVolume()
  const foreign = join(root, `other/till${ASIDE}`)
  putFile(join(foreign, 'books'), 'old')

  for (const other of [path, foreign]) {
    await expect(machine.discard(other, signal)).rejects.toThrow('is not an old copy')
    expect(booksIn(other)).toBe('old')
  }
  await machine.discard(path + ASIDE, signal)
  expect(existsSync(path + ASIDE)).toBe(false)
})

it('a repeated swap leaves the restored data in place', async () => {
  const { path, machine } = await machineWithVolume()
  const swap = () => machine.handlers.swap({ path, order: '1' }, signal)
  expect([booksIn(`${await swap()}`), await swap(), booksIn(path)]).toEqual(['old', null, 'new'])
})

it.for([true, false])(
  'a retired volume keeps its work files only if asked to: %s',
  async (keepsWorkFiles) => {
    const { root, path, machine } = await machineWithVolume()
    await machine.handlers.retire({ path, keepsWorkFiles }, signal)
    expect(existsSync(join(root, 'storage/.muster/till'))).toBe(keepsWorkFiles)
  },
)

it.for([
  ['contains a claimed volume', 'storage/till/books'],
  ['lies in a claimed volume', 'storage'],
  ['is claimed under another name', 'link'],
])('a machine does not discard an unclaimed directory that %s', async ([, claimed = '']) => {
  const { root, path, machine } = await machineWithVolume()
  symlinkSync(path, join(root, 'link'))
  const discarding = machine.handlers.discardUnclaimed({ path, claimed: [join(root, claimed)] }, signal)
  await expect(discarding).rejects.toThrow('overlaps the volume')
  expect(booksIn(path)).toBe('old')
})

it('a machine discards an unclaimed directory with its work files, but not its set-aside copies', async () => {
  const { root, path, machine } = await machineWithVolume()
  await machine.handlers.discardUnclaimed({ path, claimed: [path + ASIDE, join(root, 'missing')] }, signal)
  expect([path, join(root, 'storage/.muster/till'), path + ASIDE].map(existsSync)).toEqual([
    false,
    false,
    true,
  ])
})

it('a machine needs no information about its pods to restore a volume whose directory is missing', async () => {
  const { root, path, machine } = await machineWithVolume()
  rmSync(path, { recursive: true })
  mkdirSync(join(root, 'cgroups/kubepods/pod00000000-0000-4000-8000-000000000001/cgroup.procs'), {
    recursive: true,
  })
  await machine.handlers.swap({ path, order: '1' }, signal)
  expect(booksIn(path)).toBe('new')
})

it('a swap through a symlink replaces the directory, and keeps the symlink', async () => {
  const { root, path, machine } = await machineWithVolume()
  const link = join(root, 'link')
  symlinkSync(path, link)
  const aside = await machine.handlers.swap({ path: link, order: '1' }, signal)
  expect([booksIn(path), booksIn(link), booksIn(`${aside}`)]).toEqual(['new', 'new', 'old'])
})

it('a step that was cancelled while it waited does not run', async () => {
  const { path, machine } = await machineWithVolume()
  await expect(machine.handlers.swap({ path, order: '1' }, AbortSignal.abort())).rejects.toThrow('aborted')
  expect(booksIn(path)).toBe('old')
})

it('the data of a move can be swapped in only after its final pass', async () => {
  const { root, path, machine } = await machineWithVolume()
  const { seal, swap } = machine.handlers
  putFile(join(root, 'storage/.muster/till/incoming/2.part/data/books'), 'moved')

  await seal({ path, order: '2', isFinal: false }, signal)
  await expect(swap({ path, order: '2' }, signal)).rejects.toThrow('ENOENT')
  await seal({ path, order: '2', isFinal: true }, signal)
  await swap({ path, order: '2' }, signal)
  expect(booksIn(path)).toBe('moved')
})

it('a directory counts as known only once muster has put it there', async () => {
  const { path, machine } = await machineWithVolume()
  expect(await machine.handlers.look({ path }, signal)).toBe('unknown')
  await machine.handlers.swap({ path, order: '1' }, signal)
  expect(await machine.handlers.look({ path }, signal)).toBe('known')
})

it('a volume is not sent while one of its disks is not mounted', async () => {
  const { root, path, machine } = await machineWithVolume()
  putFile(join(root, 'storage/.muster/till/mounts'), join(path, 'usb'))
  const to = { host: '127.0.0.1', port: 0, secret: '' }
  await expect(machine.handlers.send({ path, order: '1', to, isFinal: true }, signal)).rejects.toThrow(
    'usb is not mounted',
  )
})

it('a symlink with the name of a set-aside copy cannot be discarded', async () => {
  const { root, path, machine } = await machineWithVolume()
  const link = join(root, `storage/link${ASIDE}`)
  symlinkSync(path, link)
  await expect(machine.discard(link, signal)).rejects.toThrow('is not an old copy')
})

it('a file at a volume’s path is set aside, even if it has the size of muster’s placeholder', async () => {
  const { path, machine } = await machineWithVolume()
  const withdraw = () => machine.withdraw({ path, isOutdated: true, isCreatedOnMount: true })
  rmSync(path, { recursive: true })
  await withdraw()

  const text = 'x'.repeat(readFileSync(path).length)
  putFile(path, text)
  expect(readFileSync(`${await withdraw()}`, 'utf8')).toBe(text)
})
