/**
 * Parses `wg show … dump`, and builds a single `wg set` command that brings the interface to the desired state. `wg
 * syncconf` is avoided because it always sets the port, which makes wireguard-go reopen its sockets under traffic.
 */
import ipaddr from 'ipaddr.js'
import * as z from 'zod'
import { nodeIdSchema } from '../../../core/base/record.ts'
import { KEEPALIVE_INTERVAL_S } from './mesh-timing.ts'

export interface WireguardPeer {
  readonly endpoint: string | null
  readonly allowedIps: readonly string[]
  /** The Unix time of the latest handshake, or null if there has been none. */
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

const EMPTY_FIELD_VALUES = new Set(['', '(none)', 'off'])

const textOrNull = (field: string | undefined): string | null =>
  field === undefined || EMPTY_FIELD_VALUES.has(field) ? null : field

const parseCount = (field: string | undefined): number => {
  const value = Number(textOrNull(field) ?? 0)
  return Number.isSafeInteger(value) && value >= 0 ? value : 0
}

/** Parses `wg show … dump` (see wg(8)), omitting private and preshared keys. */
export function parseWireguardDump(text: string): WireguardDump | null {
  const [interfaceLine, ...lines] = text.split('\n').filter((line) => line !== '')
  const interfaceFields = interfaceLine?.split('\t')
  if (interfaceFields?.length !== 4) return null

  const peers = new Map<string, WireguardPeer>()
  for (const line of lines) {
    const fields = line.split('\t')
    const [publicKey, , endpoint, allowedIps, handshake, received, sent, keepalive] = fields
    if (fields.length !== 8 || publicKey === undefined) return null
    peers.set(publicKey, {
      endpoint: textOrNull(endpoint),
      allowedIps: textOrNull(allowedIps)?.split(',') ?? [],
      handshakeS: parseCount(handshake) || null,
      keepaliveS: parseCount(keepalive),
      receivedBytes: parseCount(received),
      sentBytes: parseCount(sent),
    })
  }
  return { publicKey: textOrNull(interfaceFields[1]), listenPort: parseCount(interfaceFields[2]), peers }
}

export interface PeerSpec {
  readonly publicKey: string
  /** The peer's mesh address, which is its first allowed IP. */
  readonly address: string
  readonly podRanges: readonly string[]
  readonly endpoint: string | null
  /**
   * Whether to remove and re-add the WireGuard peer when its endpoint changes. WireGuard then sends a handshake at
   * once, instead of waiting up to 5 s.
   */
  readonly restartsHandshake?: boolean
}

export interface InterfaceSpec {
  readonly publicKey: string
  readonly listenPort: number
  readonly peers: readonly PeerSpec[]
  /**
   * The public keys of dummy WireGuard peers that must be kept, because muster uses them to discover its public port.
   */
  readonly beacons?: ReadonlySet<string>
  /** The public keys with which other members probe this machine's endpoints. They get no allowed IPs. */
  readonly probeKeys?: readonly string[]
}

export interface WgSetArguments {
  /** The arguments for `wg set`, or none if the interface is up to date. At 150 bytes per peer, they fit in ARG_MAX. */
  readonly args: readonly string[]
  /**
   * Whether the caller must write the WireGuard private key to the standard input of `wg set`. The arguments name
   * /proc/self/fd/0 as the key file, because /dev/stdin may be missing without udev.
   */
  readonly needsKey: boolean
}

export function wgSetArguments(desired: InterfaceSpec, actual: WireguardDump): WgSetArguments {
  const args: string[] = []
  const needsKey = actual.publicKey !== desired.publicKey
  if (needsKey) args.push('private-key', '/proc/self/fd/0')
  if (actual.listenPort !== desired.listenPort) args.push('listen-port', `${desired.listenPort}`)

  const keysToKeep = new Set([...desired.peers.map((peer) => peer.publicKey), ...(desired.beacons ?? [])])
  for (const key of desired.probeKeys ?? []) {
    // Any member can submit any key, so a probe key may belong to a revoked machine. That machine's WireGuard peer is
    // replaced by one without allowed IPs.
    const hasEmptyPeer = actual.peers.get(key)?.allowedIps.length === 0
    if (!keysToKeep.has(key) && !hasEmptyPeer) args.push('peer', key, 'remove', 'peer', key)
    keysToKeep.add(key)
  }

  // Remove old peers first, so that their addresses can be assigned to other peers.
  for (const key of actual.peers.keys()) if (!keysToKeep.has(key)) args.push('peer', key, 'remove')
  for (const peer of desired.peers) args.push(...peerArguments(peer, actual.peers.get(peer.publicKey)))
  return { args, needsKey }
}

function peerArguments(desired: PeerSpec, actual: WireguardPeer | undefined): string[] {
  if (desired.restartsHandshake === true && desired.endpoint !== null && actual !== undefined) {
    return ['peer', desired.publicKey, 'remove', ...peerArguments(desired, undefined)]
  }

  const args: string[] = []
  const allowedIps = [`${desired.address}/32`, ...desired.podRanges]
  if (actual === undefined || !haveSameItems(allowedIps, actual.allowedIps)) {
    args.push('allowed-ips', allowedIps.join())
  }
  if (desired.endpoint !== null && desired.endpoint !== actual?.endpoint) {
    args.push('endpoint', desired.endpoint)
  }

  // Enable keepalives only after the endpoint is set, because enabling them triggers a handshake. Without an endpoint
  // that handshake is lost, and WireGuard waits five seconds before it retries.
  const hasEndpoint = desired.endpoint !== null || (actual?.endpoint ?? null) !== null
  if (hasEndpoint && actual?.keepaliveS !== KEEPALIVE_INTERVAL_S) {
    args.push('persistent-keepalive', `${KEEPALIVE_INTERVAL_S}`)
  }
  return args.length === 0 ? [] : ['peer', desired.publicKey, ...args]
}

/** Compares two lists regardless of order, because `wg` reorders allowed IPs. */
const haveSameItems = (left: readonly string[], right: readonly string[]): boolean =>
  [...left].sort().join() === [...right].sort().join()

/**
 * Builds the `wg set` arguments that change a peer's endpoint (null keeps the current endpoint). `sendsImmediately`
 * also turns keepalives off and on again, which makes WireGuard send a packet immediately.
 */
export function endpointArguments(
  publicKey: string,
  endpoint: string | null,
  sendsImmediately: boolean,
): string[] {
  const args = ['peer', publicKey, ...(endpoint === null ? [] : ['endpoint', endpoint])]
  const keepaliveToggle = [
    'persistent-keepalive',
    '0',
    'peer',
    publicKey,
    'persistent-keepalive',
    `${KEEPALIVE_INTERVAL_S}`,
  ]
  return sendsImmediately ? [...args, ...keepaliveToggle] : args
}

/**
 * Builds the `wg set` arguments that add a dummy peer (a "beacon"), or remove it if `endpoint` is null. WireGuard sends
 * a handshake to `endpoint` every 5 s, from which a rendezvous server learns this machine's public port.
 */
export const beaconArguments = (publicKey: string, endpoint: string | null): string[] => [
  ...['peer', publicKey],
  ...(endpoint === null
    ? ['remove']
    : ['endpoint', endpoint, 'persistent-keepalive', `${KEEPALIVE_INTERVAL_S}`]),
]

/**
 * Normalises `ip:port`. Returns null for an address that cannot belong to a remote peer, and for a host name, because
 * `wg` would look the name up in DNS.
 */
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
