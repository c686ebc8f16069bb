/** Builds small OS container images, and provides them as OCI layouts on disk or from a registry with real TLS. */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import type { IncomingMessage, OutgoingHttpHeaders, ServerResponse } from 'node:http'
import { createServer } from 'node:https'
import { join } from 'node:path'
import { gunzipSync, gzipSync, zstdCompressSync } from 'node:zlib'
import { createAuthority, sign } from '../../../../lab/kubernetes/pki.ts'
import { listenOnLoopback } from '../../../../lab/machines/free-port.ts'
import { Secret } from '../../../../src/core/base/secret.ts'
import type { RegistrySettings } from '../../../../src/host/os/images/registry/reference.ts'

export const fixedPassword = (password: string): RegistrySettings['passwords'] => ({
  current: new Map([['', new Secret(password)]]),
  reread: () => null,
})

export const digestOf = (bytes: Uint8Array): string => createHash('sha256').update(bytes).digest('hex')

/** Builds an x86-64 kernel header without any code. */
function kernel(): Buffer {
  const bytes = Buffer.alloc(8_192)
  bytes.writeUInt16LE(0xaa55, 0x1fe)
  bytes.write('HdrS', 0x202)
  bytes.writeUInt16LE(0x20f, 0x206)
  bytes.writeUInt16LE(1, 0x236)
  return bytes
}

/** Creates a root as found in containers: without mount points, and with the usual kernel and initrd symlinks. */
export function rootTree(path: string, version = '1.2'): string {
  for (const at of ['boot', 'etc', 'usr/bin']) mkdirSync(join(path, at), { recursive: true })
  writeFileSync(join(path, 'boot/vmlinuz-6.1'), kernel())
  symlinkSync('vmlinuz-6.1', join(path, 'boot/vmlinuz'))
  writeFileSync(join(path, 'boot/initrd.img-6.1'), 'initrd')
  symlinkSync('initrd.img-6.1', join(path, 'boot/initrd'))
  writeFileSync(join(path, 'etc/os-release'), `NAME=test\nVERSION_ID="${version}"\n`)
  writeFileSync(join(path, 'usr/bin/tool'), '#!/bin/sh\n', { mode: 0o4755 })
  return path
}

/** Creates a root with everything that booting requires. */
export function bootableTree(path: string): string {
  for (const at of ['dev', 'proc', 'run', 'sys']) mkdirSync(join(path, at), { recursive: true })
  return rootTree(path)
}

/** Creates a root with everything that installing a new machine requires. */
export function machineTree(path: string): string {
  bootableTree(path)
  for (const at of ['etc/initramfs-tools/scripts', 'etc/systemd/system/multi-user.target.wants'])
    mkdirSync(join(path, at), { recursive: true })
  for (const file of ['usr/bin/muster', 'etc/initramfs-tools/scripts/slots'])
    writeFileSync(join(path, file), '')
  symlinkSync(
    '../../../../lib/muster.service',
    join(path, 'etc/systemd/system/multi-user.target.wants/muster.service'),
  )
  return path
}

export const tarOf = (tree: string, ...options: string[]): Buffer =>
  execFileSync('tar', ['-c', '--numeric-owner', ...options, '-C', tree, '.'], { maxBuffer: 2 ** 31 })

/** Compresses like zstd:chunked: one zstd frame per chunk, followed by a skippable frame for the metadata. */
const frames = (bytes: Buffer): Buffer => {
  const parts = Array.from({ length: Math.ceil(bytes.length / 3_000) }, (_, i) =>
    zstdCompressSync(bytes.subarray(i * 3_000, (i + 1) * 3_000)),
  )
  return Buffer.concat([...parts, Buffer.from('502a4d1804000000', 'hex'), Buffer.from('here')])
}

export type Packing = 'gzip' | 'zstd' | 'zstd:chunked' | 'plain'
const pack: Record<Packing, (bytes: Buffer) => Buffer> = {
  gzip: (bytes) => gzipSync(bytes),
  zstd: (bytes) => zstdCompressSync(bytes),
  'zstd:chunked': frames,
  plain: (bytes) => bytes,
}

export interface BuiltContainer {
  /** The blobs, keyed by hexadecimal digest. */
  readonly blobs: ReadonlyMap<string, Buffer>
  readonly manifest: Buffer
}

interface ContainerOptions {
  readonly architecture?: string
  readonly packing?: Packing
  /** By default, the manifest declares gzip for any compression. muster inspects the bytes, but other tools do not. */
  readonly layerType?: string
  /** The results of Dockerfile instructions, such as `Env`. */
  readonly instructions?: object
  readonly labels?: Readonly<Record<string, string>>
}

