/**
 * Follows the last backup of a deleted claim until every off-site location has it (rule 33 of docs/protocol.md). The
 * volume's record outlives the volume for as long as that backup depends on one server.
 */

import { joinNames } from '../../../core/base/join-names.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import {
  type ClusterView,
  isHealthyCopy,
  type Machine,
  machineNamed,
  type Reason,
  type VolumeRecord,
} from './record.ts'
import { needsServerCopy, serversWithNewestBackup } from './server-copies.ts'

/** The record of a volume that no longer has a claim. */
export interface DeletedVolume {
  readonly name: string
  readonly claim: string
  readonly record: VolumeRecord
  /** The name of the ConfigMap that stores the record. */
  readonly configMap: string
  /** True if the PersistentVolume still exists, as it does with the reclaim policy `Retain`. */
  readonly isRetained: boolean
}

/** The maximum number of volumes in the status. */
const LISTED_VOLUMES_MAX = 16

/**
 * Names a server that stores the last backup, or else the former server that stored it. Null if there is none, or if an
 * operator has removed that machine.
 */
function backupServerName(record: VolumeRecord, view: ClusterView): string | null {
  const [serverCopy] = record.copies
  if (serverCopy === undefined || record.cluster !== view.cluster) return null

  const name = serversWithNewestBackup(record, view)[0]?.name ?? serverCopy.place
  return view.removed.includes(name) ? null : name
}

function backupServer(record: VolumeRecord, view: ClusterView): Machine | null {
  const name = backupServerName(record, view)
  return name === null ? null : machineNamed(view, name)
}

/** Returns the off-site locations that lack the last backup. */
function missingLocations(record: VolumeRecord, view: ClusterView): string[] {
  if (backupServerName(record, view) === null) return []

  const offSite = record.copies.slice(1)
  const failed = offSite.filter((copy) => !isHealthyCopy(copy)).map(({ place }) => place)
  // Servers can have different locations. Those of the backup server count, once it has recorded them.
  if (offSite.length > 0 && backupServer(record, view)?.id !== view.self) return failed
  const untried = view.offSiteLocations.filter((name) => !offSite.some(({ place }) => place === name))
  return [...failed, ...untried]
}

/** Whether the last backup still has to be copied, or is a final backup in a cluster without off-site locations. */
function dependsOnServer(record: VolumeRecord, view: ClusterView): boolean {
  if (backupServerName(record, view) === null) return false
  const isOnlyCopy = record.hasFinalBackup === true && record.copies.length === 1
  return isOnlyCopy || missingLocations(record, view).length > 0
}

/** Whether this server should copy the last backup to a second server, or off site. */
export const needsCopy = ({ record }: DeletedVolume, view: ClusterView): boolean =>
  needsServerCopy(record, view) ||
  (backupServer(record, view)?.id === view.self && missingLocations(record, view).length > 0)

/** Whether this server should delete the record of a PersistentVolume that no longer exists. */
export function mayDropRecord(record: VolumeRecord, view: ClusterView): boolean {
  if (dependsOnServer(record, view)) return false
  if (record.copies.length === 1 && needsServerCopy(record, view)) return false
  const server = backupServer(record, view)
  return server?.isServer && server.alive ? server.id === view.self : view.isLeader
}

const discardHint = (volumes: readonly DeletedVolume[]): string =>
  `If you no longer need the data, run \`muster kubectl -n kube-system delete configmap ${volumes.map(({ configMap }) => configMap).join(' ')}\` (on a server, plain kubectl)`

function notCopiedReason(record: VolumeRecord, view: ClusterView): Reason {
  const name = backupServerName(record, view)
  const server = backupServer(record, view)
  if (!server?.alive) return { message: `it is on ${name}, which is unreachable`, hint: `bring ${name} back` }
  if (!server.isServer) {
    return {
      message: `it is on ${name}, which is no longer a server`,
      hint: `run \`muster node promote ${name}\``,
    }
  }

  const failed = record.copies.slice(1).find((copy) => !isHealthyCopy(copy))
  if (failed?.fault) return failed.fault
  if (failed?.damage) {
    return {
      message: failed.damage,
      hint: 'move the damaged repository aside (docs/volumes-in-detail.md gives its path)',
    }
  }
  return {
    message: `${name} has not copied it yet`,
    hint: `check that ${name} is configured for that location`,
  }
}

export function deletedVolumeProblems(deleted: readonly DeletedVolume[], view: ClusterView): HostProblem[] {
  // A claim can be recreated and deleted again, but a problem's code must be unique.
  const byClaim = new Map<string, HostProblem>()
  for (const volume of deleted) {
    const { claim, record } = volume
    const locations = missingLocations(record, view)
    if (locations.length === 0) continue
    const { message, hint } = notCopiedReason(record, view)
    byClaim.set(claim, {
      code: `volume.last-not-copied.${claim}`,
      message: `the last backup of the deleted claim ${claim} is missing from ${joinNames(locations)}: ${message}`,
      hint: `${hint}; muster then copies the backup automatically. ${discardHint([volume])}`,
    })
  }
  return [...byClaim.values()].slice(0, LISTED_VOLUMES_MAX)
}
