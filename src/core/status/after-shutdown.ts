/** Downgrades quorum problems to `info` after a cluster shutdown, when the first machine to boot has no quorum. */
import { type HostProblem, hasTrait } from '../base/problem.ts'
import type { NodeState } from '../state.ts'

export const excusedByShutdown = ({ shutdown }: NodeState, problem: HostProblem): HostProblem =>
  shutdown === 'returning' && hasTrait(problem, 'no-quorum')
    ? {
        ...problem,
        severity: 'info',
        hint: 'this is normal after a shutdown, until most servers have started',
      }
    : problem
