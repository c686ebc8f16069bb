/**
 * Decides which servers store a claim's volume backups. Two servers keep the whole history, so that it survives the loss
 * of any one machine (rule 33 of docs/protocol.md).
 */
import type { BackupCopy, ClusterView, Machine, VolumeRecord } from './record.ts'
import { expiredSnapshots, type LocatedSnapshot, newestFirst, type Snapshot, serialOf } from './snapshots.ts'

export const SERVER_COPIES = 2

/** Identifies a backup in any repository. Its restic ID cannot, because restic gives each copy a new ID. */
export const backupKey = (snapshot: Snapshot): string =>
  `${snapshot.cluster} ${snapshot.volume} ${serialOf(snapshot)} ${snapshot.at}`

export const isUsableServer = ({ isServer, alive, isReady }: Machine): boolean => isServer && alive && isReady

/**
 * Returns the current servers that store a volume's newest backup, the backup server first. They are found by ID,
 * because a new machine can have the name of a lost one.
 */
export function serversWithNewestBackup(record: VolumeRecord | null, { machines }: ClusterView): Machine[] {
  if (!record?.backup) return []
  const { backup, storedOn, keeper, copies } = record
  const isBackupServer = ({ name }: Machine): boolean => name === copies[0]?.place

  // A record that 0.9.0 or an earlier release wrote has no `storedOn`, and only its backup server has the backup.
  const hasBackup = (server: Machine): boolean =>
    storedOn?.at === backup.at
      ? storedOn.servers.includes(server.id)
      : isBackupServer(server) && machines.some(({ id }) => id === keeper)

  return machines
    .filter((machine) => machine.isServer && hasBackup(machine))
    .sort((a, b) => Number(isBackupServer(b)) - Number(isBackupServer(a)))
}

/** Returns the last known state of the repository on a server, if that is the backup server or the second server. */
export const copyOnServer = (record: VolumeRecord | null, { name }: Machine): BackupCopy | undefined =>
  [record?.copies[0], record?.secondCopy].find((copy) => copy?.place === name)

/** Moves the copies in repositories that are known to be damaged to the end, so that a restore takes another copy. */
export function undamagedFirst(
  backups: readonly LocatedSnapshot[],
  record: VolumeRecord | null,
): LocatedSnapshot[] {
  const states = [...(record?.copies ?? []), record?.secondCopy]
  const isDamaged = ({ place }: LocatedSnapshot): boolean =>
    states.some((copy) => copy?.place === place && copy.damage !== null)
  return backups.toSorted((a, b) => Number(isDamaged(a)) - Number(isDamaged(b)))
}

/** Whether this server should copy a volume's backups to a second server, or should take over from a former server. */
export function needsServerCopy(record: VolumeRecord | null, view: ClusterView): boolean {
  const servers = serversWithNewestBackup(record, view)
  const [source] = servers
  if (source?.id !== view.self) return false
  if (source.name !== record?.copies[0]?.place) return true
  return (
    servers.length < SERVER_COPIES &&
    view.machines.some((machine) => isUsableServer(machine) && machine !== source)
  )
}

/** Returns the backups that the retention policy keeps, newest first, with one entry for each of their copies. */
export function retainedBackups<T extends Snapshot>(backups: readonly T[]): T[] {
  const distinct = new Map(backups.map((snapshot) => [backupKey(snapshot), snapshot]))
  const expiredKeys = new Set(expiredSnapshots([...distinct.values()]).map(backupKey))
  return newestFirst(backups).filter((snapshot) => !expiredKeys.has(backupKey(snapshot)))
}

/** Returns every copy of the retained backups that a server lacks, newest first. */
export function backupsMissingFrom(server: Machine, backups: readonly LocatedSnapshot[]): LocatedSnapshot[] {
  const storedKeys = new Set(backups.filter((snapshot) => snapshot.server === server.id).map(backupKey))
  return retainedBackups(backups).filter((snapshot) => !storedKeys.has(backupKey(snapshot)))
}

/**
 * Orders the servers that can store a claim's backups, best first. In order of priority, it prefers a server that has no
 * taints, is the backup server or the second server already, lacks the fewest backups, and does not host the volume.
 * @param machine the volume's machine, or null if the claim was deleted
 */
export function rankServers(
  servers: readonly Machine[],
  { record, machine }: { readonly record: VolumeRecord | null; readonly machine: string | null },
  backups: readonly LocatedSnapshot[],
): Machine[] {
  const missingCount = (server: Machine): number => backupsMissingFrom(server, backups).length
  const isInUse = (server: Machine): boolean => copyOnServer(record, server)?.fault === null

  return servers
    .filter(isUsableServer)
    .sort(
      (a, b) =>
        Number(a.isTainted === true) - Number(b.isTainted === true) ||
        Number(isInUse(b)) - Number(isInUse(a)) ||
        missingCount(a) - missingCount(b) ||
        Number(a.name === machine) - Number(b.name === machine),
    )
}
