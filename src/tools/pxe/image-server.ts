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
const PORT = 7949
const REPORT_BYTES_MAX = 4 * 1024
const MAC_ADDRESS = /^[\da-f]{2}(:[\da-f]{2}){5}$/
const BOOT_ID = /^[\da-f-]{36}$/
/** The largest chunk of the disk image that an installer may request, in MiB. */
const SIZE_MAX = 64

export interface Report {
  readonly card: string
  readonly address: string
  readonly state: string
  readonly text: string
}

interface Options {
  readonly address: string
  readonly image: DiskImage
  readonly wipe: readonly string[]
  onReport(report: Report): void
  answerTo(question: Question): Answer
}

export interface ImageServer {
  readonly url: string
  stop(): Promise<void>
}

export async function startImageServer(options: Options): Promise<ImageServer> {
  const { address } = options
  const server = createServer((request, response) => {
    answer(request, response, options).catch(() => response.destroy())
  })
  server.listen(PORT, address)
  await once(server, 'listening').catch((error: unknown) => {
    throw new ServeError(
      'MUSTER_E_SERVE_HERE',
      `cannot listen at ${address}:${PORT}: ${errorCode(error)}`,
      `\`ss -ltnp sport = ${PORT}\` shows which program uses the port; perhaps another \`muster image serve\` is running`,
    )
  })
  return {
    url: `http://${address}:${PORT}`,
    async stop() {
      server.close()
      server.closeAllConnections()
      await once(server, 'close')
    },
  }
}

async function answer(request: IncomingMessage, response: ServerResponse, options: Options): Promise<void> {
  const { image, wipe, onReport, answerTo } = options
  const address = request.socket.remoteAddress ?? ''
  const [, what, first = '', second = '', third = ''] = (request.url ?? '').split('/')
  const at = Number(second)
  const size = Number(third)
  if (request.method === 'GET' && what === 'wipe') {
    response.end(wipe.join(','))
  } else if (request.method === 'POST' && what === 'machines' && MAC_ADDRESS.test(first)) {
    onReport({ card: first, address, state: second, text: await textOf(request) })
    response.end()
  } else if (
    request.method === 'POST' &&
    what === 'questions' &&
    MAC_ADDRESS.test(first) &&
    BOOT_ID.test(second)
  ) {
    response.end(answerTo({ card: first, address, boot: second, text: await textOf(request) }))
  } else if (request.method === 'GET' && what === 'image' && first === image.id && isPiece(at, size, image)) {
    response.writeHead(200, { 'content-length': size * MIB })
    const start = at * MIB
    const end = (at + size) * MIB - 1
    await pipeline(createReadStream(image.path, { start, end, highWaterMark: MIB }), response)
  } else {
    response.writeHead(404).end()
  }
}

const isPiece = (at: number, size: number, image: DiskImage): boolean =>
  Number.isInteger(at) &&
  Number.isInteger(size) &&
  at >= 0 &&
  size > 0 &&
  size <= SIZE_MAX &&
  at + size <= image.size

async function textOf(request: IncomingMessage): Promise<string> {
  let text = ''
  for await (const bytes of request) {
    text += String(bytes)
    if (text.length > REPORT_BYTES_MAX) throw new Error('the report is too large')
  }
  return text
}
