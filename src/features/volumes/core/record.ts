/** Defines the record that servers keep in Kubernetes for each volume. Older releases drop fields they do not know. */
import * as z from 'zod'
import type { Inferred } from '../../../core/base/inferred.ts'
import { directorySchema } from './copies.ts'
import type { BackupPolicy } from './policy.ts'
import { copyKindSchema, locatedSnapshotSchema } from './snapshots.ts'

/** A PersistentVolumeClaim as `namespace/name`. The pattern makes it safe to use as a relative path. */
export const claimSchema = z.string().regex(/^[a-z0-9][a-z0-9-]{0,62}\/[a-z0-9][a-z0-9.-]{0,252}$/)

export const reasonSchema = z.object({ message: z.string().max(2_048), hint: z.string().max(2_048) })
export type Reason = Inferred<typeof reasonSchema>

/** A Kubernetes object with all its fields preserved. */
export const wholeObjectSchema: z.ZodType<object> = z.looseObject({})

/**
 * The stored state of a running volume backup, restore or move. Each step is recorded before it runs. After a crash,
 * the operation is rolled back, unless it had begun to replace the volume's directory (`swap`) and so is completed.
 */
const operationSchema = z.object({
  id: z.uuid(),
  kind: z.enum(['save', 'restore', 'move']),
  /**
   * Present if the operation covers several claims, each of which has it in its record. The first claim's record decides
   * who runs the operation, and at which step it is. The set of a restore or move has the operation's own ID.
   */
  set: z.object({ id: z.uuid(), claims: z.array(claimSchema) }).optional(),
  step: z.enum(['ordered', 'prepare', 'stop', 'swap', 'bind']),
  /** The ID of the server that executes the volume operation. That server renews its lease by rewriting `at`. */
  by: z.string(),
  at: z.number(),
  cluster: z.string(),
  /** The machine that has the volume after the operation. */
  to: z.string(),
  snapshot: locatedSnapshotSchema.nullable(),
  /** The set-aside or unclaimed directory that a restore copies, if it has no `snapshot`. */
  source: directorySchema.optional(),
  /** The ID of the pairing from whose standby copy a move takes its data. */
  pairing: z.string().optional(),
  /**
   * A saved copy of the PersistentVolume, from which it is recreated. A restore or move deletes the PersistentVolume
   * temporarily, so that no pod can mount the volume while its data is replaced.
   */
  object: wholeObjectSchema,
  progress: z.string(),
  /** True if the user has confirmed that the volume shrank on purpose, so the backup is not flagged as data loss. */
  acceptsSize: z.boolean().optional(),
  /** True for the backup of a deleted claim, whose pods have ended. */
  isFinal: z.boolean().optional(),
  isCancelled: z.boolean().optional(),
  /** True if the operator of a restore has stated that the volume's machine is off. */
  isPrimaryOff: z.boolean().optional(),
  /** True if a restore may have replaced only some volumes of its set, so that the app must not start on them. */
  isOneWay: z.boolean().optional(),
})
export type StoredVolumeRequest = Inferred<typeof operationSchema>

export const savedSchema = z.object({
  kind: copyKindSchema,
  bytes: z.number().min(0),
  diskBytes: z.number().min(0).optional(),
  /**
   * True if the machine's restic version would restore sparse files at their full size, and they
   * would not fit the disk.
   */
  isTooSparse: z.boolean().optional(),
  /** Whether the volume was on an encrypted disk. Backups up to 0.10.0 do not say. */
  isEncrypted: z.boolean().optional(),
  pausedMs: z.number().min(0),
  /** Why no consistent copy could be made, if the backup fell back to copying the volume while the app was writing. */
  misfit: z.string().max(2_048).nullable(),
})
export type SaveResult = Inferred<typeof savedSchema>

export const copySchema = z.object({
  /** The name of the backup location. */
  place: z.string(),
  /** The error that kept the newest backup from reaching this backup location. */
  fault: reasonSchema.nullable(),
  /** When `restic check` last ran on the repository in this backup location. */
  checkedAt: z.number().nullable(),
  /** The damage that the last `restic check` found, or null if it found none. */
  damage: z.string().nullable(),
})
export type BackupCopy = Inferred<typeof copySchema>

/** The encrypted `config` and key file of a restic repository. */
export const templateSchema = z.object({ config: z.base64().max(4_096), key: z.base64().max(4_096) })
export type RepositoryTemplate = Inferred<typeof templateSchema>

export const outcomeSchema = reasonSchema.extend({ id: z.string(), ok: z.boolean() })

