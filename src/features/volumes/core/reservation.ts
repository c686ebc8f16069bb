/**
 * Defines the reservation of a volume for a deleted claim that is about to be created again. A reserved volume can be
 * restored while no claim, and so no pod, can use it. Kubernetes binds it as soon as the claim exists.
 */
import * as z from 'zod'
import type { Inferred } from '../../../core/base/inferred.ts'
import { claimSchema } from './record.ts'
import { hasShrunk, type LocatedSnapshot, newestFirst, preferring } from './snapshots.ts'

/** Marks a PersistentVolume as reserved. The value is the digest of the claim's spec for which it was provisioned. */
export const RESERVED_ANNOTATION = 'muster.dev/reserved-for-restore'
/** local-path runs a helper pod for each volume, whose image may have to be pulled first. */
export const PROVISION_TIMEOUT_MS = 3 * 60_000

const nameSchema = z.string().max(253)
const selectorSchema = z.object({
  matchLabels: z.record(z.string(), nameSchema).nullish(),
  matchExpressions: z
    .array(z.object({ key: z.string(), operator: nameSchema, values: z.array(nameSchema).nullish() }))
    .nullish(),
})

/** The fields of a PersistentVolumeClaim's spec that determine its volume. */
export const claimSpecSchema = z.object({
  accessModes: z.array(nameSchema).max(4),
  resources: z.object({ requests: z.object({ storage: nameSchema.or(z.number()) }) }),
  selector: selectorSchema.nullish(),
  storageClassName: nameSchema.nullish(),
  volumeMode: nameSchema.nullish(),
  volumeName: nameSchema.nullish(),
})
export type ClaimSpec = Inferred<typeof claimSpecSchema>

export const reservationRequestSchema = z.strictObject({
  claim: claimSchema,
  spec: claimSpecSchema,
  /** The machine that should get the volume, or null to only ask for the state. */
  machine: nameSchema.nullable(),
})
export type ReservationRequest = Inferred<typeof reservationRequestSchema>

export const reservationStateSchema = z.enum([
  /** The claim exists, or a volume with its data is waiting for it. */
  'has-data',
  'terminating',
  'no-volume',
  /** A volume is reserved, but no restore of it has succeeded yet. */
  'empty',
])
export type ReservationState = z.infer<typeof reservationStateSchema>

/** Chooses the backup with a deleted claim's last data. `doubt` says why the user must choose instead. */
export function lastBackupOf(
  backups: readonly LocatedSnapshot[],
  cluster: string,
): { readonly backup: LocatedSnapshot; readonly doubt: string | null } | null {
  const sorted = preferring(newestFirst(backups), (snapshot) => snapshot.cluster === cluster)
  const [backup] = sorted
  if (backup === undefined) return null

  const ofEarlierVolume = sorted.find(({ volume }) => volume !== backup.volume)
  if (hasShrunk(backup) || hasShrunk({ bytes: backup.bytes, baseline: ofEarlierVolume?.bytes ?? 0 })) {
    return { backup, doubt: 'its last backup is almost empty compared with an earlier one' }
  }
  if (backup.cluster !== cluster) return { backup, doubt: 'its backups were made by another cluster' }
  return { backup, doubt: backup.kind === 'unfit' ? 'its last backup may be inconsistent' : null }
}
