import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { createServer, type Server } from 'node:http'
import { createServer as createSecureServer } from 'node:https'
import { connect } from 'node:net'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { createAuthority, sign } from '../../../lab/kubernetes/pki.ts'
import { OFFICIAL_K3S } from '../../../src/core/kubernetes/k3s-release.ts'
import { releaseChecksum } from '../../../src/host/downloads/k3s-release.ts'
import { type OriginOptions, openOrigin } from '../../../src/host/downloads/origin.ts'
import { useSharedDirectory } from '../../directories.ts'

/** The origin has a certificate from a private CA. The proxy records the requested hosts. */
let origin: Server
let proxy: Server
const directory = useSharedDirectory()
let caFile: string
const SUM = 'ab'.repeat(32)
const tunnels: string[] = []
const portOf = (server: Server): number => {
  const address = server.address()
  return typeof address === 'object' && address !== null ? address.port : 0
}

beforeAll(async () => {
  const authority = await createAuthority('shop')
  const { crt, key } = await sign(authority, {
    commonName: 'origin',
    hosts: ['127.0.0.1', 'files.shop.example'],
    uses: ['server'],
  })
  caFile = join(directory, 'ca.pem')
  writeFileSync(caFile, authority.crt)
  origin = createSecureServer({ cert: crt, key }, ({ url = '' }, response) => {
    if (url.startsWith('/plain/')) response.writeHead(302, { location: `http://127.0.0.1:${portOf(proxy)}/` })
    response.end(url.endsWith('.txt') ? `${SUM}  k3s\n` : 'k3s itself')
  })
  proxy = createServer()
  // Handle CONNECT (RFC 9110, section 9.3.6) by tunnelling every host name to the origin.
  proxy.on('connect', (request, client) => {
    tunnels.push(request.url ?? '')
    const upstream = connect(portOf(origin), '127.0.0.1', () => {
      client.write('HTTP/1.1 200 OK\r\n\r\n')
      upstream.pipe(client).pipe(upstream)
    })
    client.on('error', () => upstream.destroy())
    upstream.on('error', () => client.destroy())
  })
  for (const server of [origin, proxy]) {
    server.listen(0, '127.0.0.1')
    await once(server, 'listening')
  }
})
afterAll(() => {
  for (const server of [origin, proxy]) server.close()
})

async function read(url: string, options: OriginOptions): Promise<string> {
  const { chunks: pieces } = await openOrigin(url, 0, options, new AbortController().signal)
  let text = ''
  for await (const piece of pieces) text += Buffer.from(piece).toString()
  return text
}

describe('an HTTP(S) server from which muster downloads files', () => {
  it('is trusted with a certificate from a private CA only if origin.ca_file contains that CA', async () => {
    const url = `https://127.0.0.1:${portOf(origin)}/k3s`
    await expect(read(url, { caFile: null, env: {} })).rejects.toThrow(/certificate/)
    expect(await read(url, { caFile, env: {} })).toBe('k3s itself')
  })

  it('is contacted through the proxy from the environment variables, unless NO_PROXY lists the server', async () => {
    const env = { HTTPS_PROXY: `http://127.0.0.1:${portOf(proxy)}`, NO_PROXY: '127.0.0.1' }
    expect(await read('https://files.shop.example/k3s', { caFile, env })).toBe('k3s itself')
    expect(tunnels).toEqual(['files.shop.example:443'])
    expect(await read(`https://127.0.0.1:${portOf(origin)}/k3s`, { caFile, env })).toBe('k3s itself')
    expect(tunnels).toHaveLength(1)
  })
})

describe('the checksums of a release of k3s', () => {
  const checksum = (address: string, env = {}): Promise<string> =>
    releaseChecksum(
      { ...OFFICIAL_K3S, address },
      { version: 'v1.37.1+k3s1', arch: 'amd64' },
      { caFile, env },
      new AbortController().signal,
    )

  it('are downloaded through the proxy in HTTPS_PROXY', async () => {
    const env = { HTTPS_PROXY: `http://127.0.0.1:${portOf(proxy)}` }
    expect(await checksum('https://files.shop.example', env)).toBe(SUM)
  })

  it('are rejected after a redirect from HTTPS to HTTP', async () => {
    await expect(checksum(`https://127.0.0.1:${portOf(origin)}/plain`)).rejects.toThrow('a URL without https')
  })
})
