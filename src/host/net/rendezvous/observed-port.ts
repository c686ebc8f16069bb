/**
 * Learns this machine's public WireGuard port from a rendezvous that relays to a member, as members may not
 * see it. Many routers change the port, to the same for all receivers. Asking also keeps the NAT's mapping,
 * which may go after 30 s.
 */
import { randomBytes } from 'node:crypto'
import { lookup } from 'node:dns/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Connection } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import { RENDEZVOUS } from '../../../core/plan/orders.ts'
import { keyText } from '../../state/identity/wireguard-keys.ts'
import type { Mesh } from '../mesh/mesh.ts'
import { KEEPALIVE_S } from '../mesh/mesh-timing.ts'
import type { ObservedAddressWatch } from '../mesh/nat-traversal/observed-address.ts'
import { endpointAt } from '../mesh/nat-traversal/observed-endpoints.ts'
import type { Network } from '../p2p/network.ts'
import { relayRequest, textSchema } from '../p2p/relay/relay-requests.ts'
import { startRequest, viaConnection } from '../p2p/streams/request-response.ts'
import { PORT_MS, PORT_PROTOCOL } from './protocol.ts'
import type { RoomClient } from './room-client.ts'

const PORT = { ...relayRequest(PORT_PROTOCOL), answerMs: PORT_MS }
const LOOK_MS = 1_000
const PAUSE_MIN_MS = KEEPALIVE_S * 1_000
/** UDP to the rendezvous may be blocked. */
const PAUSE_MAX_MS = 10 * 60_000

interface ObservedPortOptions {
  readonly mesh: Pick<Mesh, 'beacon' | 'facts'>
  readonly network: Pick<Network, 'addresses' | 'routeTo'>
  readonly rooms: Pick<RoomClient, 'ports' | 'connections'>
  readonly outside: Pick<ObservedAddressWatch, 'sighted'>
}

/** While that may make a path direct. */
export async function watchObservedPort(
  { mesh, network, rooms, outside }: ObservedPortOptions,
  ending: AbortSignal,
): Promise<void> {
  const isWanted = (): boolean => {
    const { up, peers } = mesh.facts()
    return up && peers.some(({ id, path }) => path !== 'direct' && network.routeTo(id)?.via === RENDEZVOUS)
  }
  let [before, failures, askedAt] = ['', 0, Number.NEGATIVE_INFINITY]
  while (!ending.aborted) {
    const now = performance.now()
    // New addresses or broken connections may mean another router.
    const place = isWanted() ? [...network.addresses().map(String), ...rooms.connections].sort().join() : ''
    if (place !== before) failures = 0
    const pauseMs = Math.min(PAUSE_MIN_MS * 2 ** failures, PAUSE_MAX_MS)
    if (place !== '' && (place !== before || now - askedAt >= pauseMs)) {
      askedAt = now
      const seen = await rooms.ports(mesh)
      failures = seen.size > 0 ? 0 : failures + 1
      if (seen.size > 0) outside.sighted(seen)
    }
    before = place
    await sleep(LOOK_MS, null, { signal: ending }).catch(() => undefined)
  }
}

/** @returns `ip:port`, as that rendezvous sees it */
export async function requestObservedPort(
  through: Connection,
  written: readonly Multiaddr[],
  mesh: Pick<Mesh, 'beacon'>,
): Promise<string> {
  const endpoint = await endpointOver4([through.remoteAddr, ...written])
  const key = keyText(randomBytes(32))
  const signal = AbortSignal.timeout(PORT_MS)
  const { answer, conversation } = await startRequest(viaConnection(through), PORT, key, signal)
  try {
    if (answer !== 'yes') throw new Error('the rendezvous server is full')
    await mesh.beacon(key, endpoint)
    return await conversation.receive(textSchema, signal)
  } finally {
    await mesh.beacon(key, null)
    // An open stream counts against the next request.
    conversation.stream.abort(new Error('answered'))
  }
}

/** Routers change the ports of IPv4 only. */
async function endpointOver4(addresses: readonly Multiaddr[]): Promise<string> {
  for (const address of addresses) {
    const [host, port] = address.getComponents()
    if (host?.value === undefined || port?.name !== 'tcp') continue
    const found = await lookup(host.value, { family: 4 }).catch(() => null)
    if (found?.family === 4) return endpointAt(found.address, Number(port.value))
  }
  throw new Error('the rendezvous server has no IPv4 address')
}
