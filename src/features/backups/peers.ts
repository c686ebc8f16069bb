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
const LIST = '*'
/**
 * A pseudo file name with which one server asks another whether daily backups are enabled by default. The other server
 * answers yes by reporting that the file exists.
 */
const DAILY = '+'
const LIST_BYTES_MAX = 256 * 1024
const LIST_MAX = 128
/** How long a backup download from another server waits for the first response, and then for each chunk. */
const ANSWER_MS = 30_000
/** The timeout for asking a peer to copy a backup. It is long, because the peer responds only after copying. */
const OFFER_MS = 120_000
/** The delay before retrying a server that has reached its limit of concurrent transfers. */
const BUSY_MS = 1_000

const keptSchema = z.object({
  id: digestSchema,
  about: backupHeaderSchema,
  bytes: z.number().int().min(0),
  verifiedAt: z.number().int().nullable(),
})

interface Ports {
  readonly local: BackupFolder
  readonly pace: ByteRateLimit
  mayHave(peer: NodeId): boolean
  /** Fetches the backups that only other servers have. */
  catchUp(): Promise<void>
  isDaily(): boolean
}

export async function serveBackups(
  streams: Streams,
  { local, pace, mayHave, catchUp, isDaily }: Ports,
): Promise<void> {
  const find = async (name: string): Promise<ServedFile | null> => {
    if (!BACKUP_NAME.test(name)) return null
    const path = local.path(name)
    const file = await stat(path).catch(() => null)
    return file === null ? null : wholeFile(path, file.size)
  }

  const list = async (): Promise<ServedFile> => {
    const all = (await local.list()).sort((a, b) => b.about.at - a.about.at)
    const text = Buffer.from(JSON.stringify(all.slice(0, LIST_MAX)))
    return wholeFile(text, text.length)
  }

  await serveFiles(streams, {
    protocol: PROTOCOL,
    pace,
    mayHave,
    onBreach: () => undefined,
    fileStatus: async ({ file, from }) => {
      if (file === DAILY) return answer(isDaily() ? wholeFile(Buffer.from('yes'), 3) : null)
      let given = await (file === LIST ? list() : find(file))
      // Servers announce a new backup by asking their peers about its file. If this server lacks the file, download the
      // missing backups before responding.
      if (given === null && from === null) {
        await catchUp()
        given = await find(file)
      }
      return answer(given)
    },
  })
}

const answer = (given: ServedFile | null) => ({
  given,
  wants: false,
  asks: false,
  follows: false,
  failed: false,
  wrong: null,
})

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
    await this.#download(LIST, async (chunk) => {
      bytes += chunk.length
      if (bytes > LIST_BYTES_MAX) throw new Error('its list is too long')
      chunks.push(chunk)
    })
    return z
      .array(keptSchema)
      .max(LIST_MAX)
      .parse(JSON.parse(Buffer.concat(chunks).toString('utf8')))
  }

  async fetch(backup: string, path: string): Promise<void> {
    await using file = await open(path, 'w', 0o600)
    await this.#download(backup, (chunk) => file.appendFile(chunk))
  }

  /** Asks the other server whether daily backups are enabled by default. Returns false if the request fails. */
  async isDaily(): Promise<boolean> {
    return this.#download(DAILY, async () => undefined).then(
      () => true,
      () => false,
    )
  }

  /** Asks the peer to copy a backup from this server, and waits until the copy is complete. */
  async offer(backup: string): Promise<void> {
    const { isWhole } = await this.#ask(backup, null, OFFER_MS, AbortSignal.timeout(OFFER_MS))
    if (!isWhole) throw new Error('it could not copy the backup')
  }

  async #download(file: string, store: (chunk: Uint8Array) => Promise<void>): Promise<void> {
    const timeout = new AbortController()
    const timer = setTimeout(() => timeout.abort(new Error('no answer')), ANSWER_MS)
    try {
      for (let tries = 0; tries < OFFER_MS / BUSY_MS; tries++) {
        const { gives, isWhole, bytes, pieces } = await this.#ask(file, 0, ANSWER_MS, timeout.signal)
        if (!isWhole) throw new Error('it does not have that file')
        timer.refresh()
        if (!gives) {
          await this.#clock.sleep(BUSY_MS)
          continue
        }
        let left = bytes
        for await (const chunk of pieces) {
          left -= chunk.length
          if (left < 0) throw new Error('it sends more than it announced')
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

  async #ask(
    file: string,
    from: number | null,
    timeoutMs: number,
    signal: AbortSignal,
  ): Promise<FileResponse> {
    const to = { peer: this.id, protocol: PROTOCOL, timeoutMs }
    try {
      return await getFile(this.#streams, to, { file, from, others: 1 }, new ByteRateLimit(null), signal)
    } catch (error) {
      const isOther = error instanceof Error && error.name === 'UnsupportedProtocolError'
      throw isOther
        ? new Error(
            'it runs another release of muster; backups are shared again once both servers run the same release',
          )
        : error
    }
  }
}
