/**
 * Learns this machine's public WireGuard port from a rendezvous server, for when no member can observe it. Many NATs
 * change the port but use the same one for all destinations. The requests also refresh the NAT mapping, which may
 * expire after 30 s.
 */
import { randomBytes } from 'node:crypto'
import { lookup } from 'node:dns/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Connection } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import { backOffMs } from '../../../core/base/back-off.ts'
import { RENDEZVOUS } from '../../../core/plan/specs.ts'
import { formatWireguardKey } from '../../state/identity/wireguard-keys.ts'
import type { Mesh } from '../mesh/mesh.ts'
import { KEEPALIVE_INTERVAL_S } from '../mesh/mesh-timing.ts'
import type { ObservedAddressWatch } from '../mesh/nat-traversal/observed-address.ts'
import { formatEndpoint } from '../mesh/nat-traversal/observed-endpoints.ts'
import { relayRequest, textSchema } from '../p2p/relay/relay-requests.ts'
import type { Network } from '../p2p/types.ts'
import { startRequest, viaConnection } from '../rpc/exchange.ts'
import { PORT_DISCOVERY_TIMEOUT_MS, PORT_PROTOCOL } from './protocol.ts'

const PORT_REQUEST = { ...relayRequest(PORT_PROTOCOL), timeoutMs: PORT_DISCOVERY_TIMEOUT_MS }
const POLL_INTERVAL_MS = 1_000
const BACKOFF_MIN_MS = KEEPALIVE_INTERVAL_S * 1_000
/**
 * The maximum backoff between failed attempts to learn our public WireGuard port from a rendezvous server. It is long,
 * because a firewall may block UDP permanently.
 */
const BACKOFF_MAX_MS = 10 * 60_000

interface ObservedPortOptions {
  readonly mesh: Pick<Mesh, 'setBeacon' | 'observedState'>
  readonly network: Pick<Network, 'addresses' | 'routeTo'>
  readonly relayGroups: {
    readonly connections: readonly string[]
    ports(mesh: Pick<Mesh, 'setBeacon'>): Promise<ReadonlyMap<string, string>>
  }
  readonly observedAddress: Pick<ObservedAddressWatch, 'recordObservations'>
}

/**
 * Periodically asks a rendezvous server for this machine's public WireGuard port, which peers need for NAT traversal.
 * It asks only while some peer is reachable solely through a rendezvous server's relay.
 */
export async function watchObservedPort(
  { mesh, network, relayGroups, observedAddress }: ObservedPortOptions,
  stopSignal: AbortSignal,
): Promise<void> {
  const isDiscoveryNeeded = (): boolean => {
    const { up, peers } = mesh.observedState()
    return up && peers.some(({ id, path }) => path !== 'direct' && network.routeTo(id)?.via === RENDEZVOUS)
  }

  let previousNetworkKey = ''
  let failures = 0
  let queriedAt = Number.NEGATIVE_INFINITY
  while (!stopSignal.aborted) {
    const now = performance.now()
    // Detect changes in this machine's IP addresses or rendezvous connections. The machine may then be behind another
    // NAT router, and must discover its public WireGuard port again.
    const networkKey = isDiscoveryNeeded()
      ? [...network.addresses().map(String), ...relayGroups.connections].sort().join()
      : ''
    if (networkKey !== previousNetworkKey) failures = 0

    const delayMs = backOffMs(failures + 1, BACKOFF_MIN_MS, BACKOFF_MAX_MS)
    if (networkKey !== '' && (networkKey !== previousNetworkKey || now - queriedAt >= delayMs)) {
      queriedAt = now
      const observedEndpoints = await relayGroups.ports(mesh)
      failures = observedEndpoints.size > 0 ? 0 : failures + 1
      if (observedEndpoints.size > 0) observedAddress.recordObservations(observedEndpoints)
    }

    previousNetworkKey = networkKey
    await sleep(POLL_INTERVAL_MS, null, { signal: stopSignal }).catch(() => undefined)
  }
}

/** Returns the `ip:port` at which a rendezvous server sees this machine's WireGuard packets. */
export async function requestObservedPort(
  serverConnection: Connection,
  configured: readonly Multiaddr[],
  mesh: Pick<Mesh, 'setBeacon'>,
): Promise<string> {
  const endpoint = await ipv4Endpoint([serverConnection.remoteAddr, ...configured])
  const key = formatWireguardKey(randomBytes(32))
  const signal = AbortSignal.timeout(PORT_DISCOVERY_TIMEOUT_MS)
  const { response: answer, conversation } = await startRequest(
    viaConnection(serverConnection),
    PORT_REQUEST,
    key,
    signal,
  )

  try {
    if (answer !== 'yes') throw new Error('the rendezvous server is full')
    await mesh.setBeacon(key, endpoint)
    return await conversation.receive(textSchema, signal)
  } finally {
    // Close the stream, because a rendezvous server allows only one open port discovery request per connection.
    conversation.stream.abort(new Error('answered'))
    await mesh.setBeacon(key, null)
  }
}

/** Resolves a rendezvous server to an IPv4 `ip:port`. Port discovery needs only IPv4, because IPv6 has no NAT. */
async function ipv4Endpoint(addresses: readonly Multiaddr[]): Promise<string> {
  for (const address of addresses) {
    const [host, port] = address.getComponents()
    if (host?.value === undefined || port?.name !== 'tcp') continue
    const resolved = await lookup(host.value, { family: 4 }).catch(() => null)
    if (resolved?.family === 4) return formatEndpoint(resolved.address, Number(port.value))
  }
  throw new Error('the rendezvous server has no IPv4 address')
}
