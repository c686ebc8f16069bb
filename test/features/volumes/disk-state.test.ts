/** Checks what a machine reports about the disk behind a path. */
import { mkdirSync, symlinkSync } from 'node:fs'
import files from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { createPathsHandler, findDiskError } from '../../../src/features/volumes/machine/disk-state.ts'
import { isOnEncryptedDisk } from '../../../src/features/volumes/machine/encrypted-disk.ts'
import { putFile, testDirectory } from '../../directories.ts'

const { signal } = new AbortController()
const ROOT_MOUNT = '1 1 8:1 / / rw - ext4 /dev/sda1 rw\n'

/** Test files share their modules, so the spy must not outlive the test. */
function spyOnFiles<Name extends 'readdir' | 'stat'>(name: Name) {
  const spy = vi.spyOn(files, name)
  syncBuiltinESMExports()
  onTestFinished(() => {
    spy.mockRestore()
    syncBuiltinESMExports()
  })
  return spy
}

function systemWith(texts: Record<string, string>, mount = ''): string {
  const root = testDirectory()
  for (const [path, text] of Object.entries({ ...texts, 'proc/self/mountinfo': ROOT_MOUNT + mount }))
    putFile(join(root, path), text)
  return root
}

it.for([
  [null, '2 1 8:17 / /data rw - ext4 /dev/sdb1 rw'],
  ['the disk at /data is not mounted', ''],
  ['a reboot would erase /data/till: /data is a tmpfs', '2 1 0:9 / /data rw - tmpfs tmpfs rw'],
  ['/data is read-only', '2 1 8:17 / /data rw - ext4 /dev/sdb1 ro'],
] as const)('finds the disk error %j', ([message, mount]) => {
  const root = systemWith({ 'etc/fstab': '/dev/sdb1 /data ext4 nofail 0 2' }, mount)

  expect(findDiskError('/data/till', root)?.message ?? null).toBe(message)
})

it.for<[string, Record<string, string>, boolean]>([
  ['LUKS', { 'sys/dev/block/253:0/dm/uuid': 'CRYPT-LUKS2-1' }, true],
  ['btrfs on LUKS', { 'sys/class/block/dm-0/dm/uuid': 'CRYPT-LUKS2-1' }, true],
  ['LVM on LUKS', { 'sys/dev/block/253:0/slaves/dm-1/dm/uuid': 'CRYPT-LUKS2-1' }, true],
  [
    'LVM that is only partly on LUKS',
    {
      'sys/dev/block/253:0/slaves/dm-1/dm/uuid': 'CRYPT-LUKS2-1',
      'sys/dev/block/253:0/slaves/sdc/size': '1',
    },
    false,
  ],
  ['dm-integrity', { 'sys/dev/block/253:0/dm/uuid': 'CRYPT-INTEGRITY-1' }, false],
  ['a plain disk', {}, false],
])('tells whether %s is encrypted', async ([, texts, isEncrypted]) => {
  const root = systemWith(texts, '2 1 253:0 / /data rw - ext4 /dev/dm-0 rw')

  expect(await isOnEncryptedDisk('/data/till', root)).toBe(isEncrypted)
})

it('reports where a missing directory behind a symlink would be, and whether a device exists', async () => {
  const directory = testDirectory()
  mkdirSync(join(directory, 'disk'))
  symlinkSync('disk', join(directory, 'link'))
  const paths = [join(directory, 'link/new/till'), '/dev/null']

  const [missing, device] = await createPathsHandler()({ paths }, signal)

  expect(missing).toMatchObject({ exists: false, realPath: join(directory, 'disk/new/till') })
  expect(missing?.room.restore).toBeGreaterThan(missing?.room.backup ?? Number.NaN)
  expect(device).toMatchObject({ exists: true })
})

it.for([
  ['a mount point', '2 1 0:27 / /dev/shm rw - tmpfs tmpfs rw', true],
  ['only a directory', '', false],
] as const)('tells whether an empty directory in /dev that is %s exists', async ([, mount, exists]) => {
  spyOnFiles('readdir').mockResolvedValueOnce([])
  const handler = createPathsHandler(systemWith({}, mount))

  expect(await handler({ paths: ['/dev/shm'] }, signal)).toMatchObject([{ exists }])
})

it('answers without touching a network share, whose server may be down', async () => {
  const handler = createPathsHandler(systemWith({}, '2 1 0:60 / /nas rw - nfs4 nas:/export rw'))
  const stat = spyOnFiles('stat')

  expect(await handler({ paths: ['/nas/media/'] }, signal)).toMatchObject([
    { path: '/nas/media/', device: '0:60', pathOnDevice: '/media', diskError: null },
  ])
  expect(stat).not.toHaveBeenCalled()
})