/** @param layers tar archives, lowest first */
export function containerOf(
  layers: readonly Buffer[],
  {
    architecture = 'amd64',
    packing = 'gzip',
    layerType = 'application/vnd.oci.image.layer.v1.tar+gzip',
    labels = { 'org.opencontainers.image.version': 'v1.2-container' },
    instructions,
  }: ContainerOptions = {},
): BuiltContainer {
  const blobs = new Map<string, Buffer>()
  const put = (bytes: Buffer, mediaType: string) => {
    const hex = digestOf(bytes)
    blobs.set(hex, bytes)
    return { mediaType, digest: `sha256:${hex}`, size: bytes.length }
  }
  const config = {
    architecture,
    os: 'linux',
    config: { Labels: labels, ...instructions },
    rootfs: { type: 'layers', diff_ids: layers.map((layer) => `sha256:${digestOf(layer)}`) },
    // bootc refuses an image with more layers than history entries.
    history: layers.map(() => ({ created_by: 'tar' })),
  }
  const manifest = Buffer.from(
    JSON.stringify({
      schemaVersion: 2,
      mediaType: 'application/vnd.oci.image.manifest.v1+json',
      config: put(Buffer.from(JSON.stringify(config)), 'application/vnd.oci.image.config.v1+json'),
      layers: layers.map((layer) => put(pack[packing](layer), layerType)),
    }),
  )
  blobs.set(digestOf(manifest), manifest)
  return { blobs, manifest }
}

export function indexOf(
  built: readonly { readonly built: BuiltContainer; readonly architecture: string }[],
  tag = 'v1',
): Buffer {
  const manifests = built.map(({ built: { manifest }, architecture }) => ({
    mediaType: 'application/vnd.oci.image.manifest.v1+json',
    digest: `sha256:${digestOf(manifest)}`,
    size: manifest.length,
    platform: { os: 'linux', architecture },
    annotations: { 'org.opencontainers.image.ref.name': tag },
  }))
  return Buffer.from(JSON.stringify({ schemaVersion: 2, manifests }))
}

export function writeLayout(path: string, built: BuiltContainer, index: Buffer): string {
  mkdirSync(join(path, 'blobs/sha256'), { recursive: true })
  for (const [hex, bytes] of built.blobs) writeFileSync(join(path, 'blobs/sha256', hex), bytes)
  writeFileSync(join(path, 'index.json'), index)
  writeFileSync(join(path, 'oci-layout'), '{"imageLayoutVersion":"1.0.0"}')
  return path
}

/** Writes an archive in the format of `docker save`. */
export function writeDockerArchive(work: string, path: string, { blobs, manifest }: BuiltContainer): string {
  const { config, layers } = JSON.parse(manifest.toString()) as {
    config: { digest: string }
    layers: { digest: string }[]
  }
  mkdirSync(work, { recursive: true })
  const hexOf = (digest: string): string => digest.slice('sha256:'.length)
  const bytesOf = (digest: string): Buffer => blobs.get(hexOf(digest)) ?? Buffer.alloc(0)
  writeFileSync(join(work, `${hexOf(config.digest)}.json`), bytesOf(config.digest))
  const names = layers.map(({ digest }, i) => {
    mkdirSync(join(work, `layer${i}`))
    writeFileSync(join(work, `layer${i}/layer.tar`), gunzipSync(bytesOf(digest)))
    return `layer${i}/layer.tar`
  })
  writeFileSync(
    join(work, 'manifest.json'),
    JSON.stringify([{ Config: `${hexOf(config.digest)}.json`, RepoTags: null, Layers: names }]),
  )
  execFileSync('tar', ['-c', '-f', path, '-C', work, '.'])
  return path
}

export interface Registry extends AsyncDisposable {
  readonly host: string
  readonly caFile: string
  /** The received requests, and whether each had credentials. */
  readonly requests: string[]
  readonly manifests: Map<string, Buffer>
  readonly blobs: Map<string, Buffer>
  /** If set, the registry requires a token, which it issues for these credentials. */
  credentials: { readonly username: string; readonly password: string } | null
  /** Replaces the default WWW-Authenticate challenges. `REALM` is replaced by the token server's URL. */
  logins: readonly string[] | null
  /** The valid token. Changing it invalidates all earlier tokens. */
  token: string
  /**
   * Breaks the connection `times` times after `after` bytes of a layer. If `arrived` is set, the break waits for it,
   * because data in flight may be lost.
   */
  interruption: {
    readonly after: number
    times: number
    readonly status?: number
    readonly arrived?: () => Promise<unknown>
  } | null
  /** The number of layer bytes sent. */
  sent: number
  /** Where requests for blobs are redirected. */
  redirectTo: string | null
  /** If set, every request gets this HTTP status. */
  status: number | null
  /** If set, the next `times` requests get a Retry-After header and the HTTP status `status`, by default 429. */
  limit: { times: number; readonly retryAfter: string; readonly status?: number } | null
}

