import { join } from 'node:path'
import { expect, it } from 'vitest'
import { S3_REGION } from '../../../lab/s3/bucket.ts'
import { FakeKubernetes } from '../../../sim/volumes/kubernetes.ts'
import { bucketStore, directoryStore } from '../../../src/features/volumes/backup-server/stores.ts'
import { clusterKey } from '../../../src/features/volumes/kubernetes/records.ts'
import { requireDisks } from '../../../src/features/volumes/machine/mounted-disks.ts'
import type { ApiRequester } from '../../../src/host/distribution/kubernetes/objects.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { bucketAt } from '../backups/served-bucket.ts'

it('listing the volume backups in an S3 bucket returns the PVCs from all result pages, and omits the PVCs of another cluster', async () => {
  const { bucket, port, keys } = await bucketAt()
  bucket.page = 1
  for (const path of ['2c70e12b/a/one', '2c70e12b/a/two', '2c70e12b/b/one', 'ffffffff/c/one'])
    bucket.objects.set(`shop/volumes/${path}/config`, { bytes: Buffer.from('1'), at: new Date() })
  const store = bucketStore({
    address: `http://127.0.0.1:${port}/backups/shop`,
    region: S3_REGION,
    credentialsFile: keys,
    origin: { caFile: null, env: {} },
    signal: new AbortController().signal,
  })
  expect(await store.claims('key')).toEqual(['a/one', 'a/two', 'b/one'])
})

it('a backup folder that cannot be searched is an error, and counts neither as empty nor as absent', async () => {
  const root = testDirectory()
  putFile(join(root, 'volumes'), '')
  await expect(directoryStore('folder', root, () => 'usb').find('key', 'a/one')).rejects.toThrow('ENOTDIR')
  const below = directoryStore('folder', join(root, 'volumes/usb'), () => 'usb')
  await expect(below.find('key', 'a/one')).rejects.toMatchObject({ code: 'ENOTDIR' })
})

it('a backup folder that is a mount point does not count as empty while its disk is not mounted', async () => {
  const [root, point] = [testDirectory(), testDirectory()]
  putFile(join(root, 'etc/fstab'), `LABEL=usb ${point} ext4 nofail`)
  const store = directoryStore('folder', point, () => 'usb', root)
  await expect(store.find('key', 'a/one')).rejects.toThrow(`the disk at ${point} is not mounted`)
  putFile(join(root, 'proc/self/mountinfo'), `1 1 8:1 / ${point} rw - ext4 /dev/sdb rw`)
  expect(await store.find('key', 'a/one')).toBeNull()
})

it('a volume is not backed up if the list of its disks cannot be read', async () => {
  const [volume, unreadable] = [testDirectory(), testDirectory()]
  const absent = join(volume, 'absent')
  await expect(requireDisks(volume, unreadable, absent)).rejects.toThrow('EISDIR')
  await expect(requireDisks(volume, absent, unreadable)).rejects.toThrow('EISDIR')
})

it('no new key for volume backups is created if the server’s copy of the key cannot be read', async () => {
  const kubernetes = new FakeKubernetes()
  const api: ApiRequester = {
    request: async (method, path, body) => JSON.stringify(kubernetes.handle(method, path, body)),
  }
  await expect(clusterKey(api, testDirectory())).rejects.toThrow('EISDIR')
  expect(kubernetes.objects.size).toBe(0)
})
