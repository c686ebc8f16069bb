import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import files from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { createSlotDisk } from '../../../../../src/host/os/engines/kairos/slot-disk.ts'
import { putFile, useEmptyDirectory } from '../../../../directories.ts'

const root = useEmptyDirectory()
const source = join(root, 'active.img')
const target = join(root, 'passive.img')
const MISMATCH = { code: 'MUSTER_E_SLOT_IO', message: expect.stringContaining('verification failed') }

function makeSourceUnreadable(): void {
  rmSync(source)
  mkdirSync(source)
}

it.each<[string, () => void, object]>([
  ['has other bytes', () => writeFileSync(target, 'imagE'), MISMATCH],
  ['is empty', () => writeFileSync(target, ''), MISMATCH],
  ['is longer than the source', () => writeFileSync(source, ''), MISMATCH],
  ['cannot be compared because of a read error', makeSourceUnreadable, { code: 'EISDIR' }],
])('the copy of an OS image fails, and closes its files, if it %s', async (_, damage, error) => {
  putFile(source, 'image')
  const { copyFile } = files
  vi.spyOn(files, 'copyFile').mockImplementation((from, to) => copyFile(from, to).then(damage))
  const opened = vi.spyOn(files, 'open')
  syncBuiltinESMExports()
  onTestFinished(() => {
    vi.restoreAllMocks()
    syncBuiltinESMExports()
  })
  const disk = createSlotDisk({ mountPoint: root, oemPoint: root, recoveryPoint: root })

  await expect(disk.copy(source, target)).rejects.toMatchObject(error)

  const closed = { value: { fd: -1 } }
  expect(opened.mock.settledResults).toMatchObject([closed, closed, closed])
})
