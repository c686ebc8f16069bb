/** Identifies the problem of a datastore that crashes at every start, for example after a power cut. */

import type { HostProblem } from '../base/problem.ts'

export const DATA_DAMAGED = 'datastore.damaged'

export const hasDamage = (problems: readonly HostProblem[]): boolean =>
  problems.some(({ code }) => code === DATA_DAMAGED)
