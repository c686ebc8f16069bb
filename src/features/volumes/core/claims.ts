/**
 * Decides which PersistentVolumeClaims a deletion destroys, when a deleted claim may go, and which backups of a
 * recreated claim a restore passes over.
 */

import * as z from 'zod'
import type { DepartedMember } from '../../../core/plan/plan.ts'
import { BACKUP_ANNOTATION } from './policy.ts'
import { awaitsRecovery, type ClusterView, claimSchema, findDamage, type LocalVolume } from './record.ts'
import type { Snapshot } from './snapshots.ts'

export const claimStateSchema = z.object({
  claim: claimSchema,
  /** The objects whose deletion also deletes the claim, as {@link parentKey} names them. */
  parents: z.array(z.string()).readonly(),
  /** True if the claim is terminating. */
  isDeleted: z.boolean(),
  /** True if a terminating claim is mounted by a pod that is not terminating. */
  isInUse: z.boolean(),
  /** True if an annotation disables the claim's backups. */
  isBackupDisabled: z.boolean().optional(),
  /** A pod that delays the final backup of a terminating claim, as "POD on MACHINE". */
  pod: z.string().optional(),
  /** Why the final backup of a terminating claim has failed. */
  error: z.string().nullable(),
})
export type ClaimState = z.infer<typeof claimStateSchema>

export interface DeletedObject {
  readonly kind: string
  readonly namespace: string | null
  readonly name: string
}

const OWNS_NO_CLAIM =
  /^(ConfigMap|Secret|Service|ServiceAccount|Ingress|Deployment|DaemonSet|(Cron)?Job|(Cluster)?Role(Binding)?|NetworkPolicy|PodDisruptionBudget)$/

/**
 * Whether deleting the object may delete a claim. Other objects can be deleted even if no server can list the claims.
 */
export const mayOwnClaims = ({ kind }: DeletedObject): boolean => !OWNS_NO_CLAIM.test(kind)

/**
 * Returns the key by which a claim refers to an object that owns it. A claim names its Helm release but not the
 * HelmChart's namespace, and its owner's API group but not the CRD, so the key omits those.
 */
export function parentKey({ kind, namespace, name }: DeletedObject): string {
  if (kind === 'CustomResourceDefinition') return `${kind} ${name.slice(name.indexOf('.') + 1)}`
  return ['Namespace', 'HelmChart', 'Addon'].includes(kind)
    ? `${kind} ${name}`
    : `${kind} ${namespace ?? 'default'}/${name}`
}

export function claimsDeletedWith(
  objects: readonly DeletedObject[],
  claims: readonly Pick<ClaimState, 'claim' | 'parents'>[],
): string[] {
  const keys = new Set(objects.map(parentKey))
  return claims.flatMap(({ claim, parents }) => (parents.some((key) => keys.has(key)) ? claim : []))
}

/**
 * Names the former machines that an operator has removed. A name can be reused, so its latest use counts.
 * @param departed the former members, oldest first
 */
export function removedMachines(
  departed: readonly Pick<DepartedMember, 'name' | 'why'>[],
  members: readonly { readonly name: string }[],
): string[] {
  const reasons = new Map(departed.map(({ name, why: reason }) => [name, reason]))
  for (const { name } of members) reasons.delete(name)
  return [...reasons].flatMap(([name, reason]) => (reason === 'dead' ? [] : name))
}

/**
 * Whether a terminating claim must stay for its final backup. That backup's request has the claim's UID as its ID, so
 * every server recognises its result.
 */
export function awaitsFinalBackup(volume: LocalVolume, uid: string, view: ClusterView): boolean {
  const { policy, record, machine } = volume
  // No command deletes such a claim without a flag. An operator annotates a held claim to give up its final backup.
  if (policy.method === null) return false
  if (record?.order) return true

  const hasData = !awaitsRecovery(volume, view) && !view.removed.includes(machine)
  const isSaved = record?.outcome?.id === uid && record.outcome.ok
  // Releases up to 0.6.0 report a backup into a damaged repository as a success.
  return hasData && (!isSaved || findDamage(record) !== null)
}

export function heldClaimHint(claim: string): string {
  const [namespace, name] = claim.split('/')
  return `muster keeps the claim, and keeps trying. To delete it without that backup, run \`muster kubectl annotate --overwrite -n ${namespace} pvc ${name} ${BACKUP_ANNOTATION}=none\` (on a server, plain kubectl)`
}

const NEW_VOLUME_WINDOW_MS = 3_600_000

/**
 * Returns the backups that a restore passes over by default. A recreated claim starts empty and is backed up at once, so
 * the scheduled backups of its first hour must not hide the last backup of the deleted claim. A wrong clock can end that
 * hour early, but cannot extend it while backups continue.
 */
export function backupsOfFreshVolume<T extends Snapshot>(
  backups: readonly T[],
  { name, record }: Pick<LocalVolume, 'name' | 'record'>,
  now: number,
): T[] {
  const volumeBackups = backups.filter(({ volume }) => volume === name)
  const times = [now, ...volumeBackups.map(({ at }) => at)]
  const isRecreated = backups.some(({ volume, cluster }) => volume !== name && cluster === record?.cluster)

  // Releases up to 0.5.0 record only the outcome of the last job.
  const isEstablished = record?.isEstablished === true || record?.outcome?.ok === true
  const isNew = Math.max(...times) - Math.min(...times) < NEW_VOLUME_WINDOW_MS
  return isRecreated && isNew && !isEstablished ? volumeBackups : []
}
