/** Reports the progress of a datastore restore, which lasts until the machines are ready with the restored datastore. */

import type { Millis } from '../base/ids.ts'
import { deadlineAfter, type Step } from '../base/step.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { planOf } from '../consensus/voters.ts'
import type { Member } from '../plan/genesis.ts'
import { memberOf, type Plan } from '../plan/plan.ts'
import { computeStage } from '../rollouts/node-stage.ts'
import type { NodeState } from '../state.ts'
import type { StatusDocument } from './status.ts'

/** How long the status keeps showing that a datastore restore is waiting for an unreachable or unready machine. */
const READY_TIMEOUT_MS = 180_000

/** Lists the machines that a restore waits for. */
export function buildRestoreStatus(
  state: NodeState,
  plan: Plan,
  now: Millis,
): Pick<StatusDocument, 'restore'> {
  const joiningServers = serversToJoin(state, plan, now)
  const waitsFor = plan.members
    .filter((member) => joiningServers.includes(member) || state.restoring.has(member.id))
    .map(({ name }) => name)
  return waitsFor.length === 0 ? {} : { restore: { waitsFor: waitsFor.sort() } }
}

/**
 * Tracks which machines are not ready yet after a datastore restore. The plan cannot show this, because it counts a
 * server as joined once its etcd member can vote, which happens before the server is ready.
 */
export function trackRestore(step: Step): void {
  const { state, now } = step
  const plan = planOf(state)
  // The two numbers are equal unless the datastore was rebuilt or restored after its creation.
  if (plan === null || plan.datastore.epoch === plan.datastore.made) return

  for (const [id, until] of state.restoring) {
    const member = memberOf(plan, id)
    if (member === undefined || now >= until || isReadyAfterRestore(state, plan, member, now)) {
      state.restoring.delete(id)
    }
  }

  const joiningServers = serversToJoin(state, plan, now)
  const isRebuilding = joiningServers.length > 0 && plan.datastore.remains !== null
  for (const { id } of isRebuilding ? plan.members : joiningServers) {
    if (isAlive(state, id, now)) state.restoring.set(id, deadlineAfter(step, READY_TIMEOUT_MS))
    else if (isRebuilding) state.restoring.delete(id)
  }
}

function isReadyAfterRestore(state: NodeState, plan: Plan, { id, name, role }: Member, now: Millis): boolean {
  const stage = id === state.id ? computeStage(state, now) : state.heartbeats.view.nodes.get(id)?.stage
  if (stage !== 'ready' || role !== 'server') return stage === 'ready'

  // Require the server to be a healthy etcd member in this machine's view, so that the result agrees with the status.
  // That view lags by a few seconds. Agents have no list of etcd members, and skip the check.
  const { members } = state.distribution
  const isListed = members.length === 0 || members.some((member) => member.name === name && member.healthy)
  return isListed && plan.datastore.members.includes(id)
}

/** Lists the servers that have yet to join a restored datastore. Unreachable ones count only while it is rebuilt. */
function serversToJoin(state: NodeState, { datastore, history, members }: Plan, now: Millis): Member[] {
  const beginIndex = history.findLastIndex(({ cause }) => cause === 'restore')
  if (beginIndex < 0 && datastore.backup === undefined) return []

  const laterEntries = history.slice(beginIndex + 1)
  if (laterEntries.some(({ cause }) => cause === 'recovered')) return []

  // Find the servers that have joined or been promoted since the datastore restore began, to leave them out below.
  const joinedServers = new Set(
    laterEntries.filter(({ cause }) => JOIN_ENTRIES.has(cause)).map(({ node }) => node),
  )
  return members
    .filter(({ id, role }) => role === 'server' && !datastore.members.includes(id) && !joinedServers.has(id))
    .filter(({ id }) => datastore.remains !== null || isAlive(state, id, now))
}

const JOIN_ENTRIES: ReadonlySet<string> = new Set(['restored', 'joined', 'promote', 'promoted'])
