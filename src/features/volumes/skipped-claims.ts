/** Finds the annotated claims for which muster can do nothing, so that their owner does not rely on the annotation. */

import type { HostProblem } from '../../core/base/problem.ts'
import type { StandbyStatus } from '../../core/status/apps/standbys.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import { type LocalControlPlane, runsControlPlane } from '../../host/distribution/control-plane.ts'
import type { ApiRequester } from '../../host/distribution/kubernetes/objects.ts'
import { IDLE_POLL_INTERVAL_MS } from './backup-server/scheduler.ts'
import { parseBackupPolicy } from './core/policy.ts'
import type { LocalVolume } from './core/record.ts'
import { type SkippedClaim, skippedClaimProblems, unprotectedStatuses } from './core/skipped-claims.ts'
import { readClaims } from './kubernetes/claims.ts'
import { readInventory } from './kubernetes/inventory.ts'
import type { Volumes } from './volumes.ts'

export class SkippedClaims {
  readonly #volumes: Pick<Volumes, 'withServer' | 'lastSeen'>
  readonly #loop: ControllerLoop
  #claims: readonly SkippedClaim[] = []

  constructor(controlPlane: LocalControlPlane, volumes: Pick<Volumes, 'withServer' | 'lastSeen'>) {
    this.#volumes = volumes
    this.#loop = new ControllerLoop({
      isCoalesced: true,
      reconcile: async () => {
        if (runsControlPlane(controlPlane)) await this.refresh()
        else this.#claims = []
        return IDLE_POLL_INTERVAL_MS
      },
      onError: () => IDLE_POLL_INTERVAL_MS,
    })
  }

  async refresh(): Promise<void> {
    const known = this.#volumes.lastSeen?.volumes ?? []
    this.#claims = await this.#volumes.withServer(({ api }) => readSkippedClaims(api, known))
  }

  /** Adds the claims with the failover annotation to the state of the others. */
  withUnprotected(standbys: readonly StandbyStatus[]): StandbyStatus[] {
    const unlisted = this.#claims.filter(({ claim }) => !standbys.some((status) => status.claim === claim))
    return [...standbys, ...unprotectedStatuses(unlisted)]
  }

  problems(): HostProblem[] {
    return skippedClaimProblems(this.#claims)
  }

  stop(): void {
    void this.#loop.stop()
  }
}

/** @param known the volumes of the last pass. If they include all annotated claims, one request is enough. */
async function readSkippedClaims(api: ApiRequester, known: readonly LocalVolume[]): Promise<SkippedClaim[]> {
  const annotated = (await readClaims(api))
    .filter(({ claim, isDeleted }) => !isDeleted && !known.some((volume) => volume.claim === claim))
    .map((stored) => ({
      ...stored,
      policy: parseBackupPolicy(stored.metadata.annotations, stored.metadata.labels),
    }))
    .filter(({ policy }) => policy.hasFailover || policy.annotationError !== null)
  if (annotated.length === 0) return []

  const { volumes, skippedVolumes } = await readInventory(api)
  return annotated
    .filter(({ claim }) => !volumes.some((volume) => volume.claim === claim))
    .map(({ claim, policy }) => {
      const why = skippedVolumes.find(({ name }) => name === claim)?.why
      const reason =
        why === undefined ? 'it is not bound to a volume' : `muster cannot copy its volume, because ${why}`
      return { claim, policy, reason }
    })
}
