/** Helpers for the mesh tests. */
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { generateKeyPair, privateKeyToProtobuf } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { expect, test, vi } from 'vitest'
import { nodeId } from '../../../../src/core/base/ids.ts'
import type { MeshPeer } from '../../../../src/core/plan/specs.ts'
import { defined } from '../../../defined.ts'
import {
  type AgentOptions,
  type MeshHost,
  type MeshIdentity,
  type MeshLab,
  makeMeshLab,
  makeTools,
  type Tools,
} from './lab.ts'

/** A generous timeout. It is not a performance requirement. */
export const WAIT = { timeout: 180_000, interval: 50 }
/** Shorter than WireGuard's 120 s rekey interval, after which any peer would reconnect anyway. */
export const BEFORE_KEYS_EXPIRE = { timeout: 90_000, interval: 50 }
/** The message type of WireGuard's handshake response. */
export const RESPONSE = 2
/** An endpoint that is unused on the LAN. */
export const UNUSED_ENDPOINT = '192.168.77.250:51871'
export const WITHOUT_NET_ADMIN = ['setpriv', '--bounding-set=-net_admin', '--inh-caps=-net_admin']
export const WITHOUT_TUN = ['unshare', '--mount', 'sh', '-c', 'mount -t tmpfs none /dev/net; exec "$@"', 'sh']

/** Makes muster use wireguard-go, whatever the kernel has. */
export const withoutKernelWireguard = (path = process.env.PATH ?? ''): AgentOptions => ({
  path: `${import.meta.dirname}/without-wireguard:${path}`,
})

/** Each test has its own lab, so that all can run at once. */
export const it = test.extend<{ lab: MeshLab; toolsOf: (names: readonly string[]) => Tools }>({
  // biome-ignore lint/correctness/noEmptyPattern: vitest requires a destructuring pattern here
  lab: async ({}, use) => {
    const lab = makeMeshLab()
    try {
      await use(lab)
    } finally {
      await lab.end()
    }
  },
  // biome-ignore lint/correctness/noEmptyPattern: as above
  toolsOf: async ({}, use) => {
    const made: Tools[] = []
    await use((names) => {
      const tools = makeTools(names)
      made.push(tools)
      return tools
    })
    for (const tools of made) tools.end()
  },
})

export async function identity(): Promise<MeshIdentity> {
  const key = await generateKeyPair('Ed25519')
  return { id: nodeId(peerIdFromPrivateKey(key).toString()), key: privateKeyToProtobuf(key) }
}

export function start(host: MeshHost, peers: readonly MeshPeer[], options: AgentOptions = {}): void {
  host.start(options)
  host.apply(peers)
}

export async function meshOf(lab: MeshLab, count: 2, options?: AgentOptions): Promise<[MeshHost, MeshHost]>
export async function meshOf(lab: MeshLab, count: 3): Promise<[MeshHost, MeshHost, MeshHost]>
export async function meshOf(lab: MeshLab, count: number, options?: AgentOptions): Promise<MeshHost[]> {
  const hosts = Array.from({ length: count }, (_, index) => lab.host(index + 1))
  for (const host of hosts)
    start(
      host,
      hosts.filter((other) => other !== host).map((other) => other.peer()),
      options,
    )
  for (const host of hosts) await direct(host)
  return hosts
}

export const pathsOf = (host: MeshHost) =>
  Object.fromEntries(host.facts().peers.map(({ id, path }) => [id, path]))

/** Waits until one ping succeeds. Failed pings are retried, because a busy machine may answer late. */
export const reaches = (from: MeshHost, address: string) =>
  vi.waitFor(async () => expect(await from.pings(address)).toBe(true), WAIT)

export const direct = (host: MeshHost) =>
  vi.waitFor(() => {
    const { up, peers, problems } = host.facts()
    expect({ up, problems, paths: new Set(peers.map(({ path }) => path)) }).toEqual({
      up: true,
      problems: [],
      paths: new Set(['direct']),
    })
  }, WAIT)

export const problem = (host: MeshHost, code: string) =>
  vi.waitFor(() => {
    const [found] = host.facts().problems
    expect(found?.code).toBe(code)
    return defined(found)
  }, WAIT)

export const fakePeer = (number: number): MeshPeer => ({
  id: nodeId(`fake${number}`),
  name: `fake${number}`,
  address: `10.86.1.${number}`,
  wireguardKey: new Uint8Array(randomBytes(32)),
  endpoints: [UNUSED_ENDPOINT],
  session: null,
})

export const countWgSets = (tools: Tools): number =>
  tools.runs().filter((line) => line.startsWith('wg set')).length

export function killUserspace(host: MeshHost, signal: NodeJS.Signals): void {
  process.kill(defined(host.userspace()), signal)
}

/** Sends the datagram from the WireGuard port of `from`, and returns the message type of the response. */
export async function answerTo(datagram: Uint8Array, from: MeshHost, to: MeshHost): Promise<number> {
  const hex = Buffer.from(datagram).toString('hex')
  const script = `const s = require('node:dgram').createSocket('udp4'); s.bind(51871)
    s.send(Buffer.from('${hex}', 'hex'), 51871, '${to.lan}')
    s.on('message', ([type]) => { console.log(type); s.close() })`
  return Number(await from.exec(`'${process.execPath}' -e "${script}"`))
}

/** Occupies the WireGuard port, and returns a function that releases it. */
export async function takePort(host: MeshHost): Promise<() => void> {
  const script = `const s = require('node:dgram').createSocket('udp4'); s.bind(51871); process.stdin.resume()
    process.stdin.on('end', () => s.close())`
  const holder = spawn('ip', ['netns', 'exec', host.namespace, process.execPath, '-e', script])
  await vi.waitFor(async () => expect(await host.exec('ss -Huln')).toContain(':51871'), WAIT)
  return () => holder.stdin.end()
}
