/** Reports the annotations of claims that have no local volume, for which no other part of the feature runs. */

import type { HostProblem } from '../../../core/base/problem.ts'
import type { StandbyStatus } from '../../../core/status/apps/standbys.ts'
import type { BackupPolicy } from './policy.ts'
import { annotationProblem } from './problems.ts'

/** The most claims that are reported as problems. */
const CLAIMS_MAX = 32

/** A claim that is unbound, or whose volume muster cannot copy. */
export interface SkippedClaim {
  readonly claim: string
  readonly reason: string
  readonly policy: BackupPolicy
}

export const unprotectedStatuses = (claims: readonly SkippedClaim[]): StandbyStatus[] =>
  claims
    .filter(({ policy }) => policy.hasFailover)
    .map(({ claim, reason }) => ({ claim, standby: null, copyAgeMs: null, risk: reason }))

export const skippedClaimProblems = (claims: readonly SkippedClaim[]): HostProblem[] =>
  claims.slice(0, CLAIMS_MAX).flatMap(({ claim, policy, reason }): HostProblem[] => {
    const noFailover: HostProblem = {
      code: `volume.no-failover.${claim}`,
      message: `${claim} would not fail over: ${reason}`,
      hint: 'bind the claim to a volume of the storage class local-path, or to a `local` PersistentVolume. If its storage replicates the data itself, remove the annotation muster.dev/failover',
    }
    return [
      ...(policy.hasFailover ? [noFailover] : []),
      ...(policy.annotationError === null ? [] : [annotationProblem(claim, policy.annotationError)]),
    ]
  })
