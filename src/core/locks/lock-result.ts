/**
 * An act ends with its holder's signed result, repeated until the plan shows it; the leader proposes it. It
 * is signed in held-lock.ts (datastore and settings), os-rollout-step.ts (reboots), errand.ts (commands) and
 * decline.ts. An agent's turn may be declined, too, and otherwise ends when the leader sees the result
 * (turns.ts).
 *
 * Time alone ends nothing that may have taken a server down (rule 6): the leader gives up only an
 * initialisation or a join (lock-deadline.ts); other acts wait for a person.
 */

import type { NodeId } from '../base/ids.ts'
import { log, type Step } from '../base/step.ts'
import { factsOf } from '../consensus/heartbeats.ts'
import { propose } from '../consensus/replication.ts'
import { isValidResult, type LockResult } from '../plan/causes.ts'
import type { RebootResult } from '../plan/os.ts'
import type { Plan } from '../plan/plan.ts'
import type { NodeFacts } from '../protocol.ts'
import type { NodeState } from '../state.ts'

export function lockResultTold({ acts: { result } }: NodeState): Pick<
  NodeFacts,
  'outcome' | 'decline' | 'ran'
> & {
  readonly landing: RebootResult | null
} {
  return {
    outcome: result?.kind === 'outcome' ? result.outcome : null,
    decline: result?.kind === 'declined' ? result.decline : null,
    landing: result?.kind === 'landed' ? result.landing : null,
    ran: result?.kind === 'ran' ? result.ran : null,
  }
}

/** @returns whether an act, or an agent's turn, is about to end */
export function takeLockResult(step: Step, plan: Plan): boolean {
  const { state, crypto } = step
  const holders = [...(plan.act === null ? [] : [plan.act]), ...(plan.os?.under ?? [])]
  // A result that no voter would accept must not keep the act from being given up.
  const result = holders
    .flatMap(({ node }) => lockResultsOf(state, node))
    .find((result) => isValidResult(crypto, plan, result))
  if (result === undefined) return false
  if (result.kind === 'landed') {
    const { node, fault } = result.landing
    log(step, 'info', 'os.landed', { node, fault })
  }
  propose(step, result)
  return true
}

function lockResultsOf(state: NodeState, node: NodeId): LockResult[] {
  const { result } = state.acts
  if (node === state.id) return result === null ? [] : [result]
  const { outcome = null, decline = null, ran = null, os = null } = factsOf(state, node) ?? {}
  const landing = os?.landing ?? null
  return [
    ...(decline === null ? [] : [{ kind: 'declined', decline } as const]),
    ...(outcome === null ? [] : [{ kind: 'outcome', outcome } as const]),
    ...(landing === null ? [] : [{ kind: 'landed', landing } as const]),
    ...(ran === null ? [] : [{ kind: 'ran', ran } as const]),
  ]
}
