/**
 * Relays for machines behind routers, as in src/host/net/p2p/relay: a third machine carries the connection of
 * two that cannot dial each other.
 */
import { RELAYED_MAX } from '../../src/host/net/p2p/relay/relay-budget.ts'
import type { Random } from '../engine/random.ts'

/** As many as relay-dialling.ts asks in a row. */
const ASKED = 4

type Pair = readonly [number, number]

export interface Relays {
  /** Directly, or through a relay. */
  connect(a: number, b: number): boolean
  /** @returns those whose connection ends with that of these two */
  parted(a: number, b: number): readonly Pair[]
}

/** @param every one machine in so many is behind a router */
export function createRelays(
  every: number | undefined,
  random: Random,
  connected: (index: number) => readonly number[],
): Relays {
  if (every === undefined) return { connect: () => true, parted: () => [] }
  /** By the two ends. */
  const carriers = new Map<string, { readonly ends: Pair; readonly relay: number }>()
  const carried = new Map<number, number>()
  const isBehind = (index: number): boolean => index % every === every - 1
  const keyOf = (a: number, b: number): string => `${Math.min(a, b)} ${Math.max(a, b)}`
  const isDirect = (a: number, b: number): boolean => connected(a).includes(b) && !carriers.has(keyOf(a, b))

  return {
    connect: (a, b) => {
      if (!isBehind(a) || !isBehind(b)) return true
      const others = connected(a).filter((other) => !carriers.has(keyOf(a, other)))
      for (let i = 0; i < ASKED && others.length > 0; i++) {
        const [relay] = others.splice(random.below(others.length), 1)
        if (relay === undefined || !isDirect(relay, b) || (carried.get(relay) ?? 0) >= RELAYED_MAX) continue
        carried.set(relay, (carried.get(relay) ?? 0) + 1)
        carriers.set(keyOf(a, b), { ends: [a, b], relay })
        return true
      }
      return false
    },
    parted: (a, b) => {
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
