/** Looks up how this node reaches each peer through the WireGuard mesh. */
import type { Millis, NodeId } from '../base/ids.ts'
import type { MeshFacts, PathKind, RelayFacts } from '../plan/orders.ts'
import type { Plan } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'
import { isAlive } from './heartbeats.ts'
import { planOf } from './voters.ts'

export const unreachablePeers = (state: NodeState, now: Millis): Plan['voters'] =>
  (planOf(state)?.members ?? []).filter(({ id }) => isUnreachable(state, id, now)).map(({ id }) => id)

export const isAnyUnreachable = (state: NodeState, now: Millis): boolean =>
  planOf(state)?.members.some((member) => isUnreachable(state, member.id, now)) ?? false

export const isUnreachable = (state: NodeState, id: NodeId, now: Millis): boolean =>
  id !== state.id && pathTo(state.mesh, id) === 'none' && isAlive(state, id, now)

export const pathTo = (facts: MeshFacts, id: NodeId): PathKind => pathsOf(facts).get(id)?.path ?? 'none'

/** Returns the round-trip time to a mesh peer in milliseconds, or null if it has not been measured. */
export const rttTo = (facts: MeshFacts, id: NodeId): number | null => pathsOf(facts).get(id)?.rttMs ?? null

export const relayTo = (facts: MeshFacts, id: NodeId): RelayFacts | null =>
  pathsOf(facts).get(id)?.relay ?? null

type Path = MeshFacts['peers'][number]

const paths = new WeakMap<MeshFacts, ReadonlyMap<NodeId, Path>>()

/** Indexes a mesh report by peer. The result is cached, because reports are immutable. */
function pathsOf(facts: MeshFacts): ReadonlyMap<NodeId, Path> {
  const known = paths.get(facts)
  if (known !== undefined) return known
  const byPeer = new Map(facts.peers.map((path) => [path.id, path]))
  paths.set(facts, byPeer)
  return byPeer
}
