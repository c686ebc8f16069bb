/** Downgrades quorum problems to `info` after a cluster shutdown, when the first machine to boot has no quorum. */
import type { HostProblem, ProblemCode } from '../base/problem.ts'
import type { NodeState } from '../state.ts'

export const QUORUM_PROBLEMS: ReadonlySet<ProblemCode> = new Set<ProblemCode>([
  'leader.none',
  'datastore-lost',
  'datastore.no-quorum',
  'distribution.no-server',
])

export const excusedByShutdown = ({ shutdown }: NodeState, problem: HostProblem): HostProblem =>
  shutdown === 'returning' && QUORUM_PROBLEMS.has(problem.code)
    ? {
        ...problem,
        severity: 'info',
        hint: 'this is normal after a shutdown, until most servers have started',
      }
    : problem
