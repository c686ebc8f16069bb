/**
 * Transfers backups between servers with the file transfer protocol. Agents are refused: they know the token that
 * decrypts a backup, and must not learn the servers' secrets (rule 9 of docs/protocol.md).
 */
import { open, stat } from 'node:fs/promises'
import * as z from 'zod'
import type { NodeId } from '../../core/base/ids.ts'
import { digestSchema } from '../../core/base/record.ts'
import type { Clock } from '../../host/base/clock.ts'
import { ByteRateLimit } from '../../host/downloads/byte-rate-limit.ts'
import { type FileResponse, getFile } from '../../host/downloads/get-file.ts'
import { type ServedFile, serveFiles, wholeFile } from '../../host/downloads/serve-files.ts'
import type { Streams } from '../../host/net/p2p/streams/streams.ts'
import { BACKUP_NAME, backupHeaderSchema } from './backup-file.ts'
import type { BackupFolder, BackupSource, StoredBackup } from './destination.ts'

const PROTOCOL = '/muster/backups/2'
const LIST_REQUEST = '*'
/**
 * A pseudo file name with which one server asks another whether daily backups are enabled by default. The other server
 * answers yes by reporting that the file exists.
 */
const DAILY_QUERY = '+'
/** The prefix of a pseudo file that exists while a server is saving a backup with the name that follows. */
const RESERVATION_QUERY = '?'
const LIST_BYTES_MAX = 256 * 1024
const LISTED_BACKUPS_MAX = 128
/** How long a backup download from another server waits for the first response, and then for each chunk. */
const RESPONSE_TIMEOUT_MS = 30_000
/** The timeout for asking a peer to copy a backup. It is long, because the peer responds only after copying. */
const OFFER_TIMEOUT_MS = 120_000
/** The delay before retrying a server that has reached its limit of concurrent transfers. */
const BUSY_RETRY_DELAY_MS = 1_000

const storedBackupSchema = z.object({
  id: digestSchema,
  /** The backup's header. */
  about: backupHeaderSchema,
  bytes: z.number().int().min(0),
  verifiedAt: z.number().int().nullable(),
})

interface BackupServingOptions {
  readonly local: BackupFolder
  readonly rateLimit: ByteRateLimit
  mayHaveBackups(peer: NodeId): boolean
  /** Fetches the backups that only other servers have. */
  catchUp(): Promise<void>
  isDaily(): boolean
  hasReserved(name: string): boolean
}

export async function serveBackups(
  streams: Streams,
  { local, rateLimit, mayHaveBackups, catchUp, isDaily, hasReserved }: BackupServingOptions,
): Promise<void> {
  const find = async (name: string): Promise<ServedFile | null> => {
    if (!BACKUP_NAME.test(name)) return null
    const path = local.path(name)
    const file = await stat(path).catch(() => null)
    return file === null ? null : wholeFile(path, file.size)
  }

  const list = async (): Promise<ServedFile> => {
    const backups = (await local.list()).sort((a, b) => b.about.at - a.about.at)
    const text = Buffer.from(JSON.stringify(backups.slice(0, LISTED_BACKUPS_MAX)))
    return wholeFile(text, text.length)
  }

  await serveFiles(streams, {
    protocol: PROTOCOL,
    rateLimit,
    mayDownload: mayHaveBackups,
    onProtocolViolation: () => undefined,
    fileStatus: async ({ file, from }) => {
      if (file === DAILY_QUERY) return toAnswer(isDaily())
      if (file.startsWith(RESERVATION_QUERY))
        return toAnswer(hasReserved(file.slice(RESERVATION_QUERY.length)))

      let servedFile = await (file === LIST_REQUEST ? list() : find(file))
      // Servers announce a new backup by asking their peers about its file. If this server lacks the file, download the
      // missing backups before responding.
      if (servedFile === null && from === null) {
        await catchUp()
        servedFile = await find(file)
      }
      return toFileStatus(servedFile)
    },
  })
}

const toFileStatus = (servedFile: ServedFile | null) => ({
  servedFile,
  wants: false,
  asks: false,
  follows: false,
  failed: false,
  wrong: null,
})

