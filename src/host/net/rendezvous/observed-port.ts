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
import { RENDEZVOUS } from '../../../core/plan/orders.ts'
import { keyText } from '../../state/identity/wireguard-keys.ts'
import type { Mesh } from '../mesh/mesh.ts'
import { KEEPALIVE_S } from '../mesh/mesh-timing.ts'
import type { ObservedAddressWatch } from '../mesh/nat-traversal/observed-address.ts'
import { endpointAt } from '../mesh/nat-traversal/observed-endpoints.ts'
import { relayRequest, textSchema } from '../p2p/relay/relay-requests.ts'
import type { Network } from '../p2p/types.ts'
import { startRequest, viaConnection } from '../rpc/exchange.ts'
import { PORT_MS, PORT_PROTOCOL } from './protocol.ts'

const PORT = { ...relayRequest(PORT_PROTOCOL), timeoutMs: PORT_MS }
const POLL_MS = 1_000
const PAUSE_MIN_MS = KEEPALIVE_S * 1_000
/**
 * The maximum backoff between failed attempts to learn our public WireGuard port from a rendezvous server. It is long,
 * because a firewall may block UDP permanently.
 */
const PAUSE_MAX_MS = 10 * 60_000

interface ObservedPortOptions {
  readonly mesh: Pick<Mesh, 'beacon' | 'facts'>
  readonly network: Pick<Network, 'addresses' | 'routeTo'>
  readonly rooms: {
    readonly connections: readonly string[]
    ports(mesh: Pick<Mesh, 'beacon'>): Promise<ReadonlyMap<string, string>>
  }
  readonly outside: Pick<ObservedAddressWatch, 'sighted'>
}

/**
 * Periodically asks a rendezvous server for this machine's public WireGuard port, which peers need for NAT traversal.
 * It asks only while some peer is reachable solely through a rendezvous server's relay.
 */
export async function watchObservedPort(
  { mesh, network, rooms, outside }: ObservedPortOptions,
  ending: AbortSignal,
): Promise<void> {
  const isWanted = (): boolean => {
    const { up, peers } = mesh.facts()
    return up && peers.some(({ id, path }) => path !== 'direct' && network.routeTo(id)?.via === RENDEZVOUS)
  }

  let before = ''
  let failures = 0
  let askedAt = Number.NEGATIVE_INFINITY
  while (!ending.aborted) {
    const now = performance.now()
    // Detect changes in this machine's IP addresses or rendezvous connections. The machine may then be behind another
    // NAT router, and must discover its public WireGuard port again.
    const networkKey = isWanted()
      ? [...network.addresses().map(String), ...rooms.connections].sort().join()
      : ''
    if (networkKey !== before) failures = 0
    const pauseMs = backOffMs(failures + 1, PAUSE_MIN_MS, PAUSE_MAX_MS)
    if (networkKey !== '' && (networkKey !== before || now - askedAt >= pauseMs)) {
      askedAt = now
      const seen = await rooms.ports(mesh)
      failures = seen.size > 0 ? 0 : failures + 1
      if (seen.size > 0) outside.sighted(seen)
    }
    before = networkKey
    await sleep(POLL_MS, null, { signal: ending }).catch(() => undefined)
  }
}

/** Returns the `ip:port` at which a rendezvous server sees this machine's WireGuard packets. */
export async function requestObservedPort(
  through: Connection,
  configured: readonly Multiaddr[],
  mesh: Pick<Mesh, 'beacon'>,
): Promise<string> {
  const endpoint = await ipv4Endpoint([through.remoteAddr, ...configured])
  const key = keyText(randomBytes(32))
  const signal = AbortSignal.timeout(PORT_MS)
  const { response: answer, conversation } = await startRequest(viaConnection(through), PORT, key, signal)
  try {
    if (answer !== 'yes') throw new Error('the rendezvous server is full')
    await mesh.beacon(key, endpoint)
    return await conversation.receive(textSchema, signal)
  } finally {
    // Close the stream, because a rendezvous server allows only one open port discovery request per connection.
    conversation.stream.abort(new Error('answered'))
    await mesh.beacon(key, null)
  }
}

/** Resolves a rendezvous server to an IPv4 `ip:port`. Port discovery needs only IPv4, because IPv6 has no NAT. */
async function ipv4Endpoint(addresses: readonly Multiaddr[]): Promise<string> {
  for (const address of addresses) {
    const [host, port] = address.getComponents()
    if (host?.value === undefined || port?.name !== 'tcp') continue
    const found = await lookup(host.value, { family: 4 }).catch(() => null)
    if (found?.family === 4) return endpointAt(found.address, Number(port.value))
  }
  throw new Error('the rendezvous server has no IPv4 address')
}
