/** Reports the progress of a datastore restore, which lasts until the servers have joined the restored datastore. */

import type { Millis } from '../base/ids.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import type { Plan } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'
import type { StatusDocument } from './status.ts'

/** Lists the servers that a restore waits for. Once the datastore is rebuilt, unreachable servers are ignored. */
export function restoreOf(state: NodeState, plan: Plan, now: Millis): Pick<StatusDocument, 'restore'> {
  const { datastore, history, members } = plan
  const begunAt = history.findLastIndex(({ cause }) => cause === 'restore')
  if (begunAt < 0 && datastore.backup === undefined) return {}
  const since = history.slice(begunAt + 1)
  if (since.some(({ cause }) => cause === 'recovered')) return {}
  // Ignore servers that joined or were promoted after the restore began, because the restore no longer waits for them.
  const settled = new Set(since.filter(({ cause }) => SETTLES.has(cause)).map(({ node }) => node))
  const waitsFor = members
    .filter(({ id, role }) => role === 'server' && !datastore.members.includes(id) && !settled.has(id))
    .filter(({ id }) => datastore.remains !== null || isAlive(state, id, now))
    .map(({ name }) => name)
  return waitsFor.length === 0 ? {} : { restore: { waitsFor: waitsFor.sort() } }
}

const SETTLES: ReadonlySet<string> = new Set(['restored', 'joined', 'promote', 'promoted'])
