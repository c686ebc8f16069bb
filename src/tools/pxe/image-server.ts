/**
 * Serves chunks of the disk image to installers over HTTP, and receives their progress reports and prompts. Anyone who
 * can reach the port can download the image, including the network token.
 */
import { once } from 'node:events'
import { createReadStream } from 'node:fs'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { pipeline } from 'node:stream/promises'
import { errorCode } from '../../core/base/error-text.ts'
import { type DiskImage, MIB } from './disk-image.ts'
import { ServeError } from './errors.ts'
import type { Answer, Question } from './questions.ts'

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
  const { image, wipe, onReport, answerTo } = options
  const address = request.socket.remoteAddress ?? ''
  const [, resource, first = '', second = '', third = ''] = (request.url ?? '').split('/')
  const offsetMib = Number(second)
  const sizeMib = Number(third)

  if (request.method === 'GET' && resource === 'wipe') {
    response.end(wipe.join(','))
  } else if (request.method === 'POST' && resource === 'machines' && MAC_ADDRESS.test(first)) {
    onReport({ card: first, address, state: second, text: await readBody(request) })
    response.end()
  } else if (
    request.method === 'POST' &&
    resource === 'questions' &&
    MAC_ADDRESS.test(first) &&
    BOOT_ID.test(second)
  ) {
    response.end(answerTo({ card: first, address, bootId: second, text: await readBody(request) }))
  } else if (
    request.method === 'GET' &&
    resource === 'image' &&
    first === image.id &&
    isValidChunk(offsetMib, sizeMib, image)
  ) {
    response.writeHead(200, { 'content-length': sizeMib * MIB })
    const start = offsetMib * MIB
    const end = (offsetMib + sizeMib) * MIB - 1
    await pipeline(createReadStream(image.path, { start, end, highWaterMark: MIB }), response)
  } else {
    response.writeHead(404).end()
  }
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
