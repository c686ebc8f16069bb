/** Determines which failures a volume's backups would survive (rule 18 of docs/protocol.md). */
import {
  awaitsRecovery,
  type ClusterView,
  type LocalVolume,
  locationsWithNewestBackup,
  machineNamed,
  type VolumeRecord,
} from './record.ts'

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

/**
 * Returns the server that stores a volume's newest backup. Returns null if that backup is unusable, if it is on the same
 * machine as the volume, or if that server is unreachable.
 */
export function findOtherBackupServer(volume: LocalVolume, view: ClusterView): string | null {
  const [copy] = volume.record?.copies ?? []
  if (copy?.damage !== null || copy.place === volume.machine || awaitsRecovery(volume, view)) return null
  const server = machineNamed(view, copy.place)
  return server?.isServer && server.alive ? copy.place : null
}

export const isBackupOnSameMachine = ({ record, machine }: LocalVolume): boolean =>
  record?.copies[0]?.place === machine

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
