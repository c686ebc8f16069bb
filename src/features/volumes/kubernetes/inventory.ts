/** Lists the cluster's PersistentVolumes, and determines which of them muster can back up. */
import * as z from 'zod'
import { compareText } from '../../../core/base/ids.ts'
import { type ApiRequester, listObjects } from '../../../host/distribution/kubernetes/objects.ts'
import { metadataSchema } from '../../../host/distribution/kubernetes/schemas.ts'
import { persistentVolumeSchema } from '../../../host/observe/health/workload-schemas.ts'
import type { DeletedVolume } from '../core/deleted-volumes.ts'
import type { NamedReason } from '../core/listing.ts'
import { type BackupPolicy, parseBackupPolicy } from '../core/policy.ts'
import { type LocalVolume, wholeObjectSchema } from '../core/record.ts'
import { RESERVED_ANNOTATION } from '../core/reservation.ts'
import type { ClaimedDirectory } from '../core/targets.ts'
import { readClaims } from './claims.ts'
import { readRecords, recordName } from './records.ts'

export interface Inventory {
  readonly volumes: readonly LocalVolume[]
  /** The PersistentVolumes that muster cannot back up, each with the reason. */
  readonly skippedVolumes: readonly NamedReason[]
  /** The volumes that still have a stored backup state (a record), but no longer a claim. */
  readonly deleted: readonly DeletedVolume[]
  /** The directories that claims of any kind use, and those that running jobs are filling for them. */
  readonly directories: readonly ClaimedDirectory[]
}

const detailsSchema = z.object({
  metadata: metadataSchema,
  spec: z.object({
    volumeMode: z.string().optional(),
    hostPath: z.object({}).optional(),
    csi: z.object({ driver: z.string() }).optional(),
  }),
})

/** Kubernetes adds the claim's UID when it binds the volume. */
const reservedSchema = z.object({
  metadata: z.object({ annotations: z.object({ [RESERVED_ANNOTATION]: z.string() }) }),
  spec: z.object({ claimRef: z.object({ uid: z.never().optional() }) }),
})

export const isReservedVolume = (object: object | undefined): boolean =>
  reservedSchema.safeParse(object).success

/** A backup of a reserved volume would hide the deleted claim's last backup. */
const NO_BACKUPS: BackupPolicy = { method: null, hasFailover: false, annotationError: null }

export async function readInventory(api: ApiRequester): Promise<Inventory> {
  const records = new Map((await readRecords(api)).map((record) => [record.volume, record]))
  const existingObjects = await listObjects(api, '/api/v1/persistentvolumes', wholeObjectSchema)
  // A running restore or move temporarily deletes its PersistentVolume from Kubernetes. Add the copies that those
  // operations have saved in their request (`order`), so that their volumes are still listed.
  const savedObjects = [...records.values()].flatMap(({ order }) => (order === null ? [] : [order.object]))
  const objects = new Map(
    [...existingObjects, ...savedObjects].map((object) => [
      detailsSchema.parse(object).metadata.name,
      object,
    ]),
  )

  const claims = new Map(
    (objects.size === 0 ? [] : await readClaims(api)).map((claim) => [claim.claim, claim]),
  )
  // A PersistentVolume can be reserved for a claim that is bound to another one.
  const isClaimed = (name: string, claim: string): boolean =>
    ['', name].some((own) => own === claims.get(claim)?.volumeName)
  // A volume that a rollback fills before it creates the claim is listed, so that it can be restored.
  const isReserved = (name: string, claim: string): boolean =>
    !claims.has(claim) && isReservedVolume(objects.get(name))

  const volumes: LocalVolume[] = []
  const skippedVolumes: NamedReason[] = []
  for (const [name, object] of objects) {
    const { claim, machine, path } = persistentVolumeSchema.parse(object)
    const record = records.get(name)
    const reason = unsupportedReason(detailsSchema.parse(object))
    if (claim === null || !(isClaimed(name, claim) || isReserved(name, claim) || record?.order)) {
      skippedVolumes.push({ name, why: 'no claim uses it' })
    } else if (reason !== null || machine === null || path === null) {
      skippedVolumes.push({ name: claim, why: reason ?? 'it is not a directory on one machine' })
    } else {
      volumes.push({
        name,
        claim,
        machine,
        path,
        object,
        policy: isReserved(name, claim)
          ? NO_BACKUPS
          : parseBackupPolicy(
              claims.get(claim)?.metadata.annotations ?? {},
              claims.get(claim)?.metadata.labels,
            ),
        record: record?.claim === claim ? record : null,
      })
    }
  }

  // The records that remain are those without a claim. A volume whose job has outlived its claim is in both lists.
  for (const { name, claim } of volumes)
    if (isClaimed(name, claim) || isReserved(name, claim)) records.delete(name)
  const deleted = [...records].map(([name, record]) => ({
    name,
    claim: record.claim,
    record,
    configMap: recordName(name),
    isRetained: objects.has(name),
  }))

  const claimOfVolume = new Map(claims.values().map(({ claim, volumeName }) => [volumeName, claim]))
  // A reserved volume is still named by the temporary claim for which it was provisioned.
  for (const { name } of volumes) claimOfVolume.delete(name)
  const directories = [
    ...existingObjects.flatMap((object) => {
      const { name, machine, path } = persistentVolumeSchema.parse(object)
      const claim = claimOfVolume.get(name)
      return claim === undefined || path === null ? [] : { claim, machine, path }
    }),
    ...volumes.flatMap(({ claim, machine, path, record }) => [
      { claim, machine, path },
      { claim, machine: record?.order?.to ?? machine, path },
    ]),
  ]
  return {
    volumes: volumes.sort((a, b) => compareText(a.claim, b.claim)),
    skippedVolumes,
    deleted,
    directories,
  }
}

/** Whether a PersistentVolume is a directory on one machine that muster can back up. */
export function isLocalDirectory(object: object): boolean {
  const { machine, path } = persistentVolumeSchema.parse(object)
  return machine !== null && path !== null && unsupportedReason(detailsSchema.parse(object)) === null
}

function unsupportedReason({ metadata, spec }: z.infer<typeof detailsSchema>): string | null {
  if (spec.csi !== undefined) return `it belongs to the driver ${spec.csi.driver}`
  if (spec.volumeMode === 'Block') return 'it is a block device'
  // Back up a hostPath volume only if a provisioner created it. Others may be system directories such as /var/log.
  return spec.hostPath !== undefined && !('pv.kubernetes.io/provisioned-by' in metadata.annotations)
    ? 'it is a hostPath'
    : null
}