/** @param hosts the names in the registry's certificate */
export async function startRegistry(
  directory: string,
  name: string,
  hosts: readonly string[] = ['127.0.0.1'],
): Promise<Registry> {
  const authority = await createAuthority(name)
  const { crt, key } = await sign(authority, { commonName: name, hosts, uses: ['server'] })
  const caFile = join(directory, `${name}-ca.pem`)
  writeFileSync(caFile, authority.crt)
  const server = createServer({ cert: crt, key }, (request, response) => answer(request, response))
  const port = await listenOnLoopback(server)
  const host = `127.0.0.1:${port}`
  const registry: Registry = {
    host,
    caFile,
    requests: [],
    manifests: new Map(),
    blobs: new Map(),
    credentials: null,
    logins: null,
    token: 'the-token',
    interruption: null,
    sent: 0,
    redirectTo: null,
    status: null,
    limit: null,
    [Symbol.asyncDispose]: async () => {
      server.closeAllConnections()
      server.close()
      await once(server, 'close')
    },
  }

  function answer(request: IncomingMessage, response: ServerResponse): unknown {
    const { authorization } = request.headers
    const path = request.url ?? ''
    registry.requests.push(`${path} ${authorization?.split(' ')[0] ?? 'open'}`)
    const refuse = (status: number, headers: OutgoingHttpHeaders = {}): unknown =>
      response.writeHead(status, headers).end()
    if (registry.status !== null) return refuse(registry.status)
    if (registry.limit !== null && registry.limit.times > 0) {
      registry.limit.times -= 1
      return refuse(registry.limit.status ?? 429, { 'retry-after': registry.limit.retryAfter })
    }
    if (path.startsWith('/token?')) return giveToken(authorization, response, refuse)
    if (registry.credentials !== null && authorization !== `Bearer ${registry.token}`) {
      const { logins } = registry
      const isBasic = logins?.some((each) => /^basic/i.test(each)) === true
      if (!(isBasic && authorization === basicOf(registry.credentials))) {
        const usual = 'Bearer realm="REALM",service="registry",scope="repository:os/test:pull"'
        const offered = (logins ?? [usual]).map((each) => each.replace('REALM', `https://${host}/token`))
        return refuse(401, { 'www-authenticate': offered })
      }
    }
    // skopeo starts with this API version check.
    if (path === '/v2/') return response.end('{}')
    const [, kind, target = ''] = /^\/v2\/os\/test\/(manifests|blobs)\/(?:sha256:)?([^?]+)/.exec(path) ?? []
    if (kind === 'blobs' && registry.redirectTo !== null) {
      return refuse(307, { location: `https://${registry.redirectTo}${path}` })
    }
    const bytes = (kind === 'manifests' ? registry.manifests : registry.blobs).get(target)
    if (bytes === undefined) return refuse(404)
    // Like the Docker registry, return 404 if the client does not accept the manifest's media type.
    const kindOf = /^{"schemaVersion":2,"mediaType":"([^"]+)"/.exec(bytes.toString('latin1', 0, 200))?.[1]
    if (kindOf !== undefined && !request.headers.accept?.includes(kindOf)) return refuse(404)
    const start = Number(/^bytes=(\d+)-$/.exec(request.headers.range ?? '')?.[1] ?? 0)
    const rest = bytes.subarray(start)
    const headers = {
      'content-length': rest.length,
      ...(kindOf !== undefined && { 'content-type': kindOf }),
      ...(start > 0 && { 'content-range': `bytes ${start}-${bytes.length - 1}/${bytes.length}` }),
    }
    response.writeHead(start > 0 ? 206 : 200, headers)
    const { interruption } = registry
    const isLayer = kind === 'blobs' && bytes[0] !== 0x7b
    if (isLayer && interruption !== null && interruption.times > 0 && rest.length > interruption.after) {
      interruption.times -= 1
      registry.sent += interruption.after
      registry.status = interruption.status ?? null
      return response.write(rest.subarray(0, interruption.after), async () => {
        await interruption.arrived?.()
        response.destroy()
      })
    }
    if (isLayer) registry.sent += rest.length
    return response.end(rest)
  }

  function giveToken(
    authorization: string | undefined,
    response: ServerResponse,
    refuse: (status: number) => unknown,
  ): unknown {
    if (registry.credentials !== null && authorization !== basicOf(registry.credentials)) return refuse(401)
    return response.end(JSON.stringify({ token: registry.token }))
  }

  return registry
}

const basicOf = ({ username, password }: NonNullable<Registry['credentials']>): string =>
  `Basic ${Buffer.from(`${username}:${password}`).toString('base64')}`

export function publish(
  registry: Registry,
  built: BuiltContainer,
  tag: string,
  root: Buffer = built.manifest,
): void {
  for (const [hex, bytes] of built.blobs) registry.blobs.set(hex, bytes)
  registry.manifests.set(digestOf(built.manifest), built.manifest)
  registry.manifests.set(digestOf(root), root)
  registry.manifests.set(tag, root)
}
