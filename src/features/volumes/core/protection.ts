/** Determines which failures a volume's backups would survive (rules 18 and 33 of docs/protocol.md). */
import {
  awaitsRecovery,
  type ClusterView,
  type LocalVolume,
  locationsWithNewestBackup,
  type VolumeRecord,
} from './record.ts'
import { copyOnServer, serversWithNewestBackup } from './server-copies.ts'

/** Returns the time of the newest usable backup in each off-site location. */
export function copiedTimes(record: VolumeRecord): Record<string, number> {
  const { backup, copiedAt, copies } = record
  const times = { ...copiedAt }
  if (backup !== null && backup.kind !== 'unfit' && !backup.isShrunk) {
    for (const location of locationsWithNewestBackup(record).slice(1)) times[location] = backup.at
  }
  for (const { place: location, damage } of copies) if (damage !== null) delete times[location]
  return times
}

/** Names the current servers and the off-site locations that have a volume's newest backup. */
export const placesWithNewestBackup = (record: VolumeRecord | null, view: ClusterView): string[] => [
  ...serversWithNewestBackup(record, view).map(({ name }) => name),
  ...locationsWithNewestBackup(record).slice(1),
]

/** Whether a volume has had a backup, but every copy of its newest one has left the cluster with its server. */
export const isNewestBackupLost = (record: VolumeRecord, view: ClusterView): boolean =>
  record.backup !== null && placesWithNewestBackup(record, view).length === 0

/** Returns the time of a volume's newest backup that is known to still exist, or null. */
export function existingBackupTime(record: VolumeRecord | null, view: ClusterView): number | null {
  if (!record?.backup) return null
  if (!isNewestBackupLost(record, view)) return record.backup.at
  const offSiteTimes = Object.values(copiedTimes(record))
  return offSiteTimes.length === 0 ? null : Math.max(...offSiteTimes)
}

/** Returns a reachable server, other than the volume's machine, that has an undamaged copy of the newest backup. */
export function findOtherBackupServer(volume: LocalVolume, view: ClusterView): string | null {
  const { record, machine } = volume
  if (awaitsRecovery(volume, view)) return null
  const server = serversWithNewestBackup(record, view).find(
    (candidate) => candidate.alive && candidate.name !== machine && !copyOnServer(record, candidate)?.damage,
  )
  return server?.name ?? null
}

/** Whether the volume's own machine is the only server that has the newest backup. */
export function isBackupOnSameMachine({ record, machine }: LocalVolume, view: ClusterView): boolean {
  const [server, ...otherServers] = serversWithNewestBackup(record, view)
  return server?.name === machine && otherServers.length === 0
}

/**
 * Returns the location and time of a volume's newest off-site backup. A location counts only if it also has a datastore
 * backup with the app's Kubernetes objects, because disaster recovery needs both.
 */
export function findOffSiteCopy(
  volume: LocalVolume,
  view: ClusterView,
): { place: string; at: number } | null {
  if (volume.record === null || awaitsRecovery(volume, view)) return null
  const copies = Object.entries(copiedTimes(volume.record)).map(([location, at]) => ({ place: location, at }))
  const copiesWithApp = copies.filter(({ place: location }) =>
    view.destinationsWithApp(volume)?.includes(location),
  )
  return copiesWithApp.sort((a, b) => b.at - a.at)[0] ?? null
}
