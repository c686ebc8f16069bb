/**
 * Reports a machine's peers and, in multi-site scenarios, their latencies. As in src/host/net/p2p, a measurement takes
 * two round trips, and nearby peers are omitted.
 */

import type { NodeId } from '../../src/core/base/ids.ts'
import type { Event } from '../../src/core/events.ts'
import type { World } from '../engine/world.ts'

const NEAR_MS = 50

export interface Distances {
  opened(peer: NodeId): void
  closed(peer: NodeId): void
  forget(): void
}

export function createDistances(world: World, index: number, handle: (event: Event) => void): Distances {
  const far = new Map<NodeId, number | null>()
  const report = (): void => handle({ kind: 'latencies', peers: [...far].map(([id, ms]) => ({ id, ms })) })
  const measure = (peer: NodeId): void => {
    const other = world.machineOf(peer)
    const ms = other === undefined ? null : world.network.roundTripMs(index, other.index)
    if (ms === null) return
    far.set(peer, null)
    report()
    world.at(world.now + 2 * ms, () => {
      if (far.get(peer) !== null) return
      if (ms <= NEAR_MS) far.delete(peer)
      else far.set(peer, ms)
      report()
    })
  }
  return {
    opened: (peer) => {
      measure(peer)
      handle({ kind: 'connected', peer })
    },
    closed: (peer) => {
      if (far.delete(peer)) report()
      handle({ kind: 'disconnected', peer })
    },
    forget: () => far.clear(),
  }
}
