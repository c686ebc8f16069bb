// @module-tag e2fsprogs
import { execFileSync } from 'node:child_process'
import { readdirSync } from 'node:fs'
import { readlink } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { createSlotDisk, sealImage } from '../../../../../src/host/os/engines/kairos/slot-disk.ts'
import { putFile, testDirectory } from '../../../../directories.ts'

const SEAL = { label: 'COS_ACTIVE', uuid: '01234567-89ab-cdef-0123-456789abcdef' }

test('muster can change the file system label of an ext4 OS image even if the image was mounted after its last fsck', async () => {
  const directory = testDirectory()
  const at = (name: string): string => join(directory, name)
  const image = at('image.img')
  execFileSync('mke2fs', ['-q', '-t', 'ext4', '-O', 'metadata_csum', image, '8M'])
  // Simulate a mount one hour after the last fsck.
  execFileSync('debugfs', ['-w', '-R', 'set_super_value lastcheck 20260101000000', image], {
    stdio: 'ignore',
  })
  execFileSync('debugfs', ['-w', '-R', 'set_super_value mtime 20260101010000', image], { stdio: 'ignore' })
  const disk = createSlotDisk({ mountPoint: at('state'), oemPoint: at('oem'), recoveryPoint: at('recovery') })

  await disk.seal(image, SEAL)

  expect(await disk.superblock(image)).toEqual(SEAL)
  execFileSync('e2fsck', ['-f', '-n', image], { stdio: 'ignore' })
})

test('labelling fails with the error of tune2fs if fsck cannot repair the image either', async () => {
  const image = putFile(join(testDirectory(), 'image.img'), 'no file system')

  await expect(sealImage(image, SEAL)).rejects.toMatchObject({
    code: 'MUSTER_E_SLOT_IMAGE',
    message: expect.stringContaining('tune2fs cannot label'),
  })
})

test('a copy that differs from its source fails, and leaves no file open that could block an unmount', async () => {
  const directory = testDirectory()
  const disk = createSlotDisk({ mountPoint: directory, oemPoint: directory, recoveryPoint: directory })
  // This file has content, but its size is 0, so its copy is empty.
  const source = '/proc/version'

  await expect(disk.copy(source, join(directory, 'copy'))).rejects.toThrow('verification failed')

  const openFiles = await Promise.all(
    readdirSync('/proc/self/fd').map((fd) => readlink(`/proc/self/fd/${fd}`).catch(() => null)),
  )
  expect(openFiles).not.toContain(source)
})
