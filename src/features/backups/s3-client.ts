/**
 * Accesses one S3 bucket through the AWS SDK. Its bundle (scripts/bundle.ts) is loaded only if a bucket is configured.
 *
 * Every setting is passed explicitly, because the SDK would otherwise search the environment, ~/.aws and the cloud
 * metadata service (`test/features/backups/aws-lookups.extended.test.ts`).
 */
import { createHash } from 'node:crypto'
import type { Agent as HttpAgent } from 'node:http'
import type { Agent as HttpsAgent } from 'node:https'
import { Readable } from 'node:stream'
import { DeleteObjectCommand, GetObjectCommand, ListObjectsV2Command, S3Client } from '@aws-sdk/client-s3'
import { Upload } from '@aws-sdk/lib-storage'
import type { S3Keys } from '../../host/base/s3/s3-keys.ts'

export interface BucketOptions {
  readonly endpoint: string
  readonly bucket: string
  readonly isVirtualHosted: boolean
  readonly region: string
  readonly keys: S3Keys
  /** Closing the client also destroys this HTTP agent. */
  readonly agent: HttpAgent
  readonly signal: AbortSignal
}

export interface BucketObject {
  readonly key: string
  readonly size: number
  /** The object's modification time, in milliseconds since 1970. */
  readonly at: number
  /** The object's ETag. */
  readonly tag: string
}

export interface BucketPage {
  readonly objects: readonly BucketObject[]
  readonly folders: readonly string[]
  /** The continuation token, or null on the last page. */
  readonly continuationToken: string | null
}

/** A client for one S3 bucket. Its methods throw AWS SDK errors, which s3-errors.ts turns into messages for users. */
export interface BucketClient {
  /**
   * Lists one page of objects. Returns null if the response is not a listing. If the URL was split wrongly, a server
   * can respond with its list of buckets, or with the empty object that represents a folder.
   */
  list(prefix: string, after: string | null): Promise<BucketPage | null>
  /** Reads an object, or a byte range of it. `range.to` is inclusive. */
  read(key: string, range?: { readonly from: number; readonly to?: number }): Promise<Readable>
  write(key: string, body: Readable | Uint8Array): Promise<void>
  remove(key: string): Promise<void>
  close(): void
}

const CONNECT_TIMEOUT_MS = 10_000
const IDLE_TIMEOUT_MS = 30_000
/**
 * Bodies are written in slices of this size, because Node's idle timeout ignores the progress of a TLS write. A 5 MiB
 * part in a single write would time out below 1.4 Mbit/s, while a slice completes even at 20 kbit/s.
 */
const SLICE_BYTES = 64 * 1024

export function openBucket(options: BucketOptions): BucketClient {
  const { bucket: Bucket, signal: abortSignal } = options
  const client = createSdkClient(options)
  addBodyMiddleware(client)

  return {
    async list(Prefix, after) {
      // List only one directory level, because subdirectories hold volume backups with many thousands of objects.
      const request = {
        Bucket,
        Prefix,
        Delimiter: '/',
        ...(after === null ? {} : { ContinuationToken: after }),
      }
      const page = await client.send(new ListObjectsV2Command(request), { abortSignal })
      if (page.IsTruncated === undefined && page.Name === undefined) return null

      const objects = (page.Contents ?? []).map(({ Key = '', Size = 0, LastModified, ETag = '' }) => ({
        key: Key,
        size: Size,
        at: LastModified?.getTime() ?? 0,
        tag: ETag,
      }))
      const folders = (page.CommonPrefixes ?? []).flatMap(
        (folder) => folder.Prefix?.slice(Prefix.length, -1) ?? [],
      )

      // Treat an empty continuation token as the end of the list, because some S3 servers send one with the last page.
      const nextToken = (page.IsTruncated !== false && page.NextContinuationToken) || null
      if (page.IsTruncated && nextToken === null) throw new Error('it lists only a part of its objects')
      return { objects, folders, continuationToken: nextToken }
    },
    async read(Key, range) {
      const Range = range === undefined ? {} : { Range: `bytes=${range.from}-${range.to ?? ''}` }
      const { Body } = await client.send(new GetObjectCommand({ Bucket, Key, ...Range }), { abortSignal })
      return Body as Readable
    },
    async write(Key, Body) {
      const abortController = new AbortController()
      const abortUpload = (): void => abortController.abort()
      abortSignal.addEventListener('abort', abortUpload)
      try {
        // Upload one part at a time, because parallel parts would starve each other on a slow uplink.
        await new Upload({ client, abortController, queueSize: 1, params: { Bucket, Key, Body } }).done()
      } finally {
        abortSignal.removeEventListener('abort', abortUpload)
      }
    },
    async remove(Key) {
      await client.send(new DeleteObjectCommand({ Bucket, Key }), { abortSignal })
    },
    close: () => client.destroy(),
  }
}

function createSdkClient(options: BucketOptions): S3Client {
  const { keys } = options
  return new S3Client({
    endpoint: options.endpoint,
    forcePathStyle: !options.isVirtualHosted,
    region: options.region,
    credentials: {
      accessKeyId: keys.id,
      secretAccessKey: keys.secret,
      ...(keys.sessionToken === null ? {} : { sessionToken: keys.sessionToken }),
    },
    requestHandler: {
      httpAgent: options.agent,
      httpsAgent: options.agent as HttpsAgent,
      connectionTimeout: CONNECT_TIMEOUT_MS,
      socketTimeout: IDLE_TIMEOUT_MS,
    },
    maxAttempts: 3,
    retryMode: 'standard',
    // Providers other than AWS reject the newer checksum headers, so the middleware below sends Content-MD5.
    requestChecksumCalculation: 'WHEN_REQUIRED',
    responseChecksumValidation: 'WHEN_REQUIRED',
    expectContinueHeader: false,
    defaultsMode: 'standard',
    authSchemePreference: [],
    sigv4aSigningRegionSet: [],
    disableS3ExpressSessionAuth: true,
    useArnRegion: false,
    useDualstackEndpoint: false,
    useFipsEndpoint: false,
    disableClockSkewCorrection: false,
    userAgentAppId: 'muster',
  })
}

/** Makes the client add a checksum to each request body, and send the body in small slices. */
function addBodyMiddleware(client: S3Client): void {
  // Object Lock requires a checksum of each body, and every provider supports Content-MD5.
  client.middlewareStack.add(
    (next) => (args) => {
      const { request } = args as { request: { body?: unknown; headers: Record<string, string> } }
      if (request.body instanceof Uint8Array) {
        request.headers['content-md5'] = createHash('md5').update(request.body).digest('base64')
      }
      return next(args)
    },
    { step: 'build', name: 'contentMd5' },
  )

  // Convert the request body into a stream of small chunks. This middleware runs after the SDK's signing and retry
  // middleware, which both need the body as a single buffer.
  client.middlewareStack.add(
    (next) => (args) => {
      const { request } = args as { request: { body?: unknown } }
      if (!(request.body instanceof Uint8Array)) return next(args)
      return next({ ...args, request: { ...request, body: Readable.from(splitIntoSlices(request.body)) } })
    },
    { step: 'deserialize', priority: 'low', name: 'slices' },
  )
}

function* splitIntoSlices(bytes: Uint8Array): Generator<Uint8Array> {
  for (let offset = 0; offset < bytes.length; offset += SLICE_BYTES) {
    yield bytes.subarray(offset, offset + SLICE_BYTES)
  }
}
