/**
 * Decides a server's next job for a volume, and where volumes and their backups are placed. In a volume's record,
 * `order` is the requested backup, restore or move, and `keeper` is the ID of the backup server.
 */

import { isBackupOnSameMachine, isNewestBackupLost } from './protection.ts'
import {
  awaitsRecovery,
  type ClusterView,
  isAlive,
  isCancellable,
  type LocalVolume,
  locationsWithNewestBackup,
  type Machine,
  machineNamed,
  type Reason,
  type StoredVolumeRequest,
} from './record.ts'
import { isUsableServer, needsServerCopy, serversWithNewestBackup } from './server-copies.ts'
import { preferring } from './snapshots.ts'

/**
 * `back up` is a scheduled backup, and `copy` makes its missing copies. `retire` sets aside the stale
 * directories on former machines. `recover` restores a volume after disaster recovery. The last three run, complete or
 * roll back a requested operation.
 */
export type Job = 'back up' | 'copy' | 'retire' | 'recover' | 'carry out' | 'finish' | 'undo'

/** Durations that this server has measured on its own monotonic clock. */
export interface Elapsed {
  /** The time since the lease on the volume's running operation was last renewed. */
  readonly sinceRenewal: number
  /** The time since this server last received an RPC announcing a requested volume backup, restore or move. */
  readonly sinceAnnouncement: number
  /** The time since this server's last job for the volume ended. */
  readonly sinceJob: number
}

/** The lease duration of a volume operation. If the lease is not renewed in time, another server takes over. */
const LEASE_DURATION_MS = 120_000
/** How long a server may take to store a request in all records of a set. */
const STORE_TIMEOUT_MS = 30_000
export const COPY_RETRY_DELAY_MS = 60_000
/** The delay before a failed backup is retried. It is long, because each attempt may pause the app. */
const RETRY_DELAY_MS = 5 * 60_000
/** The delay before another server repeats a backup that was stored on the volume's own machine. */
const RELOCATE_DELAY_MS = 3 * 60_000
/**
 * The delay before retrying a volume's automatic restore after disaster recovery. It is short, because the volume's app
 * is down until the restore succeeds.
 */
const RECOVERY_RETRY_DELAY_MS = 15_000

/**
 * Returns the next job, such as a backup, that this server should start for an idle volume, or null if none is due.
 * @param lacksVolume true if the volume's requested operation is missing from another record of its set
 */
export function nextJob(
  volume: LocalVolume,
  view: ClusterView,
  elapsed: Elapsed,
  lacksVolume = false,
): Job | null {
  const { record, machine, policy } = volume
  if (record?.order) return jobForRequest(record.order, view, elapsed, lacksVolume)

  // Use the absolute difference, so that a future timestamp from a wrong clock cannot postpone the job indefinitely.
  const sinceLastAttemptMs = Math.abs(view.now - (record?.triedAt ?? Number.NEGATIVE_INFINITY))
  if (awaitsRecovery(volume, view)) {
    return view.isLeader && sinceLastAttemptMs >= RECOVERY_RETRY_DELAY_MS ? 'recover' : null
  }

  const isResponsible = selectBackupServer(volume, view)?.id === view.self
  const locations = locationsWithNewestBackup(record)
  const [source] = serversWithNewestBackup(record, view)
  const needsCopy =
    policy.method !== null && view.offSiteLocations.some((location) => !locations.includes(location))

  if (isResponsible && view.backupIntervalMs && policy.method !== null && isAlive(view, machine)) {
    const hasBackupServer = view.machines.some(({ id, isServer }) => isServer && id === record?.keeper)
    const isHealthy = hasBackupServer && record?.fault === null && (!needsCopy || source?.alive)
    if (
      sinceLastAttemptMs >=
      (isHealthy ? view.backupIntervalMs : Math.min(view.backupIntervalMs, RETRY_DELAY_MS))
    ) {
      return 'back up'
    }
    const needsReplacement = record?.fault === null && isNewestBackupLost(record, view)
    if (needsReplacement && elapsed.sinceJob >= COPY_RETRY_DELAY_MS) return 'back up'

    const isOtherMachine = machineNamed(view, machine)?.id !== view.self
    if (isBackupOnSameMachine(volume, view) && isOtherMachine && sinceLastAttemptMs >= RELOCATE_DELAY_MS) {
      return 'back up'
    }
  }

  const lacksCopy = (needsCopy && source?.id === view.self) || needsServerCopy(record, view)
  if (lacksCopy && elapsed.sinceJob >= COPY_RETRY_DELAY_MS) return 'copy'
  return isResponsible && record?.left.some((name) => isAlive(view, name)) ? 'retire' : null
}

