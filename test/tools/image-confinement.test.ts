// @module-tag e2fsprogs
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, expect, it } from 'vitest'
import { changeImage, findInode } from '../../src/host/os/images/debugfs.ts'
import { makeFileSystem } from '../../src/host/os/images/file-system.ts'
import { filesInRoot } from '../../src/host/os/images/image-files.ts'
import { copyTree } from '../../src/tools/disk-images/copy-tree.ts'
import { extractFromImage } from '../../src/tools/pxe/copy-out.ts'
import { addDrivers } from '../../src/tools/pxe/drivers.ts'
import { prepareFileInImage } from '../../src/tools/system/add-boot-settings.ts'
import { putFile, useEmptyDirectory } from '../directories.ts'

const work = useEmptyDirectory()
const root = join(work, 'root')
const image = join(work, 'image')
const copy = join(work, 'copy')
const outside = join(work, 'outside')

beforeEach(() => {
  mkdirSync(copy)
  putFile(outside, 'unchanged')
  putFile(join(root, 'outside'), 'from the image')
  return () => expect(readFileSync(outside, 'utf8')).toBe('unchanged')
})

it('copying a directory out of an image keeps unusual names', async () => {
  const names = ['a/b/x\\x00y', 'a/line\ndebugfs: break', 'a/ 12:00 é']
  for (const name of names) putFile(join(root, name), name)
  await makeFileSystem(root, image)
  await copyTree(image, '/', copy)
  expect(names.map((name) => readFileSync(join(copy, name), 'utf8'))).toEqual(names)
})

it.each([
  ['contains slashes', '../../outside'],
  ['is also that of a symlink', 'a-symlink-out'],
])('copying a directory out of an image refuses a name that %s', async (_, name) => {
  putFile(join(root, 'etc/to-be-renamed'), 'from the image')
  symlinkSync(outside, join(root, 'etc/a-symlink-out'))
  await makeFileSystem(root, image)
  const bytes = readFileSync(image)
  bytes.write(name, bytes.indexOf('to-be-renamed'))
  writeFileSync(image, bytes)
  await expect(copyTree(image, '/', copy)).rejects.toThrow(/is invalid or repeated/)
})

it('the installer refuses a kernel module whose path leaves the image', async () => {
  putFile(
    join(root, 'lib/modules/6.1/modules.dep'),
    'kernel/drivers/ata/a.ko: ../../../../new/b ../../../../outside',
  )
  await makeFileSystem(root, image)
  await expect(addDrivers(image, copy, 'vmlinuz-6.1')).rejects.toThrow(/invalid path/)
  expect(existsSync(join(work, 'new'))).toBe(false)
})

it('the installer skips firmware whose path leaves the image', async () => {
  putFile(join(root, 'lib/modules/6.1/modules.dep'), 'kernel/drivers/ata/a.ko:')
  putFile(join(root, 'lib/modules/6.1/kernel/drivers/ata/a.ko'), '\0firmware=../../../outside\0firmware=a\0')
  putFile(join(root, 'lib/firmware/a'), 'firmware')
  await makeFileSystem(root, image)
  await addDrivers(image, copy, 'vmlinuz-6.1')
  expect(readFileSync(join(copy, 'lib/firmware/a'), 'utf8')).toBe('firmware')
})

it.each(['/a\nb', '/a"b'])('copying a file out of an image refuses the path %j', async (path) => {
  await expect(extractFromImage(image, [[path, join(copy, 'a')]])).rejects.toThrow(/invalid path/)
})

it('an absolute symlink in a file system image leads to the image’s own file', async () => {
  putFile(join(root, outside), 'own')
  await makeFileSystem(root, image)
  await changeImage(image, [`symlink /link ${outside}`])
  expect(await findInode(image, '/link')).toEqual({ path: outside, type: 'regular', size: 3 })
})

it('adding a file to an image replaces a symlink, and refuses a symlink as its parent', async () => {
  symlinkSync(outside, join(root, 'file'))
  symlinkSync(work, join(root, 'parent'))
  writeFileSync(await prepareFileInImage(root, '/file'), 'new')
  await expect(prepareFileInImage(root, '/parent/outside')).rejects.toThrow(/symbolic link/)
})

it('reading an unpacked image ignores special files', async () => {
  execFileSync('mkfifo', [join(root, 'pipe')])
  expect(await filesInRoot(root).resolve('/pipe')).toBeNull()
})
