/**
 * A server whose datastore crashes at every start, as after a power cut, reports itself as the only member,
 * without a vote: no running datastore looks like that, and older releases read it as "not healthy".
 */

import type { HostProblem } from '../base/problem.ts'
import type { DatastoreView } from '../protocol.ts'

export const DATA_DAMAGED = 'datastore.damaged'

export const hasDamage = (problems: readonly HostProblem[]): boolean =>
  problems.some(({ code }) => code === DATA_DAMAGED)

export const damagedView = (name: string): DatastoreView => ({
  version: null,
  healthy: false,
  members: [{ name, voter: false, healthy: false }],
})

export const isDataDamaged = (told: DatastoreView | null | undefined): boolean =>
  told?.healthy === false && told.members.length === 1 && told.members[0]?.voter === false
