/** `node origin-server.ts DIRECTORY PORT [ADDRESS]`: serves files over HTTP, with byte ranges. */
import { createReadStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import { createServer, type ServerResponse } from 'node:http'
import { join, normalize } from 'node:path'
import { pipeline } from 'node:stream/promises'

const [, , directory = '', port = '', address = '0.0.0.0'] = process.argv

async function serveFile(url: string, range: string, response: ServerResponse): Promise<void> {
  const path = join(directory, normalize(decodeURIComponent(new URL(url, 'http://origin').pathname)))
  const { size } = await stat(path)
  const start = Number(/^bytes=(\d+)-$/.exec(range)?.[1] ?? '0')
  const part = { 'content-range': `bytes ${start}-${size - 1}/${size}` }
  response.writeHead(start === 0 ? 200 : 206, {
    'content-length': size - start,
    ...(start === 0 ? {} : part),
  })
  await pipeline(createReadStream(path, { start }), response)
}

createServer((request, response) => {
  serveFile(request.url ?? '/', request.headers.range ?? '', response).catch(() => {
    if (!response.headersSent) response.writeHead(404)
    response.end()
  })
}).listen(Number(port), address)
