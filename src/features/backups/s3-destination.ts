/** Stores backups in a bucket of any S3 provider. Only the configured endpoint is contacted. */
import { randomUUID } from 'node:crypto'
import { createReadStream, createWriteStream } from 'node:fs'
import { rm } from 'node:fs/promises'
import { pipeline } from 'node:stream/promises'
import { ARTEFACT_BYTES_MAX } from '../../core/file-sources.ts'
import { limitConcurrency } from '../../host/base/limit-concurrency.ts'
import { createHttpAgent } from '../../host/base/outbound/http-request.ts'
import { formatProxySuffix } from '../../host/base/outbound/proxies.ts'
import { type BucketAddress, possibleBuckets } from '../../host/base/s3/s3-address.ts'
import type { OriginOptions } from '../../host/downloads/origin.ts'
import { asBackupError, BackupError } from './backup-errors.ts'
import { BACKUP_NAME, type CheckedBackup, checkBackup, HEADER_BYTES_MAX, parseHeader } from './backup-file.ts'
import {
  BACKUP_EXTENSION,
  type BackupDestination,
  type StoredBackup,
  VERIFIED_EXTENSION,
} from './destination.ts'
import type { BucketClient, BucketObject, BucketPage } from './s3-client.ts'
import { httpStatusOf, isArchived, isRefusal, toBackupError } from './s3-errors.ts'
import { loadS3Keys, type S3Target } from './s3-target.ts'

const RETENTION_HINT =
  'remove any retention rule that forbids deletion, such as a bucket lock of Cloudflare R2'

export type S3Options = S3Target & { readonly origin: OriginOptions; readonly signal: AbortSignal }

/** The maximum number of pages in a bucket listing, at 1,000 objects each. Backups alone never fill that many. */
const PAGES_MAX = 16
/** How many backup headers are read at once. A recovery starts without cached headers, and its listing has a timeout. */
const HEADER_READS_MAX = 16

const notListedError = (): Error => new Error('it does not list its objects')

export class S3Destination implements BackupDestination {
  readonly #options: S3Options
  readonly #candidates: readonly BucketAddress[]
  /**
   * The bucket and key prefix parsed from the S3 URL. URLs can be ambiguous, so this is a guess until a request works.
   */
  #address: BucketAddress
  #isBucketFound = false
  /** Caches the backup headers by object key and ETag. */
  readonly #headers = new Map<string, CheckedBackup>()

  /** The backups that S3 refused to read in the last listing, by object key. Uploads never overwrite them. */
  readonly #refused = new Map<string, { readonly size: number; readonly error: unknown }>()

  constructor(options: S3Options, candidates: readonly BucketAddress[] = possibleBuckets(options.address)) {
    this.#options = options
    this.#candidates = candidates
    const [likeliestAddress] = this.#candidates
    if (likeliestAddress === undefined) throw new RangeError(`${options.address} names no bucket`)
    this.#address = likeliestAddress
  }

  /**
   * The name under which volume records track their copies. The cluster's bucket is named by its whole URL, because it
   * can move to another provider that has the same bucket name and none of the copies.
   */
  get name(): string {
    return 'keys' in this.#options ? this.#options.address : this.#s3Url
  }

