/**
 * Tests whether a peer's WireGuard answers at an endpoint, without disturbing the path in use. The probe is a handshake
 * initiation with a throwaway key, which the peer adds to WireGuard without allowed IPs. With the machine's own key,
 * it would redirect the peer's traffic to the probing socket. The peer probes back, because a firewall may block the
 * mesh port on only one machine.
 */
import { randomBytes } from 'node:crypto'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { networkInterfaces } from 'node:os'
import * as z from 'zod'
import type { NodeId } from '../../../../core/base/ids.ts'
import {
  formatWireguardKey,
  type WireguardKeys,
  wireguardKeys,
} from '../../../state/identity/wireguard-keys.ts'
import { jsonCodec } from '../../p2p/streams/typed-stream.ts'
import { type RequestType, respond, sendRequest, viaPeer } from '../../rpc/exchange.ts'
import { POLL_IDLE_INTERVAL_MS } from '../mesh-timing.ts'
import type { TunnelNetwork } from '../nat-traversal/peer-tunnel.ts'
import { hostOfEndpoint, type UsablePeer } from '../usable-peers.ts'
import { buildHandshakeInitiation, isResponseTo } from './initiation.ts'
import { findLan, readLans } from './lans.ts'

const PROBE_TIMEOUT_MS = 1_000
/** Outlasts the longest pause between a peer's probes, because the first probe with a new key can arrive too early. */
const PROBE_KEY_TTL_MS = 2 * POLL_IDLE_INTERVAL_MS
const keySchema = z.hex().length(64)
/** `reached` is the receiver's endpoint that has answered. It asks for a probe in the other direction. */
const requestSchema = z.object({ key: keySchema, reached: z.string().max(64).nullable() })
const responseSchema = z.object({ key: keySchema, isReachedBack: z.boolean() })
export const ENDPOINT_PROBE_REQUEST: RequestType<
  z.infer<typeof requestSchema>,
  z.infer<typeof responseSchema>
> = {
  protocol: '/muster/endpoint-probe/1',
  codec: jsonCodec({ frameBytesMax: 512 }),
  request: requestSchema,
  response: responseSchema,
  streamsMax: 2,
  timeoutMs: 3 * PROBE_TIMEOUT_MS,
}

export class EndpointProbes {
  readonly #keys = wireguardKeys(randomBytes(32))
  /** Probes that a peer asks for have their own key, because WireGuard ignores a second initiation within 20 ms. */
  readonly #reverseKeys = wireguardKeys(randomBytes(32))
  readonly #acceptedKeys = new Map<string, { readonly key: string; readonly at: number }>()
  readonly #onNewKey: () => void

  constructor(onNewKey: () => void) {
    this.#onNewKey = onNewKey
  }

  /** Returns the probe keys of other members that this machine's WireGuard must answer. */
  acceptedKeys(now: number): string[] {
    for (const [owner, { at }] of this.#acceptedKeys) {
      if (now - at > PROBE_KEY_TTL_MS) this.#acceptedKeys.delete(owner)
    }
    return [...this.#acceptedKeys.values()].map(({ key }) => formatWireguardKey(Buffer.from(key, 'hex')))
  }

  async serve({ streams }: TunnelNetwork, peerOf: (id: NodeId) => UsablePeer | undefined): Promise<void> {
    await streams.handle(
      ENDPOINT_PROBE_REQUEST.protocol,
      ENDPOINT_PROBE_REQUEST.streamsMax,
      (from, stream) => {
        void respond(stream, ENDPOINT_PROBE_REQUEST, async ({ key, reached: reachedEndpoint }) => {
          const peer = peerOf(from)
          if (peer === undefined) throw new Error('not a member of the mesh')

          this.#acceptKey(from, key)
          const isReachedBack = reachedEndpoint !== null && (await this.#probeBack(peer, reachedEndpoint))
          return { key: publicKeyHex(this.#reverseKeys), isReachedBack }
        })
      },
    )
  }

  /** Returns the first endpoint whose network works in both directions. */
  async firstAnswering(
    network: TunnelNetwork,
    peer: UsablePeer,
    endpoints: readonly string[],
  ): Promise<string | null> {
    if (network.routeTo(peer.id) === null) network.dial(peer.id, [])

    const sendProbeRequest = (reachedEndpoint: string | null) =>
      sendRequest(viaPeer(network.streams, peer.id), ENDPOINT_PROBE_REQUEST, {
        key: publicKeyHex(this.#keys),
        reached: reachedEndpoint,
      }).catch(() => null)

    const response = await sendProbeRequest(null)
    if (response === null) return null

    this.#acceptKey(`${peer.id} reverse`, response.key)
    for (const endpoint of endpoints) {
      if (
        (await answersHandshake(this.#keys, peer, endpoint)) &&
        (await sendProbeRequest(endpoint))?.isReachedBack
      ) {
        return endpoint
      }
    }
    return null
  }

  #acceptKey(owner: string, key: string): void {
    if (this.#acceptedKeys.get(owner)?.key !== key) this.#onNewKey()
    this.#acceptedKeys.set(owner, { key, at: performance.now() })
  }

  async #probeBack(peer: UsablePeer, reachedEndpoint: string): Promise<boolean> {
    const lans = readLans([], networkInterfaces())
    const lan = findLan(reachedEndpoint, lans)
    const endpoint = lan && peer.candidates.find((candidate) => findLan(candidate, lans) === lan)
    return endpoint !== undefined && (await answersHandshake(this.#reverseKeys, peer, endpoint))
  }
}

const publicKeyHex = ({ publicKey }: WireguardKeys): string => Buffer.from(publicKey).toString('hex')

async function answersHandshake(
  keys: WireguardKeys,
  { publicKey }: UsablePeer,
  endpoint: string,
): Promise<boolean> {
  const socket = createSocket(endpoint.startsWith('[') ? 'udp6' : 'udp4')
  try {
    // WireGuard only requires that a key's timestamps increase, so the monotonic clock will do.
    const initiation = buildHandshakeInitiation(performance.now(), keys, Buffer.from(publicKey, 'base64'))
    // A connected socket ignores a reply from another of the peer's addresses, to which WireGuard would roam.
    socket.connect(Number(endpoint.split(':').at(-1)), hostOfEndpoint(endpoint))
    await once(socket, 'connect')

    socket.send(initiation)
    const [reply] = await once(socket, 'message', { signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) })
    return isResponseTo(initiation, reply)
  } catch {
    return false
  } finally {
    socket.close()
  }
}