/** The backup state that is stored for each volume. Times are in milliseconds since 1970. */
export const recordSchema = z.object({
  volume: z.string(),
  claim: claimSchema,
  /**
   * The ID of the cluster that holds the volume's data. If it is not this cluster's ID, the volume has yet to be
   * restored after disaster recovery.
   */
  cluster: z.string(),
  /** When the volume was first seen on its current machine. */
  since: z.number(),
  /** The machine that had the volume before it last changed machines. */
  cameFrom: z.string().nullable().default(null),
  /** Machines that may still have an outdated copy at the volume's path. */
  left: z.array(z.string()).default([]),
  /** The ID of the volume's backup server. */
  keeper: z.string().nullable().default(null),
  /**
   * The `config` and key files of the volume's restic repository. If another server takes over the backups, it uses
   * them to split data into the same chunks, so that restic does not upload the whole volume off site again.
   */
  template: templateSchema.optional(),
  /** Maps a server's ID to the time (by its own clock) when it ran out of disk space for this volume's next backup. */
  full: z.record(z.string(), z.number()).optional(),
  backup: savedSchema.extend({ at: z.number(), isShrunk: z.boolean().optional() }).nullable().default(null),
  /** The claims that the newest backup covers, if there are several. */
  backedUpWith: z.array(claimSchema).optional(),
  /** The sequence number of the volume's last backup. */
  serial: z.number().optional(),
  /** The size in bytes with which the next backup is compared, to detect that the volume has suddenly shrunk. */
  baseline: z.number().optional(),
  /** The state of the newest backup in each backup location. The backup server comes first. */
  copies: z.array(copySchema).default([]),
  /** The IDs of the servers that store the backup of the time `at`. */
  storedOn: z.object({ at: z.number(), servers: z.array(z.string()) }).optional(),
  /** The state of the repository on the second server. It is not in `copies`, where 0.9.0 would take it as off site. */
  secondCopy: copySchema.optional(),
  /** The time of the last usable backup that reached each off-site location, by location name. */
  copiedAt: z.record(z.string(), z.number()).optional(),
  /** When a backup or an automatic restore was last attempted. Null makes the next one due at once. */
  triedAt: z.number().nullable().default(null),
  /** The error of the last backup or automatic restore, if it failed. */
  fault: reasonSchema.nullable().default(null),
  /** The ID of the cluster in which the volume's automatic restore after disaster recovery last failed. */
  restoreFailedIn: z.string().optional(),
  /** The backup, restore or move in progress that an operator, a recovery or a claim's deletion has requested. */
  order: operationSchema.nullable().default(null),
  /** Changing this value cancels the volume's running scheduled backup. */
  cancellation: z.string().optional(),
  /** True once the volume has been backed up because its claim was deleted. */
  hasFinalBackup: z.boolean().optional(),
  /** True once a requested backup, restore or move has succeeded, which shows that the volume's data is wanted. */
  isEstablished: z.boolean().optional(),
  /** The result of the last requested backup, restore or move. */
  outcome: outcomeSchema.nullable().default(null),
})
export type VolumeRecord = Inferred<typeof recordSchema>

/** A bound PersistentVolume whose data is a directory on one machine. */
export interface LocalVolume {
  readonly name: string
  readonly claim: string
  readonly machine: string
  readonly path: string
  readonly policy: BackupPolicy
  /** The volume's PersistentVolume object in Kubernetes. */
  readonly object: object
  /** The volume's stored backup state, or null until a server has run a job for the volume. */
  readonly record: VolumeRecord | null
}

/** The part of a volume that remains known after its claim is deleted. */
export type RecordedVolume = Pick<LocalVolume, 'name' | 'claim' | 'record'>

export interface Machine {
  readonly id: string
  readonly name: string
  /** The machine's IP address in the mesh. */
  readonly address: string
  readonly isServer: boolean
  readonly alive: boolean
  /** Whether Kubernetes is running on the machine. */
  readonly isReady: boolean
  /** True if a taint keeps apps off this server. Such a server may exist only for quorum, and have a small disk. */
  readonly isTainted?: boolean
}

/** The cluster as one server sees it now. */
export interface ClusterView {
  readonly cluster: string
  readonly self: string
  readonly isLeader: boolean
  readonly machines: readonly Machine[]
  /**
   * The names of the former machines that an operator has removed. A server that muster replaced by itself is not
   * listed, because it can return with its disk.
   */
  readonly removed: readonly string[]
  /**
   * The interval between volume backups. 0 disables them. Null if the cluster predates the `volume_backups` setting.
   */
  readonly backupIntervalMs: number | null
  readonly now: number
  /**
   * The names of the off-site locations (a directory, an S3 bucket) to which this server copies backups. The list is
   * empty during a disaster recovery rehearsal (`backups.drill`), which must not write to the production backups.
   */
  readonly offSiteLocations: readonly string[]
  /** Returns the locations with a datastore backup that contains the volume's app, or null if that is not tracked. */
  destinationsWithApp(volume: LocalVolume): readonly string[] | null
}

export const machineNamed = ({ machines }: ClusterView, name: string): Machine | null =>
  machines.find((machine) => machine.name === name) ?? null

export const isAlive = (view: ClusterView, name: string): boolean => machineNamed(view, name)?.alive === true

export const awaitsRecovery = ({ record }: LocalVolume, { cluster }: ClusterView): boolean =>
  record !== null && record.cluster !== cluster

/** Returns the backup locations that have the newest backup. */
export const locationsWithNewestBackup = (record: VolumeRecord | null): string[] =>
  record?.copies.flatMap(({ place: location, fault: error }) => (error === null ? location : [])) ?? []

/** Whether a location has the newest backup, and no check has found its repository damaged. */
export const isHealthyCopy = ({ fault: error, damage }: BackupCopy): boolean =>
  error === null && damage === null

/** Describes the damage if only damaged repositories have the newest backup. Returns null otherwise. */
export function findDamage(record: VolumeRecord | null): string | null {
  const copies = record?.copies ?? []
  const damaged = copies.find(({ damage }) => damage !== null)
  if (damaged === undefined || copies.some(isHealthyCopy)) return null
  return `the repository on ${damaged.place} is damaged, and no undamaged one has the backup: ${damaged.damage}`
}

/** Returns a fencing token that changes whenever a volume operation is requested, taken over or cancelled. */
export const epochOf = (record: VolumeRecord | null): string =>
  record?.order ? `${record.order.id} ${record.order.by}` : `${record?.outcome?.id} ${record?.cancellation}`

export const isCancellable = ({ step, isOneWay }: StoredVolumeRequest): boolean =>
  step !== 'swap' && step !== 'bind' && !isOneWay
