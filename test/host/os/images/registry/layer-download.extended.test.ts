/** Tests how the download of a layer recovers from a failing mirror or registry, and from damaged files on disk. */
import { randomBytes } from 'node:crypto'
import { readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { join } from 'node:path'
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest'
import { listenOnLoopback } from '../../../../../lab/machines/free-port.ts'
import type { ImageBlobs } from '../../../../../src/host/os/images/registry/blobs.ts'
import {
  DEFAULT_REGISTRY_SETTINGS,
  type RegistrySettings,
} from '../../../../../src/host/os/images/registry/reference.ts'
import { registryBlobs } from '../../../../../src/host/os/images/registry/registry.ts'
import { useEmptyDirectory } from '../../../../directories.ts'
import { digestOf } from '../containers.ts'

const LAYER = randomBytes(10_000)
const HEX = digestOf(LAYER)
const DESCRIPTOR = { digest: `sha256:${HEX}`, size: LAYER.length }

type Respond = (response: ServerResponse, request: IncomingMessage) => unknown

interface Server {
  readonly host: string
  /** The Range header of each request. */
  readonly ranges: (string | null)[]
  respond: Respond
  close(): void
}

const serving =
  (bytes: Buffer): Respond =>
  (response, { headers }) => {
    const start = Number(/\d+/.exec(headers.range ?? '0')?.[0])
    response.writeHead(start > 0 ? 206 : 200).end(bytes.subarray(start))
  }

const breaking: Respond = (response) => {
  response.writeHead(200, { 'content-length': LAYER.length }).flushHeaders()
  response.socket?.end()
}

async function startServer(): Promise<Server> {
  const listener = createServer((request, response) => {
    server.ranges.push(request.headers.range ?? null)
    server.respond(response, request)
  })
  const server: Server = {
    host: `127.0.0.1:${await listenOnLoopback(listener)}`,
    ranges: [],
    respond: serving(LAYER),
    close: () => void listener.close().closeAllConnections(),
  }
  onTestFinished(server.close)
  return server
}

const work = useEmptyDirectory()
const partPath = join(work, `${HEX}.part`)
let registry: Server
beforeEach(async () => {
  registry = await startServer()
})

function blobs(mirror: Server | null = null): ImageBlobs {
  const plain = { ...DEFAULT_REGISTRY_SETTINGS, isPlainHttp: true } as const
  const registries = new Map<string, RegistrySettings>([
    [registry.host, { ...plain, mirror: mirror?.host ?? null }],
  ])
  if (mirror !== null) registries.set(mirror.host, plain)
  const reference = { registry: registry.host, repository: 'os', target: 'v1', digest: null }
  const { signal } = new AbortController()
  return registryBlobs({ reference, registries, workDirectory: work, env: {}, signal, backoffMs: 1 })
}

const pull = async (mirror: Server | null = null): Promise<string> =>
  digestOf(readFileSync(await blobs(mirror).file(DESCRIPTOR)))

describe('a layer is pulled from the registry if the mirror', () => {
  it.each<[string, Respond]>([
    ['responds with a server error', (response) => response.writeHead(503).end()],
    ['has other content of the same size', serving(randomBytes(LAYER.length))],
    ['has a longer file', serving(randomBytes(2 * LAYER.length))],
    ['has a truncated file', serving(LAYER.subarray(0, 4_000))],
    ['responds with a login page', (response) => response.end('<html>Please log in</html>')],
    ['breaks every connection', breaking],
  ])('%s', async (_, respond) => {
    const mirror = await startServer()
    mirror.respond = respond

    expect(await pull(mirror)).toBe(HEX)
    expect(mirror.ranges).not.toEqual([])
    expect(readdirSync(work)).toEqual([HEX])
  })

  it('sends a wrong first part and then fails', async () => {
    const mirror = await startServer()
    mirror.respond = (response) => {
      mirror.respond = (next) => next.writeHead(503).end()
      response.end('<html>Please log in</html>')
    }

    expect(await pull(mirror)).toBe(HEX)
  })

  it('is down', async () => {
    const mirror = await startServer()
    mirror.close()

    expect(await pull(mirror)).toBe(HEX)
  })
})

it('a manifest is pulled from the registry if the mirror breaks every connection', async () => {
  const mirror = await startServer()
  mirror.respond = breaking

  expect(digestOf(await blobs(mirror).root())).toBe(HEX)
})

it('a pull names the errors of the mirror and of the registry after four attempts on each', async () => {
  const mirror = await startServer()
  mirror.respond = (response) => response.writeHead(502).end()
  registry.respond = (response) => response.writeHead(503).end()

  await expect(pull(mirror)).rejects.toThrow(
    `${mirror.host}: HTTP status 502; ${registry.host}: HTTP status 503`,
  )
  expect([mirror.ranges.length, registry.ranges.length]).toEqual([4, 4])
})

it('an error of the registry does not repeat the pull if the mirror lacks the layer', async () => {
  const mirror = await startServer()
  mirror.respond = (response) => response.writeHead(404).end()
  registry.respond = serving(randomBytes(LAYER.length))

  await expect(pull(mirror)).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_DIGEST' })
  expect(registry.ranges).toHaveLength(1)
})

describe('the download of a layer', () => {
  it.each([
    ['needs no request if the layer is cached', HEX, LAYER, []],
    ['needs no request if the partial file is complete', `${HEX}.part`, LAYER, []],
    ['starts again if the partial file is too long', `${HEX}.part`, Buffer.alloc(20_000), [null]],
    [
      'starts again if a power cut has corrupted the partial file',
      `${HEX}.part`,
      Buffer.alloc(4_000),
      ['bytes=4000-', null],
    ],
  ])('%s', async (_, name, bytes, ranges) => {
    writeFileSync(join(work, name), bytes)

    expect(await pull()).toBe(HEX)
    expect(registry.ranges).toEqual(ranges)
  })

  it('overwrites the partial file if the registry ignores the Range header', async () => {
    writeFileSync(partPath, LAYER.subarray(0, 4_000))
    registry.respond = (response) => response.end(LAYER)

    expect(await pull()).toBe(HEX)
    expect(registry.ranges).toEqual(['bytes=4000-'])
  })

  it('resumes after a response that ends early without an error', async () => {
    registry.respond = (response) => {
      registry.respond = serving(LAYER)
      response.end(LAYER.subarray(0, 4_000))
    }

    expect(await pull()).toBe(HEX)
    expect(registry.ranges).toEqual([null, 'bytes=4000-'])
  })

  it('keeps nothing, and does not repeat itself, if the registry’s layer is corrupt', async () => {
    writeFileSync(partPath, LAYER.subarray(0, 4_000))
    registry.respond = serving(randomBytes(LAYER.length))

    await expect(pull()).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_DIGEST' })
    expect(registry.ranges).toEqual(['bytes=4000-', null])
    expect(readdirSync(work)).toEqual([])
  })

  it('reports a full disk without blaming the mirror', async () => {
    symlinkSync('/dev/full', partPath)
    const mirror = await startServer()

    await expect(pull(mirror)).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_SPACE' })
    expect([mirror.ranges, registry.ranges]).toEqual([[null], []])
  })

  it('is retried if the token server is rate-limited, and accepts an OAuth `access_token`', async () => {
    const statuses = [429, 200]
    const challenge = { 'www-authenticate': `Bearer realm="http://${registry.host}/token"` }
    registry.respond = (response, request) => {
      if (request.url?.startsWith('/token'))
        return response.writeHead(statuses.shift() ?? 500).end('{"access_token":"secret"}')
      if (request.headers.authorization === 'Bearer secret') return response.end(LAYER)
      return response.writeHead(401, challenge).end()
    }

    expect(await pull()).toBe(HEX)
  })
})