function jobForRequest(
  request: StoredVolumeRequest,
  view: ClusterView,
  elapsed: Elapsed,
  lacksVolume: boolean,
): Job | null {
  const { by: executorId, step } = request
  const isLeased =
    elapsed.sinceRenewal < LEASE_DURATION_MS &&
    view.machines.some(({ id, alive }) => id === executorId && alive)
  if (executorId !== view.self && isLeased) return null

  if (step === 'bind' || (step === 'swap' && !lacksVolume)) return 'finish'
  // Run a stored volume request only if an RPC has recently announced it to this server, and otherwise cancel it. This
  // keeps an old request from running again when a datastore restore brings it back.
  const isExpected =
    step === 'ordered' && executorId === view.self && elapsed.sinceAnnouncement < LEASE_DURATION_MS
  if (isExpected && !lacksVolume) return 'carry out'
  return isExpected && elapsed.sinceRenewal < STORE_TIMEOUT_MS ? null : 'undo'
}

/**
 * Chooses the server that stores a volume's next backup. In order of priority, it prefers a server that has free disk
 * space, does not host the volume, has no taints, and is the backup server or the second server already. A tie goes to the next
 * server after the volume's machine in alphabetical order.
 */
export function selectBackupServer(
  { machine, record }: LocalVolume,
  { machines, self, now }: ClusterView,
): Machine | null {
  const hasFreeSpace = ({ id }: Machine): boolean => {
    const fullAt = record?.full?.[id]
    // Avoid servers that ran out of disk space during a backup. A server does retry its own disk after RETRY_DELAY_MS,
    // because no other server may ever take over the volume's backups.
    return fullAt === undefined || (id === self && Math.abs(now - fullAt) >= RETRY_DELAY_MS)
  }

  const preferences: ((server: Machine) => boolean)[] = [
    hasFreeSpace,
    ({ name }) => name !== machine,
    ({ isTainted }) => !isTainted,
    ({ id }) => id === record?.keeper,
    ({ name }) => name === record?.secondCopy?.place,
    ({ name }) => name > machine,
  ]
  const servers: readonly Machine[] = machines.filter(isUsableServer)
  return preferences.reduce((remaining, test) => preferring(remaining, test), servers)[0] ?? null
}

/**
 * Chooses the default machine to which a volume is moved or restored. Volumes from the same machine get the same
 * target, because one pod may mount several of them. Volumes from different machines get different targets if possible,
 * because they may belong to replicas of one database.
 */
export function selectDefaultTarget(
  volume: LocalVolume,
  allVolumes: readonly LocalVolume[],
  schedulableMachines: readonly string[],
): string | null {
  const usable = schedulableMachines.filter((name) => name !== volume.machine)
  const machineOf = ({ record, machine }: LocalVolume): string => record?.order?.to ?? machine
  const siblingTarget = allVolumes
    .filter(
      ({ record, machine }) =>
        machine === volume.machine || (!record?.order && record?.cameFrom === volume.machine),
    )
    .map(machineOf)
    .find((name) => usable.includes(name))

  const volumeCount = (name: string): number => allVolumes.filter((other) => machineOf(other) === name).length
  return siblingTarget ?? usable.toSorted((a, b) => volumeCount(a) - volumeCount(b))[0] ?? null
}

/** Describes the running moves and restores that read from or write to the disk of the machine with the ID `node`. */
export function jobsNeedingDisk(node: string, volumes: readonly LocalVolume[], view: ClusterView): Reason[] {
  const leaving = view.machines.find(({ id }) => id === node)
  return volumes.flatMap(({ claim, machine, record }) => {
    const request = record?.order
    if (!leaving || !request || request.kind === 'save') return []
    // The volume's current machine also counts for a restore, because a failed restore returns to its data.
    const hasData = machine === leaving.name
    const isSource = request.snapshot?.server === node || request.source?.machine === leaving.name
    if (!hasData && !isSource && request.to !== leaving.name) return []
    return {
      message: `the ${request.kind} of the volume ${claim} to ${request.to} needs the disk of ${leaving.name} (${request.progress})`,
      hint: `wait until \`muster volume list\` shows that the ${request.kind} has ended${isCancellable(request) ? `, or run \`muster volume cancel ${claim}\`` : ''}`,
    }
  })
}
