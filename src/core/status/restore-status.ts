/** Reports the progress of a datastore restore, which lasts until the machines are ready with the restored datastore. */

import type { Millis } from '../base/ids.ts'
import { after, type Step } from '../base/step.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { planOf } from '../consensus/voters.ts'
import type { Member } from '../plan/genesis.ts'
import { memberOf, type Plan } from '../plan/plan.ts'
import { stageOf } from '../rollouts/node-stage.ts'
import type { NodeState } from '../state.ts'
import type { StatusDocument } from './status.ts'

/** How long a restore waits for a machine that has become unreachable, or that has joined but is not ready. */
const READY_WAIT_MS = 180_000

/** Lists the machines that a restore waits for. */
export function restoreOf(state: NodeState, plan: Plan, now: Millis): Pick<StatusDocument, 'restore'> {
  const toJoin = serversToJoin(state, plan, now)
  const waitsFor = plan.members
    .filter((member) => toJoin.includes(member) || state.restoring.has(member.id))
    .map(({ name }) => name)
  return waitsFor.length === 0 ? {} : { restore: { waitsFor: waitsFor.sort() } }
}

/** Tracks each machine until it is ready. The plan records a join earlier, as soon as the etcd member votes. */
export function trackRestore(step: Step): void {
  const { state, now } = step
  const plan = planOf(state)
  if (plan === null || plan.datastore.epoch === plan.datastore.made) return
  for (const [id, until] of state.restoring) {
    const member = memberOf(plan, id)
    if (member === undefined || now >= until || isReady(state, plan, member, now)) state.restoring.delete(id)
  }
  const toJoin = serversToJoin(state, plan, now)
  const isRebuilding = toJoin.length > 0 && plan.datastore.remains !== null
  for (const { id } of isRebuilding ? plan.members : toJoin)
    if (isAlive(state, id, now)) state.restoring.set(id, after(step, READY_WAIT_MS))
    else if (isRebuilding) state.restoring.delete(id)
}

function isReady(state: NodeState, plan: Plan, { id, name, role }: Member, now: Millis): boolean {
  const stage = id === state.id ? stageOf(state, now) : state.heartbeats.view.nodes.get(id)?.stage
  if (stage !== 'ready' || role !== 'server') return stage === 'ready'
  // The status shows the local list of etcd members, which lags by a few seconds. The list is empty on agents.
  const { members } = state.distribution
  const isListed = members.length === 0 || members.some((member) => member.name === name && member.healthy)
  return isListed && plan.datastore.members.includes(id)
}

/** Lists the servers that must still join. Once the datastore is rebuilt, unreachable servers are ignored. */
function serversToJoin(state: NodeState, { datastore, history, members }: Plan, now: Millis): Member[] {
  const begunAt = history.findLastIndex(({ cause }) => cause === 'restore')
  if (begunAt < 0 && datastore.backup === undefined) return []
  const since = history.slice(begunAt + 1)
  if (since.some(({ cause }) => cause === 'recovered')) return []
  // Ignore servers that joined or were promoted after the restore began, because the restore no longer waits for them.
  const settled = new Set(since.filter(({ cause }) => SETTLES.has(cause)).map(({ node }) => node))
  return members
    .filter(({ id, role }) => role === 'server' && !datastore.members.includes(id) && !settled.has(id))
    .filter(({ id }) => datastore.remains !== null || isAlive(state, id, now))
}

const SETTLES: ReadonlySet<string> = new Set(['restored', 'joined', 'promote', 'promoted'])
