/** A fake S3 server, and a backup destination that uses it. */
import { join } from 'node:path'
import { onTestFinished } from 'vitest'
import { listenOnLoopback } from '../../../lab/machines/free-port.ts'
import { S3_CREDENTIALS, S3Fake } from '../../../lab/s3/bucket.ts'
import type { S3Destination } from '../../../src/features/backups/s3-destination.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { s3Location } from './destination-at.ts'

export interface ServedBucket {
  readonly bucket: S3Fake
  readonly s3: S3Destination
  /** The credentials file. */
  readonly keys: string
  readonly port: number
}

export async function bucketAt(path = '/backups/shop 12/', host = '127.0.0.1'): Promise<ServedBucket> {
  const bucket = new S3Fake('backups')
  const port = await listenOnLoopback(bucket.server)
  onTestFinished(() => void bucket.server.close())
  const keys = putFile(join(testDirectory(), 'keys'), S3_CREDENTIALS)
  return { bucket, port, keys, s3: s3Location(`http://${host}:${port}${path}`, keys) }
}
