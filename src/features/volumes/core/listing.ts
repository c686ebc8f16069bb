/**
 * Defines the requests and responses of `muster volume`, and builds the volume list. Only add fields. Times are Unix
 * milliseconds.
 */

import * as z from 'zod'
import type { Inferred } from '../../../core/base/inferred.ts'
import { type StandbyStatus, standbyStatusSchema } from '../../../core/status/apps/standbys.ts'
import { directorySchema } from './copies.ts'
import { type DeletedVolume, deletedVolumeProblems } from './deleted-volumes.ts'
import { problemsOfVolume } from './problems.ts'
import {
  findOffSiteCopy,
  findOtherBackupServer,
  isNewestBackupLost,
  placesWithNewestBackup,
} from './protection.ts'
import {
  awaitsRecovery,
  type ClusterView,
  claimSchema,
  findDamage,
  isAlive,
  type LocalVolume,
  outcomeSchema,
  reasonSchema,
  recordSchema,
} from './record.ts'
import { locatedSnapshotSchema } from './snapshots.ts'

const listedSchema = z.object({
  claim: z.string(),
  machine: z.string(),
  isAlive: z.boolean(),
  path: z.string(),
  /** False if an annotation or the cluster setting disables scheduled backups. */
  isScheduled: z.boolean(),
  backup: recordSchema.shape.backup,
  /** The names of the locations that have the newest backup: the servers, the backup directory and the S3 bucket. */
  places: z.array(z.string()),
  /** Set if only damaged repositories have the newest backup. */
  damage: z.string().nullish(),
  /** The server that stores the volume's newest backup. Null unless that backup is usable and on another machine. */
  otherServer: z.string().nullish(),
  /** The volume's newest usable off-site backup that is stored together with its app's Kubernetes objects, or null. */
  offSite: z.object({ place: z.string(), at: z.number() }).nullish(),
  /** True after disaster recovery, until the volume's data has been restored. Its backups are unknown until then. */
  isAwaitingRestore: z.boolean().optional(),
  /** The error of the volume's last automatic restore. Null while that restore is running or waiting for a machine. */
  restoreError: reasonSchema.nullish(),
  /** Present if the claim has the failover annotation. */
  failover: standbyStatusSchema.optional(),
  problems: z.array(reasonSchema.extend({ message: z.string() })),
  /** The requested backup, restore or move that is in progress. */
  order: z.object({ id: z.string(), progress: z.string() }).nullable(),
  outcome: outcomeSchema.nullable(),
})
export type ListedVolume = Inferred<typeof listedSchema>

export const namedReasonSchema = z.object({ name: z.string(), why: z.string() })
export type NamedReason = Inferred<typeof namedReasonSchema>

export const listingSchema = z.object({
  volumes: z.array(listedSchema),
  /** The volumes that muster does not back up, each with the reason. */
  unsaved: z.array(namedReasonSchema),
  /** The claims that have the failover annotation, but none of the `volumes`. */
  unprotected: z.array(standbyStatusSchema).optional(),
  /** The deleted claims whose last backup is missing from an off-site location. */
  notCopied: z.array(z.object({ claim: z.string(), message: z.string(), hint: z.string() })).optional(),
})
export type VolumeListing = Inferred<typeof listingSchema>

export const backupsSchema = z.object({
  backups: z.array(locatedSnapshotSchema),
  /** The backup locations that could not be listed in full. `isMissing` marks a directory that does not exist. */
  silent: z.array(namedReasonSchema.extend({ isMissing: z.boolean().optional() })),
})
export type FoundBackups = Inferred<typeof backupsSchema>

export const requestSchema = z.strictObject({
  kind: z.enum(['save', 'restore', 'move', 'cancel']),
  claim: claimSchema,
  to: z.string().max(253).nullable().default(null),
  at: z.number().nullable().default(null),
  live: z.boolean().default(false),
  /** The set-aside or unclaimed directory to restore instead of a backup. */
  from: directorySchema.optional(),
  /** Like `at`, for single other claims of the same pods. It repeats the choice that a dry run has made. */
  othersAt: z.record(claimSchema, z.number()).optional(),
  /** States that the volume's unreachable machine is off, so that a restore need not wait for its lease. */
  isPrimaryOff: z.boolean().optional(),
  acceptsSize: z.boolean().optional(),
  /** If true, the response describes the operation, but nothing is started. */
  dryRun: z.boolean().default(false),
})
export type VolumeRequest = Inferred<typeof requestSchema>

export const plannedSchema = z.object({
  /** The ID of the operation, by which the CLI follows its progress. */
  id: z.string(),
  from: z.string(),
  to: z.string(),
  backup: locatedSnapshotSchema.nullable(),
  /** The directory that a restore copies instead of a backup. */
  source: directorySchema.optional(),
  /** The other claims of the same pods, which the operation includes. A claim without a `backup` keeps its data. */
  others: z
    .array(
      z.object({
        claim: z.string(),
        from: z.string(),
        to: z.string(),
        backup: locatedSnapshotSchema.nullable(),
      }),
    )
    .optional(),
  /** The pods that the operation will stop. */
  pods: z.array(z.string()),
  warnings: z.array(z.string()),
})
export type PlannedOperation = Inferred<typeof plannedSchema>

export const volumePreviewSchema = z.object({
  claim: z.string(),
  /** The backup that a restore takes by default. */
  backup: locatedSnapshotSchema.nullable(),
  /** The reasons why disaster recovery leaves the restore to an operator. */
  doubts: z.array(z.string()),
  notes: z.array(z.string()),
})
export type VolumePreview = z.infer<typeof volumePreviewSchema>

export const listedNotCopied = (
  deleted: readonly DeletedVolume[],
  view: ClusterView,
): VolumeListing['notCopied'] =>
  deleted.flatMap((volume) =>
    deletedVolumeProblems([volume], view).map(({ message, hint }) => ({
      claim: volume.claim,
      message,
      hint,
    })),
  )

export const withStandbys = (listing: VolumeListing, standbys: readonly StandbyStatus[]): VolumeListing => ({
  ...listing,
  volumes: listing.volumes.map((volume) => {
    const failover = standbys.find(({ claim }) => claim === volume.claim)
    return failover === undefined ? volume : { ...volume, failover }
  }),
  unprotected: standbys.filter(({ claim }) => !listing.volumes.some((volume) => volume.claim === claim)),
})

export function toListedVolume(volume: LocalVolume, view: ClusterView): ListedVolume {
  const { claim, machine, path, policy, record } = volume
  const isAwaitingRestore = awaitsRecovery(volume, view)
  return {
    claim,
    machine,
    isAlive: isAlive(view, machine),
    path,
    isScheduled: policy.method !== null && Boolean(view.backupIntervalMs),
    backup: record === null || isAwaitingRestore || isNewestBackupLost(record, view) ? null : record.backup,
    places: isAwaitingRestore ? [] : placesWithNewestBackup(record, view),
    damage: findDamage(record),
    otherServer: findOtherBackupServer(volume, view),
    offSite: findOffSiteCopy(volume, view),
    isAwaitingRestore,
    restoreError:
      isAwaitingRestore && record?.restoreFailedIn === view.cluster && !record.order ? record.fault : null,
    problems: problemsOfVolume(volume, view).map(({ message, hint }) => ({ message, hint })),
    order: record?.order ? { id: record.order.id, progress: record.order.progress } : null,
    outcome: record?.outcome ?? null,
  }
}
