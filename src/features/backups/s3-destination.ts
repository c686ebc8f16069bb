/** Stores backups in a bucket of any S3 provider. Only the configured endpoint is contacted. */
import { createReadStream, createWriteStream } from 'node:fs'
import { rm } from 'node:fs/promises'
import { pipeline } from 'node:stream/promises'
import { ARTEFACT_BYTES_MAX } from '../../core/file-sources.ts'
import { agentTo } from '../../host/base/outbound/http-request.ts'
import { viaProxy } from '../../host/base/outbound/proxies.ts'
import { type BucketAddress, possibleBuckets } from '../../host/base/s3/s3-address.ts'
import { readKeys } from '../../host/base/s3/s3-keys.ts'
import type { OriginOptions } from '../../host/downloads/origin.ts'
import { BackupError } from './backup-errors.ts'
import { BACKUP_NAME, type CheckedBackup, checkBackup, HEADER_MAX, parseHeader } from './backup-file.ts'
import {
  BACKUP_EXTENSION,
  type BackupDestination,
  type StoredBackup,
  VERIFIED_EXTENSION,
} from './destination.ts'
import type { BucketClient, BucketObject } from './s3-client.ts'
import { isRefusal, statusOf, toBackupError } from './s3-errors.ts'

export interface S3Options {
  /** The S3 bucket's URL, such as `https://HOST[:PORT]/BUCKET[/PREFIX]`. s3-address.ts lists all accepted forms. */
  readonly address: string
  readonly region: string
  readonly credentialsFile: string
  readonly origin: OriginOptions
  readonly signal: AbortSignal
}

/** The maximum number of pages in a bucket listing, at 1,000 objects each. Backups alone never fill that many. */
const PAGES_MAX = 16

export class S3Destination implements BackupDestination {
  readonly #options: S3Options
  readonly #candidates: readonly BucketAddress[]
  /**
   * The bucket and key prefix parsed from the S3 URL. URLs can be ambiguous, so this is a guess until a request works.
   */
  #at: BucketAddress
  #isFound = false
  /** Caches the backup headers by object key and ETag. */
  readonly #headers = new Map<string, CheckedBackup>()

  /** The sizes of backups in S3 that are unreadable, for example in archive storage. Uploads never overwrite them. */
  readonly #unread = new Map<string, number>()

  constructor(options: S3Options, candidates: readonly BucketAddress[] = possibleBuckets(options.address)) {
    this.#options = options
    this.#candidates = candidates
    const [likeliest] = this.#candidates
    if (likeliest === undefined) throw new RangeError(`${options.address} names no bucket`)
    this.#at = likeliest
  }

  get name(): string {
    return `s3://${this.#at.bucket}/${this.#at.prefix}`.replace(/\/$/, '')
  }

  /** Returns the backup name in `s3://BUCKET/…/NAME`, or null if the URL has another bucket or prefix. */
  async nameIn(address: string): Promise<string | null> {
    await this.#withBucket(async () => undefined)
    const name = address.slice(this.name.length + 1).replace(/\.backup$/, '')
    return address.startsWith(`${this.name}/`) && BACKUP_NAME.test(name) ? name : null
  }