const toAnswer = (isYes: boolean) => toFileStatus(isYes ? wholeFile(Buffer.from('yes'), 3) : null)

class NoSuchFileError extends Error {}

export class BackupPeer implements BackupSource {
  readonly id: NodeId
  readonly name: string
  readonly #streams: Streams
  readonly #clock: Clock

  constructor(id: NodeId, name: string, streams: Streams, clock: Clock) {
    this.id = id
    this.name = name
    this.#streams = streams
    this.#clock = clock
  }

  async list(): Promise<StoredBackup[]> {
    const chunks: Uint8Array[] = []
    let bytes = 0
    await this.#download(LIST_REQUEST, async (chunk) => {
      bytes += chunk.length
      if (bytes > LIST_BYTES_MAX) throw new Error('its list is too long')
      chunks.push(chunk)
    })

    return z
      .array(storedBackupSchema)
      .max(LISTED_BACKUPS_MAX)
      .parse(JSON.parse(Buffer.concat(chunks).toString('utf8')))
  }

  async fetch(backup: string, path: string): Promise<void> {
    await using file = await open(path, 'w', 0o600)
    await this.#download(backup, (chunk) => file.appendFile(chunk))
  }

  /** Asks the other server whether daily backups are enabled by default. Returns false if the request fails. */
  async isDaily(): Promise<boolean> {
    return this.#download(DAILY_QUERY, async () => undefined).then(
      () => true,
      () => false,
    )
  }

  /** Asks the other server whether it is saving a backup with this name. Throws if it does not answer. */
  async hasReserved(name: string): Promise<boolean> {
    return this.#download(`${RESERVATION_QUERY}${name}`, async () => undefined).then(
      () => true,
      (error: unknown) => (error instanceof NoSuchFileError ? false : Promise.reject(error)),
    )
  }

  /** Asks the peer to copy a backup from this server, and waits until the copy is complete. */
  async offer(backup: string): Promise<void> {
    const { isWhole } = await this.#request(
      backup,
      null,
      OFFER_TIMEOUT_MS,
      AbortSignal.timeout(OFFER_TIMEOUT_MS),
    )
    if (!isWhole) throw new Error('it could not copy the backup')
  }

  async #download(file: string, store: (chunk: Uint8Array) => Promise<void>): Promise<void> {
    const timeout = new AbortController()
    const timer = setTimeout(() => timeout.abort(new Error('no answer')), RESPONSE_TIMEOUT_MS)

    try {
      for (let tries = 0; tries < OFFER_TIMEOUT_MS / BUSY_RETRY_DELAY_MS; tries++) {
        const {
          gives: isSending,
          isWhole,
          bytes,
          chunks,
        } = await this.#request(file, 0, RESPONSE_TIMEOUT_MS, timeout.signal)
        if (!isWhole) throw new NoSuchFileError('it does not have that file')
        timer.refresh()
        if (!isSending) {
          await this.#clock.sleep(BUSY_RETRY_DELAY_MS)
          continue
        }

        let remainingBytes = bytes
        for await (const chunk of chunks) {
          remainingBytes -= chunk.length
          if (remainingBytes < 0) throw new Error('it sends more than it announced')
          await store(chunk)
          timer.refresh()
        }
        return
      }
      throw new Error('it is too busy sending files to others')
    } finally {
      clearTimeout(timer)
    }
  }

  /** @param from the byte offset at which to start the download, or null to ask only whether the peer has the file */
  async #request(
    file: string,
    from: number | null,
    timeoutMs: number,
    signal: AbortSignal,
  ): Promise<FileResponse> {
    const target = { peer: this.id, protocol: PROTOCOL, timeoutMs }
    try {
      return await getFile(this.#streams, target, { file, from, others: 1 }, new ByteRateLimit(null), signal)
    } catch (error) {
      const isOtherRelease = error instanceof Error && error.name === 'UnsupportedProtocolError'
      throw isOtherRelease
        ? new Error(
            'it runs another release of muster; backups are shared again once both servers run the same release',
          )
        : error
    }
  }
}
