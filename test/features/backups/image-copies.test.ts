import { join } from 'node:path'
import { expect, it } from 'vitest'
import { BackupFolder } from '../../../src/features/backups/destination.ts'
import { ImageCopies } from '../../../src/features/backups/image-copies.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { backupIn, GENESIS } from './fixtures.ts'

it('off-site images are not deleted while an unreadable backup may need them', async () => {
  const directory = testDirectory()
  const place = new BackupFolder('usb', directory, false)
  const images = place.subfolder(`images/${GENESIS.slice(0, 16)}`)
  const { path, ...image } = await backupIn(testDirectory(), 'image', 1_000, 100)
  await images.put(image, path)
  putFile(join(directory, 'old.backup'), 'unreadable')
  const copies = new ImageCopies({} as never)
  await expect(copies.prune(place, GENESIS)).rejects.toThrow('the unreadable backup old')
  expect(await images.list()).toHaveLength(1)
  await place.remove('old')
  await copies.prune(place, GENESIS)
  expect(await images.list()).toEqual([])
})
