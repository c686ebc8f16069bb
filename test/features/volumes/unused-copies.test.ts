/** Tests how a machine withdraws, finds and reads the volume directories that no app may use. */
import { existsSync, mkdirSync, readFileSync, statSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { expect, it } from 'vitest'
import { openInCopy } from '../../../src/features/volumes/machine/read-copy.ts'
import { findUnclaimed } from '../../../src/features/volumes/machine/unclaimed.ts'
import { VolumeMachine } from '../../../src/features/volumes/machine/volume-machine.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { putFile, testDirectory } from '../../directories.ts'

const { signal } = new AbortController()

function machineWithVolume() {
  const directory = testDirectory()
  const path = join(directory, 'storage', 'till')
  putFile(join(path, 'books'), 'old')
  mkdirSync(join(directory, 'cgroups'))
  return {
    directory,
    path,
    machine: new VolumeMachine(join(directory, 'state'), join(directory, 'cgroups'), SYSTEM_CLOCK),
  }
}

it('a file takes the place of a moved hostPath volume, counts as a missing directory, and gives way to a move back', async () => {
  const { directory, path, machine } = machineWithVolume()
  const { retire, look, swap } = machine.handlers
  const aside = await retire({ path, isCreatedOnMount: true }, signal)
  expect([readFileSync(`${aside}/books`, 'utf8'), await look({ path }, signal)]).toEqual(['old', 'missing'])
  // A server with muster 0.9.0 does not ask for the file.
  expect([await retire({ path }, signal), statSync(path).isFile()]).toEqual([null, true])

  putFile(join(directory, 'storage/.muster/till/incoming/1/data/books'), 'new')
  expect([await swap({ path, order: '1' }, signal), readFileSync(`${path}/books`, 'utf8')]).toEqual([
    null,
    'new',
  ])
})

it('a `local` volume leaves no file at its path, and a deleted claim’s newest data stays in place', async () => {
  const { directory, path, machine } = machineWithVolume()
  await machine.withdraw({ path, isOutdated: false, isCreatedOnMount: true })
  expect(readFileSync(`${path}/books`, 'utf8')).toBe('old')
  await machine.withdraw({ path, isOutdated: true, isCreatedOnMount: false })
  await machine.withdraw({
    path: join(directory, 'unmounted/till'),
    isOutdated: true,
    isCreatedOnMount: true,
  })
  expect([existsSync(path), existsSync(join(directory, 'unmounted'))]).toEqual([false, false])
})

it('a directory is unclaimed if a provisioner or an earlier volume made it, and no claim uses it under any name', async () => {
  const root = testDirectory()
  const [unclaimed, claimed, manual] = ['pvc-1_shop_till', 'pvc-2_shop_books', 'manual'].map((name) =>
    join(root, name),
  ) as [string, string, string]
  for (const path of [
    unclaimed,
    claimed,
    manual,
    join(root, 'other'),
    `${unclaimed}.aside-20261220T073018.000Z`,
  ])
    mkdirSync(path)
  putFile(join(root, 'pvc-3_shop_file'), '')
  symlinkSync(root, join(root, 'link'))

  const search = {
    roots: [root, join(root, 'missing')],
    paths: [manual, unclaimed, join(root, 'gone')],
    claimed: [join(root, 'link', 'pvc-2_shop_books')],
  }
  expect(await findUnclaimed(search)).toEqual([manual, unclaimed])
})

it('reading from a copy cannot leave it, by `..` or by a symlink that its app made', async () => {
  const { directory, path } = machineWithVolume()
  putFile(join(directory, 'secret'), 'secret')
  symlinkSync(directory, join(path, 'link'))

  expect(await text((await openInCopy(path, '/books', signal)).chunks)).toBe('old')
  await expect(openInCopy(path, '../../secret', signal)).rejects.toThrow('does not contain')
  for (const name of ['link', 'link/secret'])
    await expect(openInCopy(path, name, signal)).rejects.toThrow('symlink')
})
