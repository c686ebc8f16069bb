/**
 * Backs up a volume after its last write and before its claim disappears. The servers hold each claim, which means that
 * they add a finalizer. Any server removes that finalizer once the deleted claim's pods have ended and the volume is
 * backed up.
 */

import { randomUUID } from 'node:crypto'
import * as z from 'zod'
import { backOffMs } from '../../core/base/back-off.ts'
import { joinNames } from '../../core/base/join-names.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import { isKubernetes } from '../../core/base/settings.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { runsControlPlane, withLocalApi } from '../../host/distribution/control-plane.ts'
import { listObjects } from '../../host/distribution/kubernetes/objects.ts'
import { metadataSchema, section, text } from '../../host/distribution/kubernetes/schemas.ts'
import { peerCall } from '../../host/net/rpc/call.ts'
import { itemsFromAnyServer } from '../../host/net/rpc/collect.ts'
import { findFinalBackupFailure, HeldClaims } from './backup-server/held-claims.ts'
import { BUSY_POLL_INTERVAL_MS, IDLE_POLL_INTERVAL_MS } from './backup-server/scheduler.ts'
import { type ClaimState, claimStateSchema, claimsDeletedWith, type DeletedObject } from './core/claims.ts'
import { BACKUP_ANNOTATION, parseBackupPolicy } from './core/policy.ts'
import { toErrorReason } from './errors.ts'
import { ChangeWatch, WATCH_TIMEOUT_MS } from './kubernetes/change-watch.ts'
import { CLAIMS_PATH, findParents, readAncestors, readClaims, setHeld } from './kubernetes/claims.ts'
import { readInventory } from './kubernetes/inventory.ts'
import { podsUsing, scheduledPodNames } from './kubernetes/pods.ts'
import type { Volumes } from './volumes.ts'

export const CLAIMS_CALL = peerCall({
  about: 'claims',
  request: z.object({}),
  item: claimStateSchema,
  itemsMax: 150_000,
  timeoutMs: 30_000,
  isRoutine: true,
})

/** The command has just listed the claims, and a server accepts one call per second from each member. */
const CALL_RETRY_DELAY_MS = 1_500

const objectSchema = z.object({
  metadata: metadataSchema,
  spec: section({ persistentVolumeReclaimPolicy: text }),
})

export class FinalBackups {
  readonly #context: FeatureContext
  readonly #volumes: Volumes
  readonly #loop: ControllerLoop
  readonly #watch = new ChangeWatch(CLAIMS_PATH)
  readonly #heldClaims = new HeldClaims()

  constructor(context: FeatureContext, volumes: Volumes) {
    this.#context = context
    this.#volumes = volumes
    this.#loop = new ControllerLoop({
      reconcile: async () => {
        if (!runsControlPlane(context) || context.status().restore !== undefined) {
          this.#heldClaims.problems = []
          // A starting server checks often, because a new claim is unprotected until a server has seen it.
          const isServer =
            isKubernetes(context.distribution()?.kind ?? 'none') && context.status().self.role === 'server'
          return isServer ? BUSY_POLL_INTERVAL_MS : IDLE_POLL_INTERVAL_MS
        }

        // Without a watch, the loop polls.
        await withLocalApi(context, (api) => this.#watch.start(api, context.clock, this.#loop)).catch(
          () => undefined,
        )
        const delayMs = await volumes.withServer((server) =>
          this.#heldClaims.reconcile(server, this.#loop.stopped),
        )
        return delayMs ?? (this.#watch.isActive ? WATCH_TIMEOUT_MS : IDLE_POLL_INTERVAL_MS)
      },
      onError: (error, failures) => {
        context.log('debug', 'volume.not-looked', { message: toErrorReason(error).message })
        return backOffMs(failures, BUSY_POLL_INTERVAL_MS, IDLE_POLL_INTERVAL_MS)
      },
      isCoalesced: true,
    })
  }

  get problems(): readonly HostProblem[] {
    return this.#heldClaims.problems
  }

  stop(): void {
    void this.#loop.stop()
  }

  /** Lists the claims that need a backup before they are deleted, including those that muster cannot back up. */
  claims(): Promise<ClaimState[]> {
    return this.#volumes.withServer(async ({ api }) => {
      const claims = await readClaims(api)
      if (claims.length === 0) return []

      const { volumes } = await readInventory(api)
      const ancestors = await readAncestors(api)
      const volumesErasedOnRelease = (
        await listObjects(api, '/api/v1/persistentvolumes', objectSchema)
      ).flatMap(({ metadata, spec }) =>
        ['Delete', 'Recycle'].includes(spec.persistentVolumeReclaimPolicy) ? metadata.name : [],
      )

      const states: ClaimState[] = []
      for (const storedClaim of claims) {
        const { claim, metadata, volumeName, isDeleted } = storedClaim
        const isBackupDisabled = parseBackupPolicy(metadata.annotations).method === null
        if (isBackupDisabled && isDeleted) continue

        const volume = volumes.find((candidate) => candidate.claim === claim)
        if (volume === undefined && !volumesErasedOnRelease.includes(volumeName)) continue

        const pods = isDeleted ? await podsUsing(api, claim) : []
        states.push({
          claim,
          parents: findParents(storedClaim, ancestors),
          isDeleted,
          isBackupDisabled,
          isInUse: pods.some(({ machine, isLeaving }) => machine !== null && !isLeaving),
          pod: scheduledPodNames(pods)[0],
          error: findFinalBackupFailure(volume, metadata.uid),
        })
      }
      return states
    })
  }

  /** Adds the finalizer to these claims, or removes it and keeps the servers from adding it for some minutes. */
  hold(claims: readonly string[], isHeld: boolean): Promise<void> {
    return this.#volumes.withServer(async ({ api }) => {
      const waiver = isHeld ? null : randomUUID()
      for (const storedClaim of await readClaims(api)) {
        if (claims.includes(storedClaim.claim)) await setHeld(api, storedClaim, isHeld, waiver)
      }
    })
  }

  /**
   * Makes sure that the claims that these deletions destroy are held, even if an earlier command has waived that. An agent
   * can only confirm that there are none, and throws otherwise. It also throws if the backups of such a claim are disabled.
   */
  async holdClaimsOf(deleted: readonly DeletedObject[]): Promise<void> {
    const allClaims = await this.claims().catch(async (error: unknown) => {
      await this.#context.clock.sleep(CALL_RETRY_DELAY_MS)
      const listed = await itemsFromAnyServer(this.#context, CLAIMS_CALL, {})
      if (listed === null) throw error
      return listed
    })
    const claims = claimsDeletedWith(deleted, allClaims)
    const disabled = claimsDeletedWith(
      deleted,
      allClaims.filter(({ isBackupDisabled }) => isBackupDisabled),
    )
    if (disabled.length > 0) {
      throw new Error(
        `the annotation ${BACKUP_ANNOTATION}: none disables the backups of ${joinNames(disabled)}`,
      )
    }
    if (claims.length > 0) await this.hold(claims, true)
  }
}
