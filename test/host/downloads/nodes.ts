/** In-process nodes that share artefacts, with real libp2p on loopback, real files and a real origin server. */
import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { onTestFinished } from 'vitest'
import { listenOnLoopback } from '../../../lab/machines/free-port.ts'
import type { NodeId } from '../../../src/core/base/ids.ts'
import type { Artefact } from '../../../src/core/file-sources.ts'
import { ByteRateLimit } from '../../../src/host/downloads/byte-rate-limit.ts'
import { type Content, type ContentOptions, startContent } from '../../../src/host/downloads/content.ts'
import { FILE_PROTOCOL } from '../../../src/host/downloads/file-protocol.ts'
import { serveFiles, wholeFile } from '../../../src/host/downloads/serve-files.ts'
import { makePeers, type TestPeer, type TestPeers } from '../net/p2p/peers.ts'

export const sha256 = (bytes: Uint8Array): string => createHash('sha256').update(bytes).digest('hex')
export const MEBIBYTE = 1024 * 1024

export const artefactOf = (bytes: Uint8Array, url: string | null, name = 'file'): Artefact => ({
  sha256: sha256(bytes),
  size: bytes.length,
  url,
  name,
})

export interface TestOrigin {
  readonly url: string
  content: Uint8Array
  /** The number of response body bytes sent. */
  sent: number
  readonly requests: { readonly range: string | null }[]
  /** A custom handler. If it returns true, the default response is skipped. */
  behaviour: ((request: IncomingMessage, response: ServerResponse) => boolean) | null
  /** The rate limit of each request in bytes per second, or null for no limit. */
  perSecond: number | null
  kill(): Promise<void>
}

export interface ContentNode {
  readonly content: Content
  readonly peer: TestPeer
  readonly directory: string
  readonly log: { readonly level: string; readonly event: string; readonly fields: Record<string, unknown> }[]
  count(name: string): number
  /** Stops the node without notifying its peers. */
  end(): Promise<void>
}

export interface Nodes {
  readonly peers: TestPeers
  start(options?: Partial<ContentOptions>): Promise<ContentNode>
  origin(content: Uint8Array): Promise<TestOrigin>
  /** Starts a member that does not serve the file protocol yet. All nodes that start later dial it. */
  startMember(): Promise<TestPeer>
  /** Starts a peer that serves these bytes as the artefact. All nodes that start later dial it. */
  startCorruptPeer(artefact: string, bytes: Uint8Array): Promise<NodeId>
  /** Creates a directory that is removed after the test. */
  directory(): Promise<string>
  file(bytes: Uint8Array): Promise<string>
  /** Former members. */
  readonly revoked: Set<NodeId>
  /** The agents. All other nodes count as servers. */
  readonly agents: Set<NodeId>
  end(): Promise<void>
}

