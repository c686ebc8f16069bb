/**
 * Keeps muster's finalizer on every claim whose volume is backed up, so that it does not matter who deletes the claim. A
 * deleted claim is released once an undamaged repository has a backup of its last write (rule 33 of docs/protocol.md).
 */
import type { HostProblem } from '../../../core/base/problem.ts'
import { hasStatus } from '../../../host/distribution/kubernetes/api-error.ts'
import { backupSetOf } from '../core/claim-sets.ts'
import { awaitsFinalBackup, heldClaimHint } from '../core/claims.ts'
import { selectBackupServer } from '../core/jobs.ts'
import { parseBackupPolicy } from '../core/policy.ts'
import type { LocalVolume } from '../core/record.ts'
import { toErrorReason } from '../errors.ts'
import { readClaimSet } from '../kubernetes/claim-sets.ts'
import { readClaims, type StoredClaim, setHeld } from '../kubernetes/claims.ts'
import { readInventory } from '../kubernetes/inventory.ts'
import { podsUsing, scheduledPodNames } from '../kubernetes/pods.ts'
import { readRecords } from '../kubernetes/records.ts'
import type { BackupServer } from './backup-server.ts'
import { BUSY_POLL_INTERVAL_MS, IDLE_POLL_INTERVAL_MS } from './scheduler.ts'
import { storeJob, type VolumeTask } from './store-job.ts'

/** How long a deleted claim may wait for its pods before that is a problem. */
const POD_TERMINATION_GRACE_MS = 2 * 60_000
/** How long a command that skips the final backup has to delete the claim. A Helm job can take minutes. */
const WAIVER_DURATION_MS = 10 * 60_000
/** How long a deleted claim waits for the rest of its set. kubectl and Helm delete one object after another. */
const SET_DELETION_MS = 2_000
/** The shortest time between a server's attempts at a final backup that fails. */
const RETRY_INTERVAL_MS = 20_000
/** How often a server retries a final backup after damage was found, because each attempt reads a whole repository. */
const DAMAGED_RETRY_INTERVAL_MS = 5 * 60_000

/** Returns why the final backup of the claim with this UID has failed, or null. */
export const findFinalBackupFailure = (volume: LocalVolume | undefined, uid: string): string | null => {
  const outcome = volume?.record?.outcome
  return outcome?.id === uid && !outcome.ok ? outcome.message : null
}

/** What this server remembers about a claim's deletion or waiver. The times are on its monotonic clock. */
interface Wait {
  readonly since: number
  requestedAt: number
}

interface Pass {
  readonly server: BackupServer
  /** The claims that need work. */
  readonly claims: readonly StoredClaim[]
  readonly volumes: readonly LocalVolume[]
  readonly signal: AbortSignal
}

const toWaitKey = ({ metadata, isDeleted, waiver }: StoredClaim): string =>
  `${metadata.uid} ${isDeleted} ${waiver}`

export class HeldClaims {
  problems: readonly HostProblem[] = []
  #waits = new Map<string, Wait>()

  /** Returns the time until the next pass, or null if only a change to a claim can cause more work. */
  async reconcile(server: BackupServer, signal: AbortSignal): Promise<number | null> {
    const claims = (await readClaims(server.api)).filter((claim) =>
      claim.isDeleted ? claim.isHeld : claim.isHeld !== needsHold(claim),
    )
    const volumes = await readVolumes(server, claims)

    const fresh = { since: server.clock.monotonic(), requestedAt: Number.NEGATIVE_INFINITY }
    const waits = new Map<string, Wait>()
    const problems: HostProblem[] = []
    let delayMs: number | null = null

    for (const stored of claims) {
      const volume = volumes.find(({ claim }) => claim === stored.claim)
      const wait = this.#waits.get(toWaitKey(stored)) ?? { ...fresh }
      waits.set(toWaitKey(stored), wait)

      // One claim that Kubernetes refuses to change must not keep the others waiting.
      const result = await (stored.isDeleted
        ? releaseAfterBackup({ server, claims, volumes, signal }, stored, volume, wait)
        : updateHold(server, stored, volume, wait)
      ).catch((error: unknown): Result => {
        // Another server was faster, or the claim has changed.
        if (hasStatus(error, 404, 409)) return BUSY
        const { message } = toErrorReason(error)
        server.log('warn', 'volume.failed', { claim: stored.claim, message })
        return stored.isDeleted ? blocked(stored, message) : { delayMs: IDLE_POLL_INTERVAL_MS }
      })

      if (result?.problem) problems.push(result.problem)
      if (result !== null) delayMs = Math.min(delayMs ?? result.delayMs, result.delayMs)
    }

    this.#waits = waits
    this.problems = problems
    return delayMs
  }
}

/** When to look at a claim again, and what blocks its deletion. Null if nothing remains to be done. */
type Result = { readonly delayMs: number; readonly problem?: HostProblem } | null

const BUSY: Result = { delayMs: BUSY_POLL_INTERVAL_MS }

const blocked = ({ claim }: StoredClaim, reason: string, hint = heldClaimHint(claim)): Result => ({
  delayMs: IDLE_POLL_INTERVAL_MS,
  problem: {
    code: `volume.not-deleted.${claim}`,
    message: `the deleted claim ${claim} has no final backup: ${reason}`,
    hint,
  },
})

