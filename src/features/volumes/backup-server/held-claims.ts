/**
 * Backs up the deleted claims that muster's finalizer holds, and then releases them. A deleted claim is kept until an
 * undamaged repository has a backup of its last write (rule 33 of docs/protocol.md).
 */
import type { HostProblem } from '../../../core/base/problem.ts'
import { awaitsFinalBackup, heldClaimHint } from '../core/claims.ts'
import { selectBackupServer } from '../core/jobs.ts'
import type { ClusterView, LocalVolume, StoredVolumeRequest } from '../core/record.ts'
import { readClaims, setHeld } from '../kubernetes/claims.ts'
import { readInventory } from '../kubernetes/inventory.ts'
import { podsUsing, scheduledPodNames } from '../kubernetes/pods.ts'
import { changeRecord } from '../kubernetes/records.ts'
import { type BackupServer, wakeServers } from './backup-server.ts'

/** How long a deleted claim may wait for its pods before that is a problem. */
const POD_TERMINATION_GRACE_MS = 2 * 60_000
/** How often a server retries a final backup after damage was found, because each attempt reads a whole repository. */
const DAMAGED_RETRY_INTERVAL_MS = 5 * 60_000

/** Returns why the final backup of the claim with this UID has failed, or null. */
export const findFinalBackupFailure = (volume: LocalVolume | undefined, uid: string): string | null => {
  const outcome = volume?.record?.outcome
  return outcome?.id === uid && !outcome.ok ? outcome.message : null
}

export class HeldClaims {
  problems: readonly HostProblem[] = []
  /** When each terminating claim was first seen, by UID. */
  #deletedAt = new Map<string, number>()

  async reconcile(server: BackupServer, signal: AbortSignal): Promise<void> {
    const { api, clock } = server
    const heldClaims = (await readClaims(api)).filter(({ isHeld, isDeleted }) => isHeld && isDeleted)
    const volumes = await readVolumes(
      server,
      heldClaims.map(({ claim }) => claim),
    )

    const problems: HostProblem[] = []
    const now = clock.monotonic()
    this.#deletedAt = new Map(
      heldClaims.map(({ metadata: { uid } }) => [uid, this.#deletedAt.get(uid) ?? now]),
    )

    for (const heldClaim of heldClaims) {
      const { claim } = heldClaim
      const { uid } = heldClaim.metadata
      const volume = volumes.find((candidate) => candidate.claim === claim)
      if (volume === undefined || !awaitsFinalBackup(volume, uid, server.view())) {
        await setHeld(api, heldClaim, false)
        continue
      }

      const [pod] = scheduledPodNames(await podsUsing(api, claim))
      const isOverdue =
        pod !== undefined && now - (this.#deletedAt.get(uid) ?? now) >= POD_TERMINATION_GRACE_MS
      const failure = isOverdue ? `the pod ${pod} still uses it` : findFinalBackupFailure(volume, uid)
      if (failure !== null) {
        problems.push({
          code: `volume.not-deleted.${claim}`,
          message: `the deleted claim ${claim} has no final backup: ${failure}`,
          hint: isOverdue
            ? 'delete that pod. If it is already terminating, check its machine with `muster status`'
            : heldClaimHint(claim),
        })
      }

      // Kubernetes starts no new pod with a terminating claim, so the volume cannot change after this check.
      if (volume.record?.order || pod !== undefined) continue
      if (failure !== null && hasJustFoundDamage(server, volume)) continue
      await requestFinalBackup(server, volume, uid, signal)
    }

    this.problems = problems
  }
}

/** Whether this server's repository has just failed its check. The next attempt is then left to the other servers. */
function hasJustFoundDamage({ localStore, clock }: BackupServer, { record }: LocalVolume): boolean {
  const copy = record?.copies.find(({ place }) => place === localStore.locationName())
  if (copy?.damage == null || copy.checkedAt === null) return false
  return Math.abs(clock.now() - copy.checkedAt) < DAMAGED_RETRY_INTERVAL_MS
}

/** Lists the volumes. If one of the claims has none, it looks again, because that claim is about to be released. */
async function readVolumes(
  { api }: BackupServer,
  claims: readonly string[],
): Promise<readonly LocalVolume[]> {
  if (claims.length === 0) return []
  const { volumes } = await readInventory(api)
  if (claims.every((claim) => volumes.some((volume) => volume.claim === claim))) return volumes
  // A restore or move can withdraw a PersistentVolume between the requests that make up one inventory.
  return (await readInventory(api)).volumes
}

async function requestFinalBackup(
  server: BackupServer,
  volume: LocalVolume,
  id: string,
  signal: AbortSignal,
): Promise<void> {
  const view = server.view()
  // Retry on this server, in case the failure lies with the volume's backup server.
  const executorId =
    (findFinalBackupFailure(volume, id) === null && selectBackupServer(volume, view)?.id) || view.self
  for (const peer of view.machines.filter((candidate) => candidate.id === executorId)) {
    await server.call(peer, 'wake', null, signal)
  }

  const order = { ...buildSaveOrder(id, executorId, volume, view), isFinal: true }
  await changeRecord(server, volume, (record) =>
    record.order === null && awaitsFinalBackup({ ...volume, record }, id, view) ? { order } : {},
  )
  wakeServers(server)
}

export const buildSaveOrder = (
  id: string,
  executorId: string,
  volume: LocalVolume,
  view: ClusterView,
): StoredVolumeRequest => ({
  id,
  kind: 'save',
  step: 'ordered',
  by: executorId,
  at: view.now,
  cluster: view.cluster,
  to: volume.machine,
  snapshot: null,
  object: volume.object,
  progress: 'beginning',
})
