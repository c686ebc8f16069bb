/**
 * Serves one repository to one restic run on another machine, over restic's REST protocol. The URL contains a one-time
 * secret, and the client can neither delete nor overwrite. restic's own rest-server is missing from Debian 12, and would
 * keep the snapshot of a failed run.
 */
import { createHash, randomBytes, timingSafeEqual } from 'node:crypto'
import { createReadStream, createWriteStream } from 'node:fs'
import { readdir, stat } from 'node:fs/promises'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { dirname, join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { makeDirectoryDurably, moveDurably } from '../../../host/base/files/durable-file.ts'
import { refuseOutsider } from '../../../host/net/mesh/outsiders.ts'
import { NoSpaceError, requireFreeSpace } from '../free-space.ts'
import type { Repository } from '../restic.ts'
import { removeTree } from '../tools.ts'
import { listenWithSmallWindow } from './receive-window.ts'

export interface RepositoryAccessOptions {
  /** This machine's address in the mesh. */
  readonly host: string
  readonly mayAppend: boolean
  /** How many snapshots the client may add. The default is 1. If it uploads more, the last ones count. */
  readonly snapshotsMax?: number
  readonly signal: AbortSignal
  onBytes(totalBytes: number): void
}

const PATH_PATTERN = /^\/(?:config|(data|index|keys|locks|snapshots)\/([0-9a-f]{64})?)$/
const LIST_CONTENT_TYPE = 'application/vnd.x.restic.rest.v2'
/** The connection limit of the REST server, which is well above the five connections that restic opens. */
const CONNECTIONS_MAX = 32

/**
 * Serves the repository while `job` runs. Returns the job's result (`given`) and the last uploaded restic
 * snapshot. Snapshots are added to the repository only if the job succeeds.
 */
export async function serveRepository<T>(
  repository: Repository,
  options: RepositoryAccessOptions,
  job: (servedRepository: Repository, signal: AbortSignal) => Promise<T>,
): Promise<{ given: T; snapshot: string | null }> {
  const session = new RestSession(repository.address, options)
  const diskFull = new AbortController()

  // Disable the request timeout, because an upload may take a long time on a slow connection.
  const server = createServer({ requestTimeout: 0 }, (request, response) => {
    session.handleRequest(request, response).then(
      (status) => status === null || response.writeHead(status).end(),
      (error: unknown) => {
        // If the disk is full, abort the backup now. restic would otherwise retry the upload for 15 minutes.
        if (error instanceof NoSpaceError) diskFull.abort(error)
        response.destroy()
      },
    )
  })
  server.maxConnections = CONNECTIONS_MAX
  server.on('connection', (socket) => refuseOutsider(socket))

  if (options.mayAppend) await makeDirectoryDurably(session.uploadDirectory)
  try {
    await listenWithSmallWindow(server, options.host)
    const host = options.host.includes(':') ? `[${options.host}]` : options.host
    const address = `rest:http://muster:${session.secret}@${host}:${(server.address() as AddressInfo).port}/`
    const result = await job(
      { address, password: repository.password },
      AbortSignal.any([options.signal, diskFull.signal]),
    )
    return { given: result, snapshot: await session.commit() }
  } finally {
    server.close().closeAllConnections()
    if (options.mayAppend) await removeTree(session.uploadDirectory)
  }
}

const sha256 = (text: string): Buffer => createHash('sha256').update(text).digest()

class RestSession {
  readonly secret = randomBytes(24).toString('hex')
  readonly uploadDirectory: string
  readonly #directory: string
  readonly #options: RepositoryAccessOptions
  #snapshots: readonly { readonly id: string; readonly part: string }[] = []
  #bytes = 0
  /** The total size of uploads in progress, which the free space does not reflect yet. */
  #pendingUploadBytes = 0

  constructor(directory: string, options: RepositoryAccessOptions) {
    this.#directory = directory
    this.#options = options
    this.uploadDirectory = join(directory, 'parts')
  }

  /** Handles a request. Returns the HTTP status to send, or null if the response has been sent. */
  async handleRequest(request: IncomingMessage, response: ServerResponse): Promise<number | null> {
    const { method, url = '', headers } = request
    if (
      !timingSafeEqual(sha256(headers.authorization ?? ''), sha256(`Basic ${btoa(`muster:${this.secret}`)}`))
    ) {
      return 401
    }

    const [matchedPath, type, id] = PATH_PATTERN.exec(url) ?? []
    if (matchedPath === undefined) return 404
    if (method === 'GET' || method === 'HEAD') {
      return type !== undefined && id === undefined
        ? await this.#list(type, response)
        : await this.#send(this.#pathOf(type ?? 'config', id ?? ''), request, response)
    }

    // Accept restic's lock files without storing them. They are not needed, because a repository has one job at a time.
    if (type === 'locks') return 200
    if (
      method !== 'POST' ||
      !this.#options.mayAppend ||
      type === undefined ||
      type === 'keys' ||
      id === undefined
    ) {
      return 403
    }
    return await this.#receiveUpload(type, id, request)
  }

  async commit(): Promise<string | null> {
    for (const { id, part: partialPath } of this.#snapshots) {
      await this.#store(partialPath, this.#pathOf('snapshots', id))
    }
    return this.#snapshots.at(-1)?.id ?? null
  }

  #pathOf(type: string, id: string): string {
    return join(this.#directory, type, type === 'data' ? id.slice(0, 2) : '', id)
  }

  async #list(type: string, response: ServerResponse): Promise<null> {
    const entries =
      type === 'locks'
        ? []
        : await readdir(join(this.#directory, type), { recursive: true, withFileTypes: true })

    const files: object[] = []
    for (const { name, parentPath } of entries.filter((entry) => entry.isFile())) {
      files.push({ name, size: (await stat(join(parentPath, name))).size })
    }
    response.writeHead(200, { 'content-type': LIST_CONTENT_TYPE }).end(JSON.stringify(files))
    return null
  }

  async #send(
    path: string,
    { method, headers }: IncomingMessage,
    response: ServerResponse,
  ): Promise<number | null> {
    const file = await stat(path).catch(() => null)
    if (file === null) return 404

    const [range, from = '0', to] = /^bytes=(\d+)-(\d+)?$/.exec(headers.range ?? '') ?? []
    const start = Number(from)
    const end = Math.min(Number(to ?? file.size), file.size - 1)
    if (start > end) return 416

    if (range !== undefined) response.setHeader('content-range', `bytes ${start}-${end}/${file.size}`)
    response.writeHead(range === undefined ? 200 : 206, { 'content-length': end - start + 1 })
    await pipeline(
      method === 'HEAD' ? [] : createReadStream(path, { start, end, highWaterMark: 1024 ** 2 }),
      response,
    )
    this.#countBytes(end - start + 1)
    return null
  }

  async #receiveUpload(type: string, id: string, request: IncomingMessage): Promise<number> {
    const bytes = Number(request.headers['content-length'])
    if (!Number.isSafeInteger(bytes)) return 411

    const partialPath = join(this.uploadDirectory, randomBytes(8).toString('hex'))
    const hash = createHash('sha256')
    this.#pendingUploadBytes += bytes
    try {
      await requireFreeSpace(this.#directory, this.#pendingUploadBytes, 'backup')
      await pipeline(
        request.on('data', (chunk: Buffer) => hash.update(chunk)),
        createWriteStream(partialPath, { mode: 0o400, highWaterMark: 1024 ** 2 }),
      )
    } finally {
      this.#pendingUploadBytes -= bytes
    }

    // Files are named by their checksum, so an upload cannot change an existing file.
    if (hash.digest('hex') !== id) return 400
    if (type === 'snapshots') {
      // restic repeats an upload whose response was lost.
      const others = this.#snapshots.filter((snapshot) => snapshot.id !== id)
      this.#snapshots = [...others, { id, part: partialPath }].slice(-(this.#options.snapshotsMax ?? 1))
    } else {
      await this.#store(partialPath, this.#pathOf(type, id))
    }
    this.#countBytes(bytes)
    return 200
  }

  async #store(partialPath: string, path: string): Promise<void> {
    await makeDirectoryDurably(dirname(path))
    await moveDurably(partialPath, path)
  }

  #countBytes(bytes: number): void {
    this.#bytes += bytes
    this.#options.onBytes(this.#bytes)
  }
}
