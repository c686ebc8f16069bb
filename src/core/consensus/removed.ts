/**
 * Blocks a node that was removed from the cluster. The node stops its services and waits for an operator. Only a server
 * that was replaced while unreachable rejoins automatically, as an agent.
 */
import { redactedAuthor } from '../base/redact.ts'
import { log, type Step } from '../base/step.ts'
import { mayRejoin } from '../plan/changes/admission.ts'
import { type DepartedMember, departedOf } from '../plan/plan.ts'
import type { Blocked, NodeState } from '../state.ts'
import { departureOf, planOf } from './voters.ts'

/** Stops this node from taking part in the cluster if the plan lists it as removed, until a later plan readmits it. */
export function blockIfRemoved(step: Step): void {
  const { state } = step
  const { admission, root } = state
  if (state.blocked?.code === 'boot.recovery') return

  const plan = planOf(state)
  const departure = departureOf(state)
  if (departure === undefined && admission.isRejoining) {
    admission.isRejoining = false
    state.blocked = null
    log(step, 'info', 'node.returned')
  }

  if (departure === undefined || state.blocked?.code === 'node.revoked') return
  if (state.blocked?.code === 'node.removed' && departure.why !== 'revoked') return

  // A server that was removed for being unreachable normally rejoins automatically. It must not if its removal dates
  // from the last `muster recover` or earlier, or if it has another fatal problem, such as a cloned disk.
  const wasDropped = root !== null && departedOf(root.first.plan, state.id) !== undefined
  admission.isRejoining = state.blocked === null && !wasDropped && plan !== null && mayRejoin(plan, state.id)

  state.blocked = removalBlock(state, departure)
  log(step, 'warn', state.blocked.code, { name: departure.name, why: departure.why })
}

function removalBlock(state: NodeState, departure: DepartedMember): Blocked {
  const recordedAuthor = planOf(state)?.history.findLast(
    (entry) => entry.node === state.id && entry.by !== null,
  )?.by
  const author = recordedAuthor == null ? null : redactedAuthor(recordedAuthor)
  const authorText =
    author === null ? '' : ` by ${author.who}${author.why === null ? '' : ` (${author.why})`}`

  if (departure.why === 'revoked') {
    return {
      code: 'node.revoked',
      message: `this node was revoked${authorText}: it is no longer in the cluster`,
      hint: `if that was a mistake, ${rejoinHint(state)}, and approve the new node on a server`,
    }
  }

  const reasonText =
    departure.why === 'dead' ? ': it was unreachable for too long, and was replaced' : authorText
  const resetHint = `${rejoinHint(state)}: the machine joins again as a new node, and gets its old name back once the others have finished removing the old node`
  return {
    code: 'node.removed',
    message: `this node was removed from the cluster${reasonText}`,
    hint: state.admission.isRejoining
      ? `the node rejoins automatically, as an agent, once all servers run this release; or ${resetHint}`
      : resetHint,
  }
}

/** Returns the instructions for rejoining. After a token rotation, the machine needs the new token first. */
function rejoinHint(state: NodeState): string {
  const isRotated = (planOf(state)?.agentGeneration ?? 0) > 0
  return isRotated
    ? 'write the token that `muster token pin` prints on a server into this machine’s configuration, then run `muster reset` here'
    : 'run `muster reset` here'
}
