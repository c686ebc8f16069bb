/**
 * Sends a machine's most serious problem to its peers, so that every machine's status shows it.
 *
 * The message for that has the released name `trouble`.
 */

import { setBounded } from '../base/bounded-map.ts'
import type { Millis, NodeId } from '../base/ids.ts'
import { type HostProblem, isError } from '../base/problem.ts'
import { deadlineAfter, type Step, sendAll } from '../base/step.ts'
import { SHARED_PROBLEM_RESEND_INTERVAL_MS, SHARED_PROBLEM_TTL_MS } from '../base/timing.ts'
import { isLeader, planOf } from '../consensus/voters.ts'
import { recordOf } from '../gossip/gossip.ts'
import { isTooOld, updateHint } from '../gossip/release-compatibility.ts'
import { missingRebootProblems } from '../guarded-commands/awaited-reboot.ts'
import { memberOf } from '../plan/plan.ts'
import type { MessageOf } from '../protocol.ts'
import { entryPointProblems } from '../serving/problems.ts'
import type { NodeState, SharedProblem, SharedProblemsState } from '../state.ts'
import { excusedByShutdown } from './after-shutdown.ts'

export const initialSharedProblems = (now: Millis): SharedProblemsState => ({
  byPeer: new Map(),
  lastSent: '',
  resendAt: now,
})

/** The maximum number of peers whose problems are stored and shown in the status. */
const PEERS_WITH_PROBLEMS_MAX = 64
/** The length at which a problem's message and hint are truncated when they are sent to peers. */
export const SHARED_TEXT_LENGTH_MAX = 400

function problemToShare(state: NodeState, now: Millis): SharedProblem | null {
  const { blocked, mesh, distribution } = state
  const plan = planOf(state)
  // A node that was removed from the cluster does not send its problems to the members, which would ignore them.
  if (blocked?.code === 'node.removed' || blocked?.code === 'node.revoked') return null

  const mostSerious =
    blocked ??
    [...distribution.problems, ...mesh.problems, ...entryPointProblems(state)].find((candidate) =>
      isError(excusedByShutdown(state, candidate)),
    ) ??
    (plan === null ? undefined : missingRebootProblems(state, plan, now)[0]) ??
    state.fallbackBoot
  if (mostSerious === null) return null

  const { code, message, hint } = mostSerious
  return {
    code: code.slice(0, 64),
    message: message.slice(0, SHARED_TEXT_LENGTH_MAX),
    hint: hint.slice(0, SHARED_TEXT_LENGTH_MAX),
    ...('isSpaceAlarm' in mostSerious && mostSerious.isSpaceAlarm === true && { isSpaceAlarm: true }),
  }
}

export function tickSharedProblems(step: Step): void {
  const { state, now } = step
  const { sharedProblems } = state
  const problem = problemToShare(state, now)
  const serialized = problem === null ? '' : JSON.stringify(problem)

  if (isLeader(state)) notifyOutdatedPeers(step)
  const isDue = serialized !== '' && now >= sharedProblems.resendAt
  if (serialized === sharedProblems.lastSent && !isDue) return

  sharedProblems.lastSent = serialized
  sharedProblems.resendAt = deadlineAfter(step, SHARED_PROBLEM_RESEND_INTERVAL_MS)

  const inRecovery = state.fallbackBoot?.code === 'boot.recovery'
  sendAll(step, state.links.keys(), { kind: 'trouble', problem, ...(inRecovery && { inRecovery }) })
}

/** Tells peers that their muster release is too old, which they cannot detect themselves. */
function notifyOutdatedPeers(step: Step): void {
  const { state } = step
  const outdatedPeers = [...state.links.keys()].filter((id) => {
    const record = recordOf(state, id)
    return record !== undefined && isTooOld(state, record)
  })
  const problem = {
    code: 'release.too-old',
    message: 'muster on the machine that shows this message is too old to take part in the cluster',
    hint: updateHint('the machine that shows this message'),
  }
  sendAll(step, outdatedPeers, { kind: 'trouble', problem })
}

export function handleSharedProblem(
  { state, now }: Step,
  sender: NodeId,
  { problem, inRecovery }: MessageOf<'trouble'>,
): void {
  const { byPeer: peerProblems } = state.sharedProblems
  peerProblems.delete(sender)

  const plan = planOf(state)
  if (problem === null || (plan !== null && memberOf(plan, sender) === undefined)) return
  setBounded(
    peerProblems,
    sender,
    { problem, inRecovery: inRecovery === true, at: now },
    PEERS_WITH_PROBLEMS_MAX,
  )
}

export function problemsOfOthers(state: NodeState, now: Millis): HostProblem[] {
  const plan = planOf(state)
  return [...state.sharedProblems.byPeer].flatMap(
    ([id, { problem, inRecovery, at: receivedAt }]): HostProblem | [] => {
      const member = plan === null ? undefined : memberOf(plan, id)
      if (now - receivedAt >= SHARED_PROBLEM_TTL_MS || (plan !== null && member === undefined)) return []

      const name = member?.name ?? recordOf(state, id)?.claim.name ?? id
      const texts = {
        message: `${name} says: ${problem.message}`,
        hint: `on ${name}: ${problem.hint}`,
        ...(problem.isSpaceAlarm && { isSpaceAlarm: true }),
      }
      return { ...texts, code: inRecovery ? `node.recovery.${name}` : `node.stopped.${name}` }
    },
  )
}
