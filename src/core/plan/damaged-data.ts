/** A server's datastore crashes at every start, as after a power cut. */

import type { HostProblem } from '../base/problem.ts'

export const DATA_DAMAGED = 'datastore.damaged'

export const hasDamage = (problems: readonly HostProblem[]): boolean =>
  problems.some(({ code }) => code === DATA_DAMAGED)
