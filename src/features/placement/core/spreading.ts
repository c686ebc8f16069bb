/**
 * Kubernetes never moves a pod that runs, so after two faults all replicas of an app may be on one machine. The
 * leader then evicts one of them, and the scheduler places the new one. One pod of the cluster moves at a time.
 *
 *     crowded for a minute ─▶ evict ─▶ the new pod is ready ─▶ elsewhere: done
 *                                                           └▶ on the same machine: give up
 */
import { crowdingOf } from '../../../core/status/apps/crowding.ts'
import { type AppPod, keyOf, type WorkloadIndex } from '../../../core/status/apps/workloads.ts'
import { machinesInTurn } from '../../../core/status/cluster-events.ts'
import { isKubernetesOwn } from '../../../core/status/health.ts'
import type { StatusDocument } from '../../../core/status/status.ts'

/** The other machine must have been usable for this long: its cable may still be loose. */
const STEADY_MS = 60_000
/** A pod that does not start holds up the other apps for no longer than this. */
const MOVE_MS = 2 * 60_000

export interface SpreadState {
  /** By app: since when it could be spread. */
  readonly crowded: ReadonlyMap<string, number>
  /** By app: the evictions whose outcome is not known yet. */
  readonly moves: ReadonlyMap<string, { readonly pod: AppPod; readonly at: number }>
}

export const NOT_SPREADING: SpreadState = { crowded: new Map(), moves: new Map() }

export interface SpreadAction {
  /** To give up is to note that on the pod, where the next leader and `muster status` find it. */
  readonly kind: 'evict' | 'give-up'
  readonly pod: AppPod
}

/** Rollouts and restores move pods themselves. */
export const isCalm = (status: StatusDocument): boolean =>
  machinesInTurn(status).length === 0 &&
  status.restore === undefined &&
  [status.rollout, status.beside].every((rollout) => rollout?.state !== 'running')

export function spreadApps(
  before: SpreadState,
  index: WorkloadIndex,
  now: number,
): { readonly state: SpreadState; readonly actions: readonly SpreadAction[] } {
  const crowded = new Map<string, number>()
  const moves = new Map<string, { readonly pod: AppPod; readonly at: number }>()
  const actions: SpreadAction[] = []
  const due: { readonly key: string; readonly pod: AppPod; readonly since: number }[] = []
  for (const app of index.read.workloads) {
    const key = keyOf(app)
    const crowding = crowdingOf(app, index)
    const serving = index.podsOf(app).filter((pod) => index.isServing(pod))
    const [pod] = serving.sort((a, b) => b.createdAt - a.createdAt)
    if (crowding === null || pod === undefined) continue
    const move = before.moves.get(key)
    // A pod that still serves was not evicted, because its budget did not allow that.
    const hasLeft = move !== undefined && serving.every(({ uid }) => uid !== move.pod.uid)
    if (hasLeft && crowding.cause === 'short') moves.set(key, move)
    if (crowding.cause !== 'chance' && crowding.cause !== 'refused') continue
    if (hasLeft) actions.push({ kind: 'give-up', pod })
    const since = before.crowded.get(key) ?? now
    crowded.set(key, since)
    if (now - since >= STEADY_MS) due.push({ key, pod, since })
  }
  // All apps need DNS and the Ingress.
  const [next] = due.sort(
    (a, b) => a.since - b.since || Number(isKubernetesOwn(b.pod)) - Number(isKubernetesOwn(a.pod)),
  )
  if (next !== undefined && [...moves.values()].every(({ at }) => now - at >= MOVE_MS)) {
    crowded.delete(next.key)
    moves.set(next.key, { pod: next.pod, at: now })
    actions.push({ kind: 'evict', pod: next.pod })
  }
  return { state: { crowded, moves }, actions }
}

/** Whether the next look is worth taking soon. */
export const isSpreading = ({ crowded, moves }: SpreadState, now: number): boolean =>
  [...moves.values()].some(({ at }) => now - at < MOVE_MS) ||
  [...crowded.values()].some((since) => now - since >= STEADY_MS)