export function makeNodes(): Nodes {
  const peers = makePeers()
  const cleanups: (() => Promise<unknown>)[] = []
  const revoked = new Set<NodeId>()
  const agents = new Set<NodeId>()
  const members = new Set<NodeId>()
  const dialled: string[] = []

  const directory = async (): Promise<string> => {
    const path = await mkdtemp(join(tmpdir(), 'muster-content-'))
    cleanups.push(() => rm(path, { recursive: true, force: true }))
    return path
  }
  const startMember = async (): Promise<TestPeer> => {
    const peer = await peers.start()
    members.add(peer.id)
    dialled.push(peer.address)
    cleanups.unshift(() => peer.network.stop())
    return peer
  }
  return {
    peers,
    startMember,
    revoked,
    agents,
    directory,
    file: async (bytes) => {
      const path = join(await directory(), 'file')
      await writeFile(path, bytes)
      return path
    },
    async start(options = {}) {
      const own = options.directory ?? (await directory())
      const log: ContentNode['log'] = []
      const counts = new Map<string, number>()
      const peer = await peers.start({ peers: [...dialled] })
      members.add(peer.id)
      const content = await startContent({
        bytesPerSecond: null,
        origin: { caFile: null, env: {} },
        log: (level, event, fields) => {
          log.push({ level, event, fields: { ...fields } })
        },
        count: (name) => counts.set(name, (counts.get(name) ?? 0) + 1),
        ...options,
        directory: own,
      })
      const { connected, streams } = peer.network
      await content.join({
        id: peer.id,
        connected,
        streams,
        members: () =>
          [...members]
            .filter((id) => id !== peer.id && !revoked.has(id))
            .map((id) => ({ id, alive: connected().includes(id) })),
        mayHaveManifests: (id) => !agents.has(id),
        isMember: (id) => members.has(id) && !revoked.has(id),
      })
      let isEnded = false
      const node: ContentNode = {
        content,
        peer,
        directory: own,
        log,
        count: (name) => counts.get(name) ?? 0,
        end: async () => {
          if (isEnded) return
          isEnded = true
          await peer.network.stop()
          await content.stop()
        },
      }
      dialled.push(peer.address)
      cleanups.unshift(node.end)
      return node
    },
    async origin(content) {
      const origin = await startOrigin(content)
      cleanups.unshift(origin.kill)
      return origin
    },
    async startCorruptPeer(artefact, bytes) {
      const peer = await startMember()
      const path = join(await directory(), 'file')
      await writeFile(path, bytes)
      const given = wholeFile(path, bytes.length)
      const state = { wants: false, asks: false, follows: false, failed: false, wrong: null }
      await serveFiles(peer.network.streams, {
        protocol: FILE_PROTOCOL,
        rateLimit: new ByteRateLimit(null),
        fileStatus: async ({ file }) => ({ ...state, servedFile: file === artefact ? given : null }),
        mayDownload: () => true,
        onProtocolViolation: () => undefined,
      })
      return peer.id
    },
    async end() {
      for (const end of cleanups.splice(0)) await end()
      await peers.end()
    },
  }
}

async function startOrigin(content: Uint8Array): Promise<TestOrigin> {
  const server = createServer((request, response) => {
    const { range } = request.headers
    origin.requests.push({ range: range ?? null })
    if (origin.behaviour?.(request, response) === true) return
    const start = range === undefined ? 0 : Number(/^bytes=(\d+)-$/.exec(range)?.[1])
    const { length } = origin.content
    const head = { 'content-length': length - start, 'accept-ranges': 'bytes' }
    if (range === undefined) response.writeHead(200, head)
    else response.writeHead(206, { ...head, 'content-range': `bytes ${start}-${length - 1}/${length}` })
    void streamBody(origin, response, origin.content.subarray(start))
  })
  const port = await listenOnLoopback(server)
  const origin: TestOrigin = {
    url: `http://127.0.0.1:${port}/file`,
    content,
    sent: 0,
    requests: [],
    behaviour: null,
    perSecond: null,
    kill: async () => {
      server.closeAllConnections()
      if (server.listening) await new Promise((resolve) => server.close(resolve))
    },
  }
  return origin
}

/** Writes the body at the origin's rate limit. */
async function streamBody(origin: TestOrigin, response: ServerResponse, body: Uint8Array): Promise<void> {
  const slice = 64 * 1024
  for (let at = 0; at < body.length && !response.destroyed; at += slice) {
    const piece = body.subarray(at, at + slice)
    origin.sent += piece.length
    if (!response.write(piece)) {
      const settled = new AbortController()
      const { signal } = settled
      await Promise.race([once(response, 'drain', { signal }), once(response, 'close', { signal })])
      settled.abort()
    }
    if (origin.perSecond !== null) {
      const pauseMs = (piece.length / origin.perSecond) * 1_000
      await new Promise((resolve) => setTimeout(resolve, pauseMs))
    }
  }
  response.end()
}

export const randomContent = (length: number): Uint8Array => new Uint8Array(randomBytes(length))

/** Creates a set of nodes that is stopped when the current test finishes. */
export function testNodes(): Nodes {
  const nodes = makeNodes()
  onTestFinished(() => nodes.end())
  return nodes
}