  /**
   * Returns the S3 bucket's address for use by restic, and whether the object `key` exists under the bucket's prefix.
   */
  locate(key: string): Promise<BucketAddress & { readonly isThere: boolean }> {
    return this.#withBucket(async (bucket) => {
      const found = await bucket.list(`${this.#at.prefix}${key}`, null)
      return { ...this.#at, isThere: (found?.objects.length ?? 0) > 0 }
    })
  }

  below(path: string): S3Destination {
    const candidates = this.#isFound ? [this.#at] : this.#candidates
    return new S3Destination(
      this.#options,
      candidates.map((at) => ({ ...at, prefix: `${at.prefix}${path}/` })),
    )
  }

  list(onUnreadable?: (name: string) => void): Promise<StoredBackup[]> {
    return this.#withBucket(async (bucket) => {
      const { objects } = await this.#listAll(bucket, '')
      const notes = new Map(objects.map(({ key, at }) => [key, at]))
      const kept: StoredBackup[] = []
      this.#unread.clear()
      for (const object of objects) {
        const name = object.key.slice(this.#at.prefix.length, -BACKUP_EXTENSION.length)
        if (!object.key.endsWith(BACKUP_EXTENSION) || !BACKUP_NAME.test(name)) continue
        const seen = await this.#readHeader(bucket, object)
        if (seen === 'deleted') continue
        const verifiedAt = notes.get(`${object.key}${VERIFIED_EXTENSION}`) ?? null
        if (seen?.about.name === name) kept.push({ ...seen, verifiedAt })
        else onUnreadable?.(name)
      }
      return kept
    })
  }

  fetch(name: string, path: string): Promise<void> {
    return this.#withBucket((bucket) => this.#fetch(bucket, name, path))
  }

  put(backup: CheckedBackup, path: string): Promise<void> {
    return this.#withBucket(async (bucket) => {
      const { name } = backup.about
      const unread = this.#unread.get(this.#keyOf(name))
      if (unread === backup.bytes) return
      if (unread !== undefined)
        throw new BackupError(
          `there is already an archived backup called ${name}`,
          'choose a different name for the new backup',
        )
      await bucket.write(this.#keyOf(name), createReadStream(path))
      const back = `${path}.back`
      try {
        await this.#fetch(bucket, name, back)
        const { id } = await checkBackup(back)
        if (id !== backup.id) throw new Error('the copy there differs from the original')
      } finally {
        await rm(back, { force: true })
      }
      await bucket.write(`${this.#keyOf(name)}${VERIFIED_EXTENSION}`, new Uint8Array())
    })
  }

  remove(name: string): Promise<void> {
    return this.#withBucket(async (bucket) => {
      await bucket.remove(`${this.#keyOf(name)}${VERIFIED_EXTENSION}`)
      await bucket.remove(this.#keyOf(name))
    })
  }

  /** Deletes the S3 objects directly below a prefix. It lists only one page, so it deletes at most 1,000 objects. */
  removeBelow(prefix: string): Promise<void> {
    return this.#withBucket(async (bucket) => {
      const found = await bucket.list(`${this.#at.prefix}${prefix}`, null)
      for (const { key } of found?.objects ?? []) await bucket.remove(key)
    })
  }

  /** Lists the names of the folders directly below a path, which ends with a slash. */
  foldersIn(path: string): Promise<string[]> {
    return this.#withBucket(async (bucket) => (await this.#listAll(bucket, path)).folders)
  }

  #keyOf(name: string): string {
    return `${this.#at.prefix}${name}${BACKUP_EXTENSION}`
  }

  async #withBucket<T>(job: (bucket: BucketClient) => Promise<T>): Promise<T> {
    const { credentialsFile: keysFile } = this.#options
    try {
      if (!this.#isFound) await this.#find()
      return await this.#withClient(this.#at, job)
    } catch (error) {
      const url = new URL(this.#options.address)
      throw toBackupError(error, {
        host: `${url.host}${viaProxy(url, this.#options.origin.env)}`,
        bucket: this.#at.bucket,
        keysFile,
      })
    }
  }

  /** Finds the bucket by trying each way to split the URL into endpoint, bucket and prefix. */
  async #find(): Promise<void> {
    const refusals: unknown[] = []
    for (const at of this.#candidates) {
      try {
        const isBucket = await this.#withClient(
          at,
          async (bucket) => (await bucket.list(at.prefix, null)) !== null,
        )
        if (!isBucket) continue
        this.#at = at
        this.#isFound = true
        return
      } catch (error) {
        // If S3 rejected the request, go on to the next possible bucket name in the URL. If the first request failed
        // for another reason, such as a connection error, give up, because another name would not help.
        if (refusals.length === 0 && !isRefusal(error)) throw error
        refusals.push(error)
      }
    }
    throw refusals[0] ?? new Error('there is no bucket')
  }

  async #withClient<T>(at: BucketAddress, job: (bucket: BucketClient) => Promise<T>): Promise<T> {
    const { region, credentialsFile, origin, signal } = this.#options
    const { openBucket } = await import('./s3-client.ts')
    const url = new URL(at.endpoint)
    if (at.isByHost) url.hostname = `${at.bucket}.${url.hostname}`
    const agent = agentTo(url, origin, signal, true)
    const bucket = openBucket({
      ...at,
      region,
      keys: readKeys(credentialsFile),
      agent,
      signal,
    })
    try {
      return await job(bucket)
    } finally {
      bucket.close()
    }
  }

  async #listAll(bucket: BucketClient, path: string) {
    const all: { objects: BucketObject[]; folders: string[] } = { objects: [], folders: [] }
    let after: string | null = null
    for (let page = 0; page < PAGES_MAX; page++) {
      const found = await bucket.list(`${this.#at.prefix}${path}`, after)
      if (found === null) throw new Error('it does not list its objects')
      all.objects.push(...found.objects)
      all.folders.push(...found.folders)
      after = found.next
      if (after === null) return all
    }
    throw new Error('the bucket has too many objects to list: use a dedicated prefix for the backups')
  }

  async #readHeader(
    bucket: BucketClient,
    { key, size, tag }: BucketObject,
  ): Promise<CheckedBackup | 'deleted' | null> {
    const known = this.#headers.get(`${key} ${tag}`)
    if (known !== undefined) return known
    try {
      const { id, about } = parseHeader(await firstBytes(bucket, key, size), key)
      const seen = { id, about, bytes: size }
      this.#headers.set(`${key} ${tag}`, seen)
      return seen
    } catch (error) {
      if (!(error instanceof BackupError) && !isRefusal(error)) throw error
      if (statusOf(error) === 404) return 'deleted'
      if (isRefusal(error)) this.#unread.set(key, size)
      return null
    }
  }

  async #fetch(bucket: BucketClient, name: string, path: string): Promise<void> {
    await pipeline(bytesOf(bucket, this.#keyOf(name)), createWriteStream(path, { mode: 0o600 }))
  }
}

async function firstBytes(bucket: BucketClient, key: string, size: number): Promise<Buffer> {
  if (size === 0) return Buffer.alloc(0)
  let bytes = Buffer.alloc(0)
  for await (const chunk of await bucket.read(key, { from: 0, to: Math.min(size, HEADER_MAX) - 1 })) {
    bytes = Buffer.concat([bytes, chunk as Buffer])
    // Stop after the backup's header, because an S3 server without range support sends the whole object.
    if (bytes.length >= HEADER_MAX) break
  }
  return bytes
}

/** The maximum number of times that an interrupted download is resumed. Each attempt must make progress. */
const BREAKS_MAX = 10

/** Downloads an object, and resumes at the same offset if the connection breaks. */
async function* bytesOf(bucket: BucketClient, key: string): AsyncGenerator<Buffer> {
  let at = 0
  for (let breaks = 0; ; breaks++) {
    const begunAt = at
    try {
      for await (const chunk of await bucket.read(key, { from: at })) {
        at += (chunk as Buffer).length
        if (at > ARTEFACT_BYTES_MAX) throw new Error('it sends more data than a backup can contain')
        yield chunk as Buffer
      }
      return
    } catch (error) {
      if (at === begunAt || at > ARTEFACT_BYTES_MAX || breaks === BREAKS_MAX || isRefusal(error)) throw error
    }
  }
}
