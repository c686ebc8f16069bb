/** Recognises the datastore problems that affect decisions: a reached storage quota, and damaged data. */

import type { HostProblem } from '../base/problem.ts'

/** Whether a problem is etcd's NOSPACE alarm, including when another machine reported it. */
export const isSpaceAlarm = (problem: Pick<HostProblem, 'isSpaceAlarm'>): boolean =>
  problem.isSpaceAlarm === true

/** The problem of a datastore that crashes at every start, for example after a power cut. */
export const DATA_DAMAGED = 'datastore.damaged'

export const hasDamagedData = (problems: readonly HostProblem[]): boolean =>
  problems.some(({ code }) => code === DATA_DAMAGED)
