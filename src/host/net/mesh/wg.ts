/**
 * Reads `wg show … dump`, and builds the one `wg set` that corrects the interface.
 *
 * `wg syncconf` sets the port each time: wireguard-go then reopens its sockets under running traffic.
 */
import ipaddr from 'ipaddr.js'
import * as z from 'zod'
import { nodeIdSchema } from '../../../core/base/record.ts'
import { KEEPALIVE_S } from './mesh-timing.ts'

export interface WireguardPeer {
  readonly endpoint: string | null
  readonly allowedIps: readonly string[]
  /** Unix time; null before any. */
  readonly handshakeS: number | null
  readonly keepaliveS: number
  readonly receivedBytes: number
  readonly sentBytes: number
}

export interface WireguardDump {
  readonly publicKey: string | null
  readonly listenPort: number
  readonly peers: ReadonlyMap<string, WireguardPeer>
}

export const peerTrafficSchema = z.object({
  id: nodeIdSchema,
  handshakeS: z.number().nullable(),
  receivedBytes: z.number(),
  sentBytes: z.number(),
})
export type PeerTraffic = Readonly<z.infer<typeof peerTrafficSchema>>

const NOTHING = new Set(['', '(none)', 'off'])
const textOrNull = (field: string | undefined): string | null =>
  field === undefined || NOTHING.has(field) ? null : field
const count = (field: string | undefined): number => {
  const value = Number(textOrNull(field) ?? 0)
  return Number.isSafeInteger(value) && value >= 0 ? value : 0
}

/** The format is in wg(8). Skips private and preshared keys. */
export function parseDump(text: string): WireguardDump | null {
  const [head, ...lines] = text.split('\n').filter((line) => line !== '')
  const own = head?.split('\t')
  if (own?.length !== 4) return null
  const peers = new Map<string, WireguardPeer>()
  for (const line of lines) {
    const fields = line.split('\t')
    const [publicKey, , endpoint, allowedIps, handshake, received, sent, keepalive] = fields
    if (fields.length !== 8 || publicKey === undefined) return null
    peers.set(publicKey, {
      // A daemon of b34da5e0 may have left WireGuard at a tunnel's IPv6 socket.
      endpoint: textOrNull(endpoint)?.replace(/^\[::1\]:/, '127.0.0.1:') ?? null,
      allowedIps: textOrNull(allowedIps)?.split(',') ?? [],
      handshakeS: count(handshake) || null,
      keepaliveS: count(keepalive),
      receivedBytes: count(received),
      sentBytes: count(sent),
    })
  }
  return { publicKey: textOrNull(own[1]), listenPort: count(own[2]), peers }
}

export interface WantedPeer {
  readonly publicKey: string
  /** In the mesh; the first allowed IP. */
  readonly address: string
  readonly behind: readonly string[]
  readonly endpoint: string | null
  /** With a new endpoint: forgets the peer first, or WireGuard sends only one initiation in five seconds. */
  readonly isAnew?: boolean
}

export interface WantedInterface {
  readonly publicKey: string
  readonly listenPort: number
  readonly peers: readonly WantedPeer[]
  /** Public keys to leave alone: see {@link beaconArguments}. */
  readonly beacons?: ReadonlySet<string>
}

export interface WgSetArguments {
  /** Empty if all is well. 150 bytes per peer are far from any limit. */
  readonly args: readonly string[]
  /** By standard input: /dev/stdin would need udev. */
  readonly needsKey: boolean
}

export function wgSetArguments(wanted: WantedInterface, actual: WireguardDump): WgSetArguments {
  const args: string[] = []
  const needsKey = actual.publicKey !== wanted.publicKey
  if (needsKey) args.push('private-key', '/proc/self/fd/0')
  if (actual.listenPort !== wanted.listenPort) args.push('listen-port', `${wanted.listenPort}`)
  const keys = new Set([...wanted.peers.map((peer) => peer.publicKey), ...(wanted.beacons ?? [])])
  // An address can pass to another peer only once it is free.
  for (const key of actual.peers.keys()) if (!keys.has(key)) args.push('peer', key, 'remove')
  for (const peer of wanted.peers) args.push(...peerChange(peer, actual.peers.get(peer.publicKey)))
  return { args, needsKey }
}

function peerChange(wanted: WantedPeer, actual: WireguardPeer | undefined): string[] {
  if (wanted.isAnew === true && wanted.endpoint !== null && actual !== undefined)
    return ['peer', wanted.publicKey, 'remove', ...peerChange(wanted, undefined)]
  const args: string[] = []
  const allowed = [`${wanted.address}/32`, ...wanted.behind]
  if (actual === undefined || !isSame(allowed, actual.allowedIps)) args.push('allowed-ips', allowed.join())
  if (wanted.endpoint !== null && wanted.endpoint !== actual?.endpoint) args.push('endpoint', wanted.endpoint)
  // Last, because it makes a new peer start a handshake at once. Without an endpoint, WireGuard would count
  // that as sent, and wait for REKEY_TIMEOUT.
  const isReachable = wanted.endpoint !== null || (actual?.endpoint ?? null) !== null
  if (isReachable && actual?.keepaliveS !== KEEPALIVE_S) args.push('persistent-keepalive', `${KEEPALIVE_S}`)
  return args.length === 0 ? [] : ['peer', wanted.publicKey, ...args]
}

/** `wg` has an order of its own. */
const isSame = (some: readonly string[], others: readonly string[]): boolean =>
  [...some].sort().join() === [...others].sort().join()

/**
 * Null keeps the endpoint. With `isNow` a packet leaves at once, because turning on keepalives sends one.
 * They must be off before, so the peer is named twice.
 */
export function endpointArguments(publicKey: string, endpoint: string | null, isNow: boolean): string[] {
  const args = ['peer', publicKey, ...(endpoint === null ? [] : ['endpoint', endpoint])]
  const again = ['persistent-keepalive', '0', 'peer', publicKey, 'persistent-keepalive', `${KEEPALIVE_S}`]
  return isNow ? [...args, ...again] : args
}

/**
 * For a peer without allowed IPs: WireGuard only begins handshakes with it, at once and then every five
 * seconds. Null removes it.
 */
export const beaconArguments = (publicKey: string, endpoint: string | null): string[] => [
  ...['peer', publicKey],
  ...(endpoint === null ? ['remove'] : ['endpoint', endpoint, 'persistent-keepalive', `${KEEPALIVE_S}`]),
]

/** Null if no peer on another machine can have it. Host names count as such, as `wg` would look them up. */
export function parseEndpoint(text: string, cidr: string | null): string | null {
  const match = /^(?:\[([0-9a-fA-F:.]{2,45})\]|([0-9.]{7,15})):([0-9]{1,5})$/.exec(text)
  const port = Number(match?.[3])
  const host = match?.[1] ?? match?.[2]
  if (host === undefined || port < 1 || port > 65_535) return null
  if (match?.[1] === undefined ? !ipaddr.IPv4.isValidFourPartDecimal(host) : !ipaddr.IPv6.isValid(host)) {
    return null
  }
  const address = ipaddr.process(host)
  const scope = address.range()
  if (['unspecified', 'loopback', 'multicast', 'broadcast'].includes(scope)) return null
  if (address instanceof ipaddr.IPv4) {
    const isInMesh = cidr !== null && address.match(ipaddr.IPv4.parseCIDR(cidr))
    return isInMesh ? null : `${address.toString()}:${port}`
  }
  return scope === 'linkLocal' || !(address instanceof ipaddr.IPv6) ? null : `[${address.toString()}]:${port}`
}
