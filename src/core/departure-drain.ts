/**
 * Decides which machines are drained before a command takes them out of service, and for how long they stay drained
 * (rule 31 of docs/protocol.md). The drain precedes the command, so it changes no plan and needs no format level.
 */

import { statement } from './base/codec.ts'
import type { NodeId } from './base/ids.ts'
import type { Step } from './base/step.ts'
import { DISCOVERY_GRACE_MS } from './base/timing.ts'
import { removalErrorNow } from './command-routing.ts'
import { commandTargets, resolveHostNames } from './command-targets.ts'
import { isAlive } from './consensus/heartbeats.ts'
import { committedOf, planOf } from './consensus/voters.ts'
import { type Basis, basisError } from './plan/basis.ts'
import type { CommandChange } from './plan/change-schema.ts'
import { firstIndexForCommand } from './plan/changes/commands.ts'
import { pendingName } from './plan/changes/membership.ts'
import { isRefusal } from './plan/changes/refusal.ts'
import { applyChangeOrRefuse } from './plan/changes.ts'
import {
  type Command,
  type CommandAnswer,
  commandStatement,
  drainsFirst,
  refusedAnswer,
  type SignedCommand,
} from './plan/commands.ts'
import type { Member } from './plan/genesis.ts'
import { isLeaving, memberOf, type Plan } from './plan/plan.ts'

export interface DepartureCommand {
  readonly command: Command
  /** The member on which the command was issued. */
  readonly origin: NodeId
  readonly operator: SignedCommand | null
  readonly basis?: Basis | undefined
}

export interface DeparturePreview {
  /** The reachable members whose Nodes the command deletes. It is empty if the command can never be accepted. */
  readonly machines: readonly Member[]
  /** Set if the command must wait, for example for the disruption lock. No drain may start meanwhile. */
  readonly busyAnswer: CommandAnswer | null
  /** Why the command can never be accepted, if that is known. */
  readonly refusal?: CommandAnswer
}

/** How long a machine stays drained after the last request. */
export const DRAIN_TTL_MS = 20_000
/** How long a machine stays drained while it waits for its new name, which an undeletable Node may withhold forever. */
const RENAME_TIMEOUT_MS = 5 * 60_000

const NO_DRAIN: DeparturePreview = { machines: [], busyAnswer: null }

/** Runs the leader's checks on this node's copy of the plan, so that a command that will be refused drains nothing. */
export function previewDeparture(step: Step, request: DepartureCommand): DeparturePreview {
  const { state, crypto, now } = step
  const committed = committedOf(state)
  if (committed === null || state.blocked !== null || !drainsFirst(request.command)) return NO_DRAIN

  const { plan } = committed
  const { origin, operator } = request
  const command = operator === null ? resolveHostNames(state, plan, request.command) : request.command
  const resolved = basisError(plan, request.basis) ?? commandTargets(state, plan, command)
  if ('ok' in resolved) return { ...NO_DRAIN, refusal: resolved }

  const [target] = resolved.targets
  // If the removal is under way, only the leader can tell whether this command is a repeated one.
  if (target === undefined || isLeaving(plan, target)) return NO_DRAIN

  const index = operator?.index ?? committed.index
  const id = crypto.hash(
    operator === null ? statement('preview') : commandStatement(plan.era, command, index),
  )
  const ordered = { id, command, origin, index, who: '', why: null, operator }
  const planChange: CommandChange = {
    kind: 'command',
    ordered,
    ...resolved,
    sealed: null,
    rotated: [],
    before: null,
  }

  const nextIndex = Math.max(committed.index + 1, firstIndexForCommand(plan))
  const nextPlan = applyChangeOrRefuse(crypto, plan, {
    what: planChange,
    by: state.id,
    term: committed.term,
    index: nextIndex,
    at: 0,
  })
  if (nextPlan === null) return NO_DRAIN
  if (isRefusal(nextPlan) && !nextPlan.later) {
    return { ...NO_DRAIN, refusal: refusedAnswer(nextPlan.refused, nextPlan.hint) }
  }

  const reachableMembers = (isAffected: (id: NodeId) => boolean): Member[] =>
    plan.members.filter((member) => isAffected(member.id) && isAlive(state, member.id, now))

  const previewOfRefusal = (answer: CommandAnswer): DeparturePreview =>
    answer.later
      ? { machines: reachableMembers((member) => member === target), busyAnswer: answer }
      : { ...NO_DRAIN, refusal: answer }

  const obstacle = removalErrorNow(step, plan, command, target)
  if (obstacle !== null) return previewOfRefusal(obstacle)
  if (isRefusal(nextPlan)) {
    return previewOfRefusal(refusedAnswer(nextPlan.refused, nextPlan.hint, nextPlan.later))
  }

  // An agent that takes over the departing machine's name loses its own Node too.
  const isRenamed = (member: NodeId): boolean =>
    pendingName(nextPlan, member) !== null && pendingName(plan, member) === null

  return { machines: reachableMembers((member) => member === target || isRenamed(member)), busyAnswer: null }
}

/**
 * Whether `muster reset` may drain this machine. A copy of a disk shares the original's Node, so the daemon must have
 * run long enough to find the original. Without a leader, the cluster is in no state to move pods.
 */
export function mayDrainForReset({ state, now }: Step): boolean {
  const plan = planOf(state)
  if (plan === null || plan.members.length === 1 || memberOf(plan, state.id) === undefined) return false
  return (
    state.blocked === null && state.replication.leader !== null && now - state.startedAt >= DISCOVERY_GRACE_MS
  )
}

/**
 * Whether a drained machine stays out of service. It returns to service once the departure is complete, or if nobody
 * asks for the drain any more and no departure has begun.
 * @param drained the member as it was when its drain began
 * @param idleMs the time since the last request
 */
export function staysDrained(plan: Plan, drained: Member, idleMs: number): boolean {
  const { id, name, role } = drained
  const member = memberOf(plan, id)
  if (member?.name !== name || member.role !== role) return false
  return isLeaving(plan, id) || idleMs < (pendingName(plan, id) === null ? DRAIN_TTL_MS : RENAME_TIMEOUT_MS)
}
