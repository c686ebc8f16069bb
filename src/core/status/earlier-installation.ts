/**
 * Recognises the leftovers of an earlier installation: a cluster whose servers were wiped, and state that belongs to
 * another token. Both look like an outage, but the hints for an outage cannot fix them.
 */

import type { Millis } from '../base/ids.ts'
import { joinNames } from '../base/join-names.ts'
import { type HostProblem, hasTrait, isError } from '../base/problem.ts'
import { LEADERLESS_GRACE_MS } from '../base/timing.ts'
import { otherTokenProblem, startOverHint } from '../bootstrap/starting-over.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { committedOf, planOf } from '../consensus/voters.ts'
import { presentRecords } from '../gossip/gossip.ts'
import { newcomers } from '../membership/membership-problems.ts'
import { nameOf } from '../plan/plan.ts'
import { majorityOf } from '../plan/quorum.ts'
import type { NodeState } from '../state.ts'

export function earlierInstallationProblems(state: NodeState, now: Millis): HostProblem[] {
  const problem = otherTokenProblem(state) ?? wipedServersProblem(state, now)
  return problem === null ? [] : [problem]
}

/** A wiped server looks like one that is off, so muster only reports its suspicion (rule 1 of docs/protocol.md). */
function wipedServersProblem(state: NodeState, now: Millis): HostProblem | null {
  const plan = planOf(state)
  const { leader, leaderlessSince } = state.replication
  if (plan === null || leader !== null || state.blocked !== null) return null
  if (leaderlessSince === null || now - leaderlessSince < LEADERLESS_GRACE_MS) return null

  // Recent gossip also reveals a server that only other machines can reach.
  const presentIds = new Set(presentRecords(state, now).map(({ id }) => id))
  if (plan.voters.some((id) => isAlive(state, id, now) || presentIds.has(id))) return null

  const serverNames = plan.voters.map((id) => nameOf(plan, id)).sort()
  const newcomerNames = newcomers(state, plan, now)
    .map(({ name }) => name)
    .sort()

  // A wiped machine may get a new host name. The first ones are admitted, but a majority comes too late for that.
  // Any number of machines may wait for a new cluster's first leader, however, which commits the plan with index 1.
  const hasHadLeader = (committedOf(state)?.index ?? 0) > 0
  const isSuspicious =
    newcomerNames.some((name) => serverNames.includes(name)) ||
    (hasHadLeader && newcomerNames.length >= majorityOf(serverNames.length))
  if (!isSuspicious) return null

  return {
    code: 'cluster.servers-wiped',
    message: `the servers may have been wiped: none answers (${joinNames(serverNames)}), and new installations (${joinNames(newcomerNames)}) wait to join their cluster`,
    hint: `if a server still has its data, power it on or reconnect it. Otherwise ${startOverHint(state, now)}`,
  }
}

/** Replaces the hints that would mislead. The problems themselves stay, because alerts rely on their codes. */
export function withoutMisleadingHints(problems: HostProblem[]): HostProblem[] {
  const rootCause = problems.find((problem) => hasTrait(problem, 'root-cause') && isError(problem))
  if (rootCause === undefined) return problems

  const hint = `first follow the hint of the problem ${rootCause.code}`
  return problems.map((problem) => (hasTrait(problem, 'no-quorum') ? { ...problem, hint } : problem))
}