/** Whether a claim needs the finalizer, provided that muster can back up its volume. */
const needsHold = ({ metadata, isEphemeral, isHeld }: StoredClaim): boolean =>
  parseBackupPolicy(metadata.annotations).method !== null && (isHeld || !isEphemeral)

async function updateHold(
  { api, clock }: BackupServer,
  stored: StoredClaim,
  volume: LocalVolume | undefined,
  { since }: Wait,
): Promise<Result> {
  const isHeld = needsHold(stored)
  if (isHeld && volume === undefined) return null
  if (stored.waiver !== null && clock.monotonic() - since < WAIVER_DURATION_MS) {
    return { delayMs: IDLE_POLL_INTERVAL_MS }
  }
  await setHeld(api, stored, isHeld)
  return null
}

async function releaseAfterBackup(
  pass: Pass,
  stored: StoredClaim,
  volume: LocalVolume | undefined,
  wait: Wait,
): Promise<Result> {
  const { server } = pass
  const { api, clock } = server
  const { claim, metadata } = stored
  if (volume === undefined || !awaitsFinalBackup(volume, metadata.uid, server.view())) {
    await setHeld(api, stored, false)
    return null
  }

  const now = clock.monotonic()
  const [pod] = scheduledPodNames(await podsUsing(api, claim))
  if (pod !== undefined && now - wait.since >= POD_TERMINATION_GRACE_MS) {
    const hint = 'delete that pod. If it is already terminating, check its machine with `muster status`'
    return blocked(stored, `the pod ${pod} still uses it`, hint)
  }

  const failure = findFinalBackupFailure(volume, metadata.uid)
  const mustPause =
    failure !== null && (now - wait.requestedAt < RETRY_INTERVAL_MS || hasJustFoundDamage(server, volume))
  // Kubernetes starts no new pod with a terminating claim, so the volume cannot change after this check.
  if (!volume.record?.order && pod === undefined && !mustPause) {
    await requestFinalBackup(pass, volume, wait)
  }
  return failure === null ? BUSY : blocked(stored, failure)
}

/** Whether this server's repository has just failed its check. The next attempt is then left to the other servers. */
function hasJustFoundDamage({ localStore, clock }: BackupServer, { record }: LocalVolume): boolean {
  const copy = record?.copies.find(({ place }) => place === localStore.locationName())
  if (copy?.damage == null || copy.checkedAt === null) return false
  return Math.abs(clock.now() - copy.checkedAt) < DAMAGED_RETRY_INTERVAL_MS
}

/** Lists the volumes. If a deleted claim has none, it looks again, because that claim is about to be released. */
async function readVolumes(
  { api }: BackupServer,
  claims: readonly StoredClaim[],
): Promise<readonly LocalVolume[]> {
  if (claims.length === 0) return []
  const { volumes } = await readInventory(api)
  const deleted = claims.filter(({ isDeleted }) => isDeleted)
  if (deleted.every(({ claim }) => volumes.some((volume) => volume.claim === claim))) return volumes
  // A restore or move can withdraw a PersistentVolume between the requests that make up one inventory.
  return (await readInventory(api)).volumes
}

/**
 * Backs up the volume together with the other deleted claims of its set, so that they can be restored together. Each
 * request has its claim's UID as its ID.
 */
async function requestFinalBackup(
  { server, claims, volumes, signal }: Pass,
  volume: LocalVolume,
  wait: Wait,
): Promise<void> {
  const { api, clock } = server
  const view = server.view()
  const uidOf = ({ claim }: LocalVolume): string =>
    claims.find((stored) => stored.claim === claim && stored.isDeleted)?.metadata.uid ?? ''

  const set = backupSetOf(volume, await readClaimSet(api, volume, volumes), view)
  if (set.some((other) => uidOf(other) === '') && clock.monotonic() - wait.since < SET_DELETION_MS) return

  const members: LocalVolume[] = []
  for (const other of set) {
    const isDue = uidOf(other) !== '' && !other.record?.order && awaitsFinalBackup(other, uidOf(other), view)
    if (isDue && scheduledPodNames(await podsUsing(api, other.claim)).length === 0) members.push(other)
  }

  // Retry on this server, in case the failure lies with the volume's backup server.
  const executorId =
    (findFinalBackupFailure(volume, uidOf(volume)) === null && selectBackupServer(volume, view)?.id) ||
    view.self
  const taskOf = (member: LocalVolume): VolumeTask => ({
    id: uidOf(member),
    kind: 'save',
    to: member.machine,
    isFinal: true,
  })
  wait.requestedAt = clock.monotonic()

  await storeJob(server, members, executorId, taskOf, signal).catch(async (error: unknown) => {
    // Every server tries, for every claim of the set, and only the first succeeds.
    const records = await readRecords(api)
    const isOvertaken = members.some(({ name, record }) => {
      const current = records.find(({ volume: recorded }) => recorded === name)
      return current?.order || current?.outcome?.id !== record?.outcome?.id
    })
    if (!isOvertaken) throw error
  })
}
