/**
 * Backs up a volume after its last write and before its claim disappears. A command that deletes a claim first holds
 * it, which means that it adds a finalizer. Any server removes that finalizer once the claim's pods have ended and the
 * volume is backed up.
 */

import * as z from 'zod'
import { joinNames } from '../../core/base/join-names.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { runsControlPlane } from '../../host/distribution/control-plane.ts'
import { listObjects } from '../../host/distribution/kubernetes/objects.ts'
import { metadataSchema, section, text } from '../../host/distribution/kubernetes/schemas.ts'
import { peerCall } from '../../host/net/rpc/call.ts'
import { itemsFromAnyServer } from '../../host/net/rpc/collect.ts'
import { findFinalBackupFailure, HeldClaims } from './backup-server/held-claims.ts'
import { BUSY_POLL_INTERVAL_MS, IDLE_POLL_INTERVAL_MS } from './backup-server/scheduler.ts'
import { type ClaimState, claimStateSchema, claimsDeletedWith, type DeletedObject } from './core/claims.ts'
import { BACKUP_ANNOTATION, parseBackupPolicy } from './core/policy.ts'
import { toErrorReason } from './errors.ts'
import { findParents, readAncestors, readClaims, setHeld } from './kubernetes/claims.ts'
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
/** How long a server polls quickly after it has put a finalizer on a claim. */
const EXPECT_DELETION_WINDOW_MS = 5 * 60_000

const objectSchema = z.object({
  metadata: metadataSchema,
  spec: section({ persistentVolumeReclaimPolicy: text }),
})

export class FinalBackups {
  readonly #context: FeatureContext
  readonly #volumes: Volumes
  readonly #loop: ControllerLoop
  /** When `hold` last ran on this server, in monotonic milliseconds. */
  #heldAt = Number.NEGATIVE_INFINITY
  readonly #heldClaims = new HeldClaims()

  constructor(context: FeatureContext, volumes: Volumes) {
    this.#context = context
    this.#volumes = volumes
    this.#loop = new ControllerLoop({
      reconcile: async () => {
        if (!runsControlPlane(context) || context.status().restore !== undefined) {
          this.#heldClaims.problems = []
          return IDLE_POLL_INTERVAL_MS
        }
        return await volumes.withServer(async (server) => {
          await this.#heldClaims.reconcile(server, this.#loop.stopped)
          const expectsDeletion = server.clock.monotonic() - this.#heldAt < EXPECT_DELETION_WINDOW_MS
          return expectsDeletion && this.problems.length === 0 ? BUSY_POLL_INTERVAL_MS : IDLE_POLL_INTERVAL_MS
        })
      },
      onError: (error) => {
        context.log('debug', 'volume.not-looked', { message: toErrorReason(error).message })
        return IDLE_POLL_INTERVAL_MS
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

  /** Adds or removes the finalizer of these claims. */
  hold(claims: readonly string[], isHeld: boolean): Promise<void> {
    return this.#volumes.withServer(async ({ api, clock }) => {
      for (const storedClaim of await readClaims(api)) {
        if (claims.includes(storedClaim.claim)) await setHeld(api, storedClaim, isHeld)
      }
      this.#heldAt = clock.monotonic()
      this.#loop.wake()
    })
  }

  /**
   * Adds the finalizer to the claims that these deletions destroy. An agent can only confirm that there are none, and
   * throws otherwise. It also throws if the backups of such a claim are disabled.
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
