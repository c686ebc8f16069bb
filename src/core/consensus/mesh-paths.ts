/** Looks up how this node reaches each peer through the WireGuard mesh. */
import type { Millis, NodeId } from '../base/ids.ts'
import type { Plan } from '../plan/plan.ts'
import type { ObservedMeshState, ObservedRelayState, PathKind } from '../plan/specs.ts'
import type { NodeState } from '../state.ts'
import { isAlive } from './heartbeats.ts'
import { planOf } from './voters.ts'

export const meshUnreachablePeers = (state: NodeState, now: Millis): Plan['voters'] =>
  (planOf(state)?.members ?? []).filter(({ id }) => isMeshUnreachable(state, id, now)).map(({ id }) => id)

export const isAnyPeerMeshUnreachable = (state: NodeState, now: Millis): boolean =>
  planOf(state)?.members.some((member) => isMeshUnreachable(state, member.id, now)) ?? false

/** Whether a peer is alive, but this node has no path to it through the mesh. */
export const isMeshUnreachable = (state: NodeState, id: NodeId, now: Millis): boolean =>
  id !== state.id && pathTo(state.mesh, id) === 'none' && isAlive(state, id, now)

export const pathTo = (observedMesh: ObservedMeshState, id: NodeId): PathKind =>
  indexMeshPaths(observedMesh).get(id)?.path ?? 'none'

/** Returns the round-trip time to a mesh peer in milliseconds, or null if it has not been measured. */
export const rttTo = (observedMesh: ObservedMeshState, id: NodeId): number | null =>
  indexMeshPaths(observedMesh).get(id)?.rttMs ?? null

export const relayTo = (observedMesh: ObservedMeshState, id: NodeId): ObservedRelayState | null =>
  indexMeshPaths(observedMesh).get(id)?.relay ?? null

type Path = ObservedMeshState['peers'][number]

const pathCache = new WeakMap<ObservedMeshState, ReadonlyMap<NodeId, Path>>()

/** Indexes a mesh report by peer. The result is cached, because reports are immutable. */
function indexMeshPaths(observedMesh: ObservedMeshState): ReadonlyMap<NodeId, Path> {
  const cached = pathCache.get(observedMesh)
  if (cached !== undefined) return cached

  const byPeer = new Map(observedMesh.peers.map((path) => [path.id, path]))
  pathCache.set(observedMesh, byPeer)
  return byPeer
}