  get #s3Url(): string {
    return `s3://${this.#address.bucket}/${this.#address.prefix}`.replace(/\/$/, '')
  }

  /** Returns the backup name in `s3://BUCKET/…/NAME`, or null if the URL has another bucket or prefix. */
  async nameIn(address: string): Promise<string | null> {
    // Find the bucket first, because `#s3Url` is only a guess until then.
    await this.#withBucket(async () => undefined)
    const name = address.slice(this.#s3Url.length + 1).replace(/\.backup$/, '')
    return address.startsWith(`${this.#s3Url}/`) && BACKUP_NAME.test(name) ? name : null
  }

  /**
   * Returns the S3 bucket's address for use by restic, and whether the object `key` exists under the bucket's prefix.
   * A key that ends with a slash exists if that folder contains an object.
   */
  locate(key: string): Promise<BucketAddress & { readonly isThere: boolean }> {
    return this.#withBucket(async (bucket) => {
      const fullKey = `${this.#address.prefix}${key}`

      const matches = (object: BucketObject): boolean =>
        key.endsWith('/') ? object.key !== fullKey : object.key === fullKey

      for await (const { objects } of this.#pages(bucket, key)) {
        if (objects.some(matches)) return { ...this.#address, isThere: true }
      }
      return { ...this.#address, isThere: false }
    })
  }

  subfolder(path: string): S3Destination {
    const candidates = this.#isBucketFound ? [this.#address] : this.#candidates
    return new S3Destination(
      this.#options,
      candidates.map((address) => ({ ...address, prefix: `${address.prefix}${path}/` })),
    )
  }

  list(onUnreadable?: (name: string) => void): Promise<StoredBackup[]> {
    return this.#withBucket(async (bucket) => {
      const { objects } = await this.#listAll(bucket, '')
      const modifiedAtByKey = new Map(objects.map(({ key, at }) => [key, at]))
      const limited = limitConcurrency(HEADER_READS_MAX)
      const failed = new AbortController()

      const readBackup = async (object: BucketObject): Promise<StoredBackup[]> => {
        const name = object.key.slice(this.#address.prefix.length, -BACKUP_EXTENSION.length)
        if (!object.key.endsWith(BACKUP_EXTENSION) || !BACKUP_NAME.test(name)) return []

        failed.signal.throwIfAborted()
        const header = await this.#readHeader(bucket, object)
        if (header === 'deleted') return []

        const verifiedAt = modifiedAtByKey.get(`${object.key}${VERIFIED_EXTENSION}`) ?? null
        if (header?.about.name === name) return [{ ...header, verifiedAt }]
        onUnreadable?.(name)
        return []
      }

      this.#refused.clear()
      const reads = objects.map((object) => limited(() => readBackup(object)))
      // After a failure, skip the reads that still wait in the queue.
      const backups = await Promise.all(reads).finally(() => failed.abort())
      return backups.flat()
    })
  }

  fetch(name: string, path: string): Promise<void> {
    return this.#withBucket((bucket) => this.#fetch(bucket, name, path))
  }

  put(backup: CheckedBackup, path: string): Promise<void> {
    return this.#withBucket(async (bucket) => {
      const { name } = backup.about
      const refused = this.#refused.get(this.#keyOf(name))
      if (refused !== undefined) {
        if (!isArchived(refused.error)) throw refused.error
        if (refused.size !== backup.bytes) {
          throw new BackupError(
            `there is already an archived backup called ${name}`,
            'choose a different name for the new backup',
          )
        }
        // An archived backup counts only if it was verified before the bucket's lifecycle rule archived it.
        const marker = await this.locate(`${name}${BACKUP_EXTENSION}${VERIFIED_EXTENSION}`)
        if (!marker.isThere) throw refused.error
        return
      }

      await bucket.write(this.#keyOf(name), createReadStream(path))
      const readBackPath = `${path}.back`
      try {
        await this.#fetch(bucket, name, readBackPath)
        const { id } = await checkBackup(readBackPath)
        if (id !== backup.id) throw new Error('the copy there differs from the original')
      } finally {
        await rm(readBackPath, { force: true })
      }

      await this.#requireListed(name)
      await bucket.write(`${this.#keyOf(name)}${VERIFIED_EXTENSION}`, new Uint8Array())
    })
  }

  /** Looks for a backup as a new machine does in a recovery: it finds the bucket from the URL, and lists all of it. */
  async #requireListed(name: string): Promise<void> {
    const fresh = new S3Destination(this.#options, this.#candidates)
    const { objects } = await fresh.#withBucket((bucket) => fresh.#listAll(bucket, ''))
    if (!objects.some(({ key }) => key === fresh.#keyOf(name))) {
      throw new BackupError(
        `${name} was uploaded, but the bucket does not list it, so a recovery would not find it`,
        'check the bucket’s URL, and allow the credentials to list all objects under its prefix',
      )
    }
  }

  remove(name: string): Promise<void> {
    return this.#withBucket(async (bucket) => {
      await bucket.remove(`${this.#keyOf(name)}${VERIFIED_EXTENSION}`)
      await bucket.remove(this.#keyOf(name))
    })
  }

  /** Deletes the S3 objects directly below a prefix. */
  removeBelow(prefix: string): Promise<void> {
    return this.#withBucket(async (bucket) => {
      const { objects } = await this.#listAll(bucket, prefix)
      for (const { key } of objects) await bucket.remove(key)
    })
  }

  /** Writes, lists, reads and deletes a small object, to test that the credentials allow all that backups need. */
  async probe(): Promise<void> {
    const name = `muster-probe-${randomUUID()}`
    const key = (): string => `${this.#address.prefix}${name}`

    const tryOperation = <T>(operation: string, job: (bucket: BucketClient) => Promise<T>): Promise<T> =>
      this.#withBucket(job).catch((error: unknown) => {
        const { message, hint } = asBackupError(error)
        throw new BackupError(
          `cannot ${operation} a test object: ${message}`,
          operation === 'delete' ? `${RETENTION_HINT}. Otherwise, ${hint}` : hint,
        )
      })

    const remove = (): Promise<void> => tryOperation('delete', (bucket) => bucket.remove(key()))

    await tryOperation('write', (bucket) => bucket.write(key(), Buffer.from(name)))
    try {
      await tryOperation('list', async () => {
        if (!(await this.locate(name)).isThere) throw new Error('the listing lacks the object')
      })
      await tryOperation('read', async (bucket) => {
        if (String(await readFirstBytes(bucket, key(), name.length)) !== name) {
          throw new Error('its content differs')
        }
      })
    } catch (error) {
      await remove().catch(() => undefined)
      throw error
    }

    await remove()
  }

  /** Lists the names of the folders directly below a path, which ends with a slash. */
  foldersIn(path: string): Promise<string[]> {
    return this.#withBucket(async (bucket) => (await this.#listAll(bucket, path)).folders)
  }

  #keyOf(name: string): string {
    return `${this.#address.prefix}${name}${BACKUP_EXTENSION}`
  }

  async #withBucket<T>(job: (bucket: BucketClient) => Promise<T>): Promise<T> {
    try {
      if (!this.#isBucketFound) await this.#findBucket()
      return await this.#withClient(this.#address, job)
    } catch (error) {
      const url = new URL(this.#options.address)
      throw toBackupError(error, {
        host: `${url.host}${formatProxySuffix(url, this.#options.origin.env)}`,
        bucket: this.#address.bucket,
        target: this.#options,
      })
    }
  }

  /** Finds the bucket by trying each way to split the URL into endpoint, bucket and prefix. */
  async #findBucket(): Promise<void> {
    const errors: unknown[] = []
    for (const address of this.#candidates) {
      try {
        const isBucket = await this.#withClient(
          address,
          async (bucket) => (await bucket.list(address.prefix, null)) !== null,
        )
        if (!isBucket) continue
        this.#address = address
        this.#isBucketFound = true
        return
      } catch (error) {
        // The first request goes to the URL's own host. If that host does not respond, another bucket name cannot help.
        // Later requests may go to a host name that does not exist.
        if (address === this.#candidates[0] && !isRefusal(error)) throw error
        errors.push(error)
      }
    }
    throw errors.find(isRefusal) ?? errors.at(-1) ?? notListedError()
  }

  async #withClient<T>(address: BucketAddress, job: (bucket: BucketClient) => Promise<T>): Promise<T> {
    const { region, origin, signal } = this.#options
    const { openBucket } = await import('./s3-client.ts')
    const url = new URL(address.endpoint)
    if (address.isVirtualHosted) url.hostname = `${address.bucket}.${url.hostname}`

    const agent = createHttpAgent(url, origin, signal, true)
    const bucket = openBucket({
      ...address,
      region,
      keys: loadS3Keys(this.#options),
      agent,
      signal,
    })

    try {
      return await job(bucket)
    } finally {
      bucket.close()
    }
  }

  async #listAll(
    bucket: BucketClient,
    path: string,
  ): Promise<{ objects: BucketObject[]; folders: string[] }> {
    const pages = await Array.fromAsync(this.#pages(bucket, path))
    return {
      objects: pages.flatMap(({ objects }) => objects),
      folders: pages.flatMap(({ folders }) => folders),
    }
  }

  async *#pages(bucket: BucketClient, path: string): AsyncGenerator<BucketPage> {
    let after: string | null = null
    for (let page = 0; page < PAGES_MAX; page++) {
      const listing = await bucket.list(`${this.#address.prefix}${path}`, after)
      if (listing === null) throw notListedError()
      yield listing
      after = listing.continuationToken
      if (after === null) return
    }
    throw new Error('the bucket has too many objects to list: use a dedicated prefix for the backups')
  }

  /**
   * Returns 'deleted' if the object has vanished since the listing, and null if it is damaged or S3 refuses the read.
   */
  async #readHeader(
    bucket: BucketClient,
    { key, size, tag }: BucketObject,
  ): Promise<CheckedBackup | 'deleted' | null> {
    const cached = this.#headers.get(`${key} ${tag}`)
    if (cached !== undefined) return cached

    try {
      const { id, about } = parseHeader(await readFirstBytes(bucket, key, size), key)
      const header = { id, about, bytes: size }
      this.#headers.set(`${key} ${tag}`, header)
      return header
    } catch (error) {
      if (!(error instanceof BackupError) && !isRefusal(error)) throw error
      if (httpStatusOf(error) === 404) return 'deleted'
      if (isRefusal(error)) this.#refused.set(key, { size, error })
      return null
    }
  }

  async #fetch(bucket: BucketClient, name: string, path: string): Promise<void> {
    await pipeline(downloadObject(bucket, this.#keyOf(name)), createWriteStream(path, { mode: 0o600 }))
  }
}

