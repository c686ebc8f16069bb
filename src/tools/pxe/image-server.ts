/**
 * Serves chunks of the disk image to installers over HTTP, and receives their progress reports and prompts. The image
 * contains the network token, so an installer must be granted access first.
 */
import { once } from 'node:events'
import { createReadStream } from 'node:fs'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { pipeline } from 'node:stream/promises'
import { errorCode } from '../../core/base/error-text.ts'
import { findMacAddress } from './arp-table.ts'
import type { DiskAccess } from './disk-access.ts'
import { type DiskImage, MIB } from './disk-image.ts'
import { ServeError } from './errors.ts'
import type { Answer, Question, Requester } from './questions.ts'

/** The HTTP port of `muster image serve`. It is fixed, so that installers can reconnect after the server restarts. */
const IMAGE_SERVER_PORT = 7949
const REPORT_BYTES_MAX = 4 * 1024
const MAC_ADDRESS = /^[\da-f]{2}(:[\da-f]{2}){5}$/
const BOOT_ID = /^[\da-f-]{36}$/
/** The largest chunk of the disk image that an installer may request, in MiB. */
const CHUNK_MIB_MAX = 64

export interface InstallerReport {
  /** The MAC address of the interface from which the machine booted. */
  readonly card: string
  readonly address: string
  readonly state: string
  readonly text: string
}

interface ImageServerOptions {
  readonly address: string
  readonly image: DiskImage
  readonly wipe: readonly string[]
  readonly access: DiskAccess
  onReport(report: InstallerReport): void
  answerTo(question: Question): Answer
}

export interface ImageServer {
  readonly url: string
  stop(): Promise<void>
}

export async function startImageServer(options: ImageServerOptions): Promise<ImageServer> {
  const { address } = options
  const server = createServer((request, response) => {
    handleRequest(request, response, options).catch(() => response.destroy())
  })

  server.listen(IMAGE_SERVER_PORT, address)
  await once(server, 'listening').catch((error: unknown) => {
    throw new ServeError(
      'MUSTER_E_SERVE_HERE',
      `cannot listen at ${address}:${IMAGE_SERVER_PORT}: ${errorCode(error)}`,
      `\`ss -ltnp sport = ${IMAGE_SERVER_PORT}\` shows which program uses the port; perhaps another \`muster image serve\` is running`,
    )
  })

  return {
    url: `http://${address}:${IMAGE_SERVER_PORT}`,
    async stop() {
      server.close()
      server.closeAllConnections()
      await once(server, 'close')
    },
  }
}

async function handleRequest(
  request: IncomingMessage,
  response: ServerResponse,
  options: ImageServerOptions,
): Promise<void> {
  const address = request.socket.remoteAddress ?? ''
  const [, resource = '', ...parameters] = (request.url ?? '').split('/')
  if (request.method === 'GET' && resource === 'image') {
    return await sendChunk(address, parameters, response, options)
  }

  const reply =
    request.method === 'POST'
      ? replyTo(resource, address, parameters, await readBody(request), options)
      : null
  if (reply === null) response.writeHead(404).end()
  else response.end(reply)
}

/** Handles an installer's POST request. Returns null if the path is invalid. */
function replyTo(
  resource: string,
  address: string,
  [card = '', stateOrBootId = '']: readonly string[],
  text: string,
  { wipe, access, onReport, answerTo }: ImageServerOptions,
): string | null {
  // The installer sends its MAC addresses and serial numbers. It never gets the whole list, whose entries grant access.
  const hardwareIds = text.toLowerCase().split(/\s+/)
  if (resource === 'wipe') return wipe.filter((entry) => hardwareIds.includes(entry)).join(',')

  if (!MAC_ADDRESS.test(card)) return null
  if (resource === 'machines') {
    onReport({ card, address, state: stateOrBootId, text })
    return ''
  }

  if (!BOOT_ID.test(stateOrBootId)) return null
  const requester: Requester = { card, address, bootId: stateOrBootId, observedMac: findMacAddress(address) }
  if (resource === 'access') return access.answerTo(requester, hardwareIds, performance.now())
  if (resource !== 'questions') return null

  // The user who confirms that a machine's disk may be erased has also confirmed the machine.
  const answer = answerTo({ ...requester, text })
  if (answer === 'yes') access.grant(requester)
  return answer
}

async function sendChunk(
  address: string,
  [imageId, offset, size, bootId = '']: readonly string[],
  response: ServerResponse,
  { image, access }: ImageServerOptions,
): Promise<void> {
  if (!access.isGranted({ address, bootId })) return void response.writeHead(403).end()

  const [offsetMib, sizeMib] = [Number(offset), Number(size)]
  if (imageId !== image.id || !isValidChunk(offsetMib, sizeMib, image)) {
    return void response.writeHead(404).end()
  }

  response.writeHead(200, { 'content-length': sizeMib * MIB })
  const start = offsetMib * MIB
  const end = (offsetMib + sizeMib) * MIB - 1
  await pipeline(createReadStream(image.path, { start, end, highWaterMark: MIB }), response)
}

const isValidChunk = (offsetMib: number, sizeMib: number, image: DiskImage): boolean =>
  Number.isInteger(offsetMib) &&
  Number.isInteger(sizeMib) &&
  offsetMib >= 0 &&
  sizeMib > 0 &&
  sizeMib <= CHUNK_MIB_MAX &&
  offsetMib + sizeMib <= image.size

async function readBody(request: IncomingMessage): Promise<string> {
  let text = ''
  for await (const bytes of request) {
    text += String(bytes)
    if (text.length > REPORT_BYTES_MAX) throw new Error('the report is too large')
  }
  return text
}
