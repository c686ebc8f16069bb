/** Creates muster's backup destination for an S3 URL. */
import { S3_REGION } from '../../../lab/s3/bucket.ts'
import { S3Destination } from '../../../src/features/backups/s3-destination.ts'

export const s3Location = (address: string, credentialsFile: string, region = S3_REGION): S3Destination =>
  new S3Destination({
    address,
    region,
    credentialsFile,
    origin: { caFile: null, env: {} },
    signal: new AbortController().signal,
  })
