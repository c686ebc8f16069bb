/**
 * Reads and writes backup files. The header is plain text, and the rest is encrypted with a key derived from the
 * network token, so a restore needs only the file and the token.
 *
 *     muster backup 2\n
 *     {"name": …}\n              {@link backupHeaderSchema}, authenticated too
 *     …                           secrets, settings and snapshot, gzip, then AES-256-GCM
 *     16 bytes                    GCM tag
 *     32 bytes                    SHA-256 of all before; needs no key
 *
 * Secrets and settings (saved-settings.ts) are JSON, each with a 4-byte length prefix. Version 1, which earlier
 * releases wrote, lacks the settings section (core/old-formats/backup.ts).
 */
import { createCipheriv, createDecipheriv, createHash, randomBytes } from 'node:crypto'
import { createReadStream, createWriteStream } from 'node:fs'
import { type FileHandle, open, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { createGunzip, createGzip } from 'node:zlib'
import { pipe } from 'it-pipe'
import * as z from 'zod'
import { errorText } from '../../core/base/error-text.ts'
import { type Digest, digest } from '../../core/base/ids.ts'
import { digestSchema } from '../../core/base/record.ts'
import { backupKey, type Token } from '../../core/base/token.ts'
import { gzipCommentReader } from '../../core/old-formats/backup.ts'
import { hashFile } from '../../host/base/files/checksum.ts'
import { makeDirectoryDurably, moveDurably, writeDurably } from '../../host/base/files/durable-file.ts'
import {
  backupSecretsSchema,
  type DatastoreSnapshot,
  type OpenedBackup,
  writeOpenedVersion,
} from '../../host/distribution/opened-backup.ts'
import { damagedBackupError, unknownTokenError, unpackError, unreadableBackupError } from './backup-errors.ts'
import { type SavedSettings, savedSettingsSchema } from './saved-settings.ts'

const MAGIC = 'muster backup 2\n'
const OLD_MAGIC = 'muster backup 1\n'
export const HEADER_BYTES_MAX = 4_096
const TAG_BYTES = 16
const CHECKSUM_BYTES = 32
const SALT_BYTES = 32
/** The AES-GCM nonce. A fixed value is safe, because each backup file is encrypted with its own key. */
const NONCE = Buffer.alloc(12)
const SECRETS_BYTES_MAX = 64 * 1024
/** The size limit of a backup's settings section. It fits 32 incompressible manifests of 8 MiB each in base64. */
const SETTINGS_BYTES_MAX = 384 * 1024 ** 2

export const BACKUP_NAME = /^[a-z0-9][a-z0-9._-]{0,95}$/

/** The plain-text header of a backup. Later releases may add fields. */
export const backupHeaderSchema = z.object({
  name: z.string().regex(BACKUP_NAME),
  /** The name that the user asked for, if `name` needed a suffix (backup-names.ts). */
  requestedName: z.string().regex(BACKUP_NAME).optional(),
  /** The creation time by the server's clock, in milliseconds since 1970. */
  at: z.number().int().min(0),
  /** The cluster ID, which is the digest of the genesis. */
  cluster: digestSchema,
  network: z.string().max(63),
  node: z.string().max(63),
  kind: z.enum(['etcd', 'k3s', 'k0s']),
  version: z.string().max(128).nullable(),
  /** The size of the uncompressed snapshot. */
  bytes: z.number().int().min(0),
  /** The snapshot status from etcdutl, or null if etcdutl was not run. */
  status: z.object({ revision: z.number(), keys: z.number() }).nullable(),
  isScheduled: z.boolean(),
  /** The file names of the container image archives that are stored alongside this backup (image-copies.ts). */
  images: z.array(z.string().max(64)).optional(),
  /** After disaster recovery: the ID of the original cluster's backup that was restored into this cluster. */
  restoredFrom: digestSchema.optional(),
  /** Identifies the rollout before which this backup was made (core/rollout-backup.ts). */
  rollout: z.string().max(64).optional(),
  salt: z.base64().max(64),
  /** A key check value, which shows whether a token can decrypt this backup. */
  lock: z.string().max(64),
})
export type BackupHeader = z.infer<typeof backupHeaderSchema>

export interface CheckedBackup {
  /**
   * The backup's ID: the SHA-256 of its header. The header has a random salt, and is authenticated with the content.
   */
  readonly id: Digest
  /** The backup's header. */
  readonly about: BackupHeader
  /** The size of the backup file, including its header. */
  readonly bytes: number
}

interface WithSettings {
  /** The cluster's settings. Null in backups from early muster releases. */
  readonly settings: SavedSettings | null
}

const sha256OfParts = (...parts: readonly (string | Uint8Array)[]): Buffer => {
  const hash = createHash('sha256')
  for (const part of parts) hash.update(part)
  return hash.digest()
}

const computeKeyCheck = (token: Token, salt: Uint8Array): string =>
  sha256OfParts('muster backup lock', backupKey(token, salt).reveal()).toString('hex').slice(0, 16)

export const isEncryptedWith = (token: Token, { salt, lock }: BackupHeader): boolean =>
  computeKeyCheck(token, Buffer.from(salt, 'base64')) === lock

export function parseHeader(
  bytes: Uint8Array,
  backupLabel: string,
): { about: BackupHeader; id: Digest; length: number } {
  const text = Buffer.from(bytes.subarray(0, HEADER_BYTES_MAX)).toString('latin1')
  const length = text.indexOf('\n', MAGIC.length) + 1
  if (![MAGIC, OLD_MAGIC].includes(text.slice(0, MAGIC.length)) || length === 0) {
    throw damagedBackupError(backupLabel, 'it does not start with a backup header')
  }

  const headerBytes = bytes.subarray(0, length)
  try {
    const header = backupHeaderSchema.parse(
      JSON.parse(Buffer.from(headerBytes.subarray(MAGIC.length)).toString('utf8')),
    )
    return { about: header, id: digest(sha256OfParts(headerBytes).toString('hex')), length }
  } catch (error) {
    throw damagedBackupError(backupLabel, errorText(error).slice(0, 200))
  }
}

export async function encryptBackup(
  { path: snapshot, secrets, settings }: Pick<DatastoreSnapshot, 'path' | 'secrets'> & WithSettings,
  fields: Omit<BackupHeader, 'salt' | 'lock'>,
  token: Token,
  path: string,
): Promise<void> {
  const salt = randomBytes(SALT_BYTES)
  const header: BackupHeader = {
    ...fields,
    salt: salt.toString('base64'),
    lock: computeKeyCheck(token, salt),
  }
  const headerBytes = Buffer.from(`${MAGIC}${JSON.stringify(header)}\n`)
  if (headerBytes.length > HEADER_BYTES_MAX) throw new RangeError('the backup header is too long')

  const cipher = createCipheriv('aes-256-gcm', backupKey(token, salt).reveal(), NONCE)
  cipher.setAAD(headerBytes)
  const hash = createHash('sha256')
  const partialPath = `${path}.part`

  const addHeaderAndTrailer = async function* (ciphertext: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
    const addToChecksum = (bytes: Buffer): Buffer => {
      hash.update(bytes)
      return bytes
    }

    yield addToChecksum(headerBytes)
    for await (const chunk of ciphertext) yield addToChecksum(chunk)
    yield addToChecksum(cipher.getAuthTag())
    yield hash.digest()
  }

  try {
    const plain = plaintextChunks(snapshot, [secrets, settings])
    const file = createWriteStream(partialPath, { mode: 0o600 })
    await pipeline(plain, createGzip({ level: 1 }), cipher, addHeaderAndTrailer, file)
    await moveDurably(partialPath, path)
  } catch (error) {
    await rm(partialPath, { force: true })
    throw error
  }
}

/** Creates a pipeline stage that transforms each chunk, or passes chunks through if `transform` is null. */
const mapChunks = (transform: ((chunk: Uint8Array) => Uint8Array[]) | null) =>
  async function* (chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    for await (const chunk of chunks) yield* transform?.(chunk) ?? [chunk]
  }

async function* plaintextChunks(snapshot: string, sections: readonly unknown[]): AsyncGenerator<Buffer> {
  for (const section of sections) {
    const text = Buffer.from(JSON.stringify(section))
    const length = Buffer.alloc(4)
    length.writeUInt32BE(text.length)
    yield* [length, text]
  }
  yield* createReadStream(snapshot)
}

/** Verifies the checksum of the whole file. This needs no key. */
export async function checkBackup(path: string, backupLabel = path): Promise<CheckedBackup> {
  const file = await openRegularFile(path, backupLabel)
  try {
    const { size } = await file.stat()
    const { about: header, id } = await readHeader(file, backupLabel)
    const actualHash = await hashFile('sha256', file, { bytes: size - CHECKSUM_BYTES })
    const expectedChecksum = await readBytesAt(file, size - CHECKSUM_BYTES, CHECKSUM_BYTES)

    if (!actualHash.digest().equals(expectedChecksum)) {
      throw damagedBackupError(backupLabel, 'its checksum is wrong')
    }
    return { id, about: header, bytes: size }
  } finally {
    await file.close()
  }
}

export async function readBackupHeader(path: string): Promise<CheckedBackup> {
  const file = await openRegularFile(path, path)
  try {
    const { size } = await file.stat()
    const { about: header, id } = await readHeader(file, path)
    return { id, about: header, bytes: size }
  } finally {
    await file.close()
  }
}

async function openRegularFile(path: string, backupLabel: string): Promise<FileHandle> {
  try {
    // Open only regular files, because opening a FIFO would block until another process writes to it.
    if ((await stat(path)).isFile()) return await open(path, 'r')
  } catch (error) {
    throw unreadableBackupError(backupLabel, error)
  }
  throw damagedBackupError(backupLabel, 'it is not a file')
}

const readHeader = async (file: FileHandle, backupLabel: string): Promise<ReturnType<typeof parseHeader>> =>
  parseHeader(await readBytesAt(file, 0, HEADER_BYTES_MAX), backupLabel)

async function readBytesAt(file: FileHandle, offset: number, length: number): Promise<Buffer> {
  const bytes = Buffer.alloc(length)
  const { bytesRead } = await file.read(bytes, 0, length, Math.max(0, offset))
  return bytes.subarray(0, bytesRead)
}

/** Decrypts a backup, and writes `snapshot` and `secrets.json` into the directory. */
export async function openBackup(
  path: string,
  tokens: readonly Token[],
  directory: string,
  backupLabel: string,
): Promise<OpenedBackup & WithSettings> {
  const { about: header, bytes } = await checkBackup(path, backupLabel)
  const token = tokens.find((candidate) => isEncryptedWith(candidate, header))
  if (token === undefined) throw unknownTokenError(backupLabel)

  const file = await open(path, 'r')
  try {
    const { length } = await readHeader(file, backupLabel)
    const ciphertextEnd = bytes - CHECKSUM_BYTES - TAG_BYTES
    const key = backupKey(token, Buffer.from(header.salt, 'base64')).reveal()
    const decipher = createDecipheriv('aes-256-gcm', key, NONCE)
    decipher.setAAD(await readBytesAt(file, 0, length))
    decipher.setAuthTag(await readBytesAt(file, ciphertextEnd, TAG_BYTES))

    await makeDirectoryDurably(directory)
    const isOldFormat = String(await readBytesAt(file, 0, OLD_MAGIC.length)) === OLD_MAGIC
    const secretsChunks: Uint8Array[] = []
    const settingsChunks: Uint8Array[] = []
    const ciphertext = createReadStream(path, { start: length, end: ciphertextEnd - 1 })
    const partialPath = join(directory, 'snapshot.part')

    await pipeline(
      ciphertext,
      decipher,
      mapChunks(isOldFormat ? gzipCommentReader(settingsChunks, SETTINGS_BYTES_MAX) : null),
      createGunzip(),
      (plain: AsyncIterable<Uint8Array>) =>
        pipe(
          plain,
          mapChunks(sectionReader(secretsChunks, SECRETS_BYTES_MAX)),
          mapChunks(isOldFormat ? null : sectionReader(settingsChunks, SETTINGS_BYTES_MAX)),
          (snapshot) => requireLength(header.bytes, snapshot),
        ),
      createWriteStream(partialPath, { mode: 0o600 }),
    )

    const settings = savedSettingsSchema
      .nullable()
      .parse(JSON.parse(String(Buffer.concat(settingsChunks)) || 'null'))
    const parsedSecrets = backupSecretsSchema.parse(JSON.parse(Buffer.concat(secretsChunks).toString('utf8')))
    await writeDurably(join(directory, 'secrets.json'), JSON.stringify(parsedSecrets))
    await writeOpenedVersion(directory, header.version)
    // Rename the snapshot last, because its presence marks the directory as complete.
    await moveDurably(partialPath, join(directory, 'snapshot'))
    return { path: join(directory, 'snapshot'), secrets: parsedSecrets, settings }
  } catch (error) {
    await rm(directory, { recursive: true, force: true })
    throw unpackError(backupLabel, error)
  } finally {
    await file.close()
  }
}

/**
 * Returns a chunk handler that splits a length-prefixed section off the start of a stream. The handler collects the
 * section's bytes in `sectionChunks`, and returns the bytes that follow the section.
 */
function sectionReader(sectionChunks: Uint8Array[], bytesMax: number): (chunk: Uint8Array) => Uint8Array[] {
  let prefix = Buffer.alloc(0)
  let bytesCollected = 0
  return (chunk) => {
    const start = 4 - prefix.length
    if (start > 0) prefix = Buffer.concat([prefix, chunk.subarray(0, start)])
    if (prefix.length < 4) return []

    const length = prefix.readUInt32BE()
    if (length > bytesMax) throw new Error('its secrets or settings are too long')

    const sectionChunk = chunk.subarray(start, start + length - bytesCollected)
    if (sectionChunk.length > 0) sectionChunks.push(sectionChunk)
    bytesCollected += sectionChunk.length
    return [chunk.subarray(start + sectionChunk.length)]
  }
}

async function* requireLength(
  bytes: number,
  snapshot: AsyncIterable<Uint8Array>,
): AsyncGenerator<Uint8Array> {
  let remainingBytes = bytes
  for await (const chunk of snapshot) {
    remainingBytes -= chunk.length
    if (remainingBytes < 0) throw new Error('its snapshot is longer than its header says')
    if (chunk.length > 0) yield chunk
  }
  if (remainingBytes !== 0) throw new Error('its snapshot ends too early')
}