async function readFirstBytes(bucket: BucketClient, key: string, size: number): Promise<Buffer> {
  if (size === 0) return Buffer.alloc(0)
  let bytes = Buffer.alloc(0)
  for await (const chunk of await bucket.read(key, { from: 0, to: Math.min(size, HEADER_BYTES_MAX) - 1 })) {
    bytes = Buffer.concat([bytes, chunk as Buffer])
    // Stop after the backup's header, because an S3 server without range support sends the whole object.
    if (bytes.length >= HEADER_BYTES_MAX) break
  }
  return bytes
}

/** The maximum number of times that an interrupted download is resumed. Each attempt must make progress. */
const RESUMES_MAX = 10

/** Downloads an object, and resumes at the same offset if the connection breaks. */
async function* downloadObject(bucket: BucketClient, key: string): AsyncGenerator<Buffer> {
  let offset = 0
  for (let resumes = 0; ; resumes++) {
    const startOffset = offset
    try {
      for await (const chunk of await bucket.read(key, { from: offset })) {
        offset += (chunk as Buffer).length
        if (offset > ARTEFACT_BYTES_MAX) throw new Error('it sends more data than a backup can contain')
        yield chunk as Buffer
      }
      return
    } catch (error) {
      if (
        offset === startOffset ||
        offset > ARTEFACT_BYTES_MAX ||
        resumes === RESUMES_MAX ||
        isRefusal(error)
      ) {
        throw error
      }
    }
  }
}
