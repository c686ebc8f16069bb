import { expect, it } from 'vitest'
import { S3_REGION } from '../../../lab/s3/bucket.ts'
import { bucketStore } from '../../../src/features/volumes/backup-server/stores.ts'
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
