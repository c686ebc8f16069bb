import { readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { S3_REGION } from '../../../lab/s3/bucket.ts'
import { bucketAt } from '../backups/served-bucket.ts'

/** Serves a directory's files from the fake bucket. restic can read that bucket, but cannot upload to it. */
export async function bucketWith(directory: string) {
  const { bucket, keys, port } = await bucketAt()
  for (const key of readdirSync(directory, { recursive: true, encoding: 'utf8' }))
    if (statSync(join(directory, key)).isFile())
      bucket.objects.set(key, { bytes: readFileSync(join(directory, key)), at: new Date() })
  const address = `http://127.0.0.1:${port}/backups`
  return {
    bucket,
    s3: { address, region: S3_REGION, credentialsFile: keys, origin: { caFile: null, env: {} } },
  }
}
