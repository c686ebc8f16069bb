/** Simulates relays as in src/host/net/p2p/relay: a third machine connects two machines that are behind NAT routers. */
import { RELAY_CONNECTIONS_MAX } from '../../src/host/net/p2p/relay/relay-budget.ts'
import type { Random } from '../engine/random.ts'

/** The number of relays that relay-dialling.ts tries in sequence. */
const RELAYS_TRIED = 4

type Pair = readonly [number, number]

export interface Relays {
  /** Returns whether the two machines can connect, directly or through a relay. */
  connect(a: number, b: number): boolean
  /** Returns the pairs whose relayed connection depended on the connection between these two machines. */
  disconnected(a: number, b: number): readonly Pair[]
}

/** Creates the relays. One in `every` machines is behind a NAT router. */
export function createRelays(
  every: number | undefined,
  random: Random,
  connected: (index: number) => readonly number[],
): Relays {
  if (every === undefined) return { connect: () => true, disconnected: () => [] }
  /** The relayed connections, keyed by their two ends. */
  const carriers = new Map<string, { readonly ends: Pair; readonly relay: number }>()
  const carried = new Map<number, number>()
  const isBehindNat = (index: number): boolean => index % every === every - 1
  const keyOf = (a: number, b: number): string => `${Math.min(a, b)} ${Math.max(a, b)}`
  const isDirect = (a: number, b: number): boolean => connected(a).includes(b) && !carriers.has(keyOf(a, b))

  return {
    connect: (a, b) => {
      if (!isBehindNat(a) || !isBehindNat(b)) return true
      const others = connected(a).filter((other) => !carriers.has(keyOf(a, other)))
      for (let i = 0; i < RELAYS_TRIED && others.length > 0; i++) {
        const [relay] = others.splice(random.below(others.length), 1)
        if (relay === undefined || !isDirect(relay, b) || (carried.get(relay) ?? 0) >= RELAY_CONNECTIONS_MAX)
          continue
        carried.set(relay, (carried.get(relay) ?? 0) + 1)
        carriers.set(keyOf(a, b), { ends: [a, b], relay })
        return true
      }
      return false
    },
    disconnected: (a, b) => {
      const own = carriers.get(keyOf(a, b))
      if (own !== undefined) {
        carriers.delete(keyOf(a, b))
        carried.set(own.relay, (carried.get(own.relay) ?? 1) - 1)
        return []
      }
      return [...carriers.values()]
        .filter(({ ends, relay }) => (relay === a && ends.includes(b)) || (relay === b && ends.includes(a)))
        .map(({ ends }) => ends)
    },
  }
}
