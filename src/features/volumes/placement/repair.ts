/**
 * Gives a claim its newest directory back after the datastore has gone back. Every step can be repeated. A server first
 * marks the stored placement, which stops any server that began the same repair earlier, and all jobs.
 */

import { randomUUID } from 'node:crypto'
import { KubernetesApiError } from '../../../host/distribution/kubernetes/api-error.ts'
import { deletePod } from '../../../host/distribution/kubernetes/pods.ts'
import type { BackupServer } from '../backup-server/backup-server.ts'
import { withDeadline } from '../backup-server/deadlines.ts'
import { isSameDirectory } from '../core/copies.ts'
import {
  afterRewind,
  type ClaimFacts,
  chooseRepair,
  type Placement,
  renewed,
  toWaitingVolume,
} from '../core/placement.ts'
import { isAlive, machineNamed, type VolumeRecord } from '../core/record.ts'
import { bindVolume, deleteVolumeObject, replaceVolume, triggerClaimRebind } from '../kubernetes/binding.ts'
import { type StoredClaim, setVolumeName } from '../kubernetes/claims.ts'
import { type PlacementObject, readPlacement, writePlacement } from '../kubernetes/placements.ts'
import { podsUsing } from '../kubernetes/pods.ts'
import { changeRecord } from '../kubernetes/records.ts'

const LOOK_TIMEOUT_MS = 5_000

export interface ObservedClaim extends ClaimFacts, PlacementObject {
  readonly claim: StoredClaim | null
}

/** Returns the placement that ends the repair, and the version of the ConfigMap to which it must be written. */
export async function repairPlacement(
  server: BackupServer,
  newest: Placement,
  facts: ObservedClaim,
): Promise<{ placement: Placement; version: string }> {
  const { api, log } = server
  const { claim, machine, path } = newest
  // The claim may have been deleted just before the datastore stopped. An interrupted repair keeps its first answer,
  // because it may already have deleted the PersistentVolume.
  const isResumed = facts.isRepairing && newest === facts.placement
  const isDeleted = newest.isDeleted || (!isResumed && (await isMissing(server, newest)))
  const placement = { ...afterRewind(newest), isDeleted }
  const repair = chooseRepair(placement, facts)

  const version = await writePlacement(api, facts.version, placement, { isRepairing: true })
  const confirmLease = async (): Promise<void> => {
    if ((await readPlacement(api, facts.cluster, claim)).version === version) return
    throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'another server has taken over', 409)
  }

  if (repair.kind === 'replace') {
    const { replacement, volume: name } = repair
    const object = { ...replacement, metadata: { ...replacement.metadata, name } }
    const bound = toVolumeObject({ claim, object }, facts.claim?.metadata.uid ?? null)
    await replaceVolume(api, bound, confirmLease, () => deletePods(server, claim, null))
    log('info', 'volume.rebound', { claim, storage: replacement.metadata.name })
  }
  if (repair.kind === 'none' || repair.kind === 'replace') {
    return { placement: renewed({ ...placement, isDeleted: true }, facts.epoch), version }
  }

  const name = repair.kind === 'rebind' ? repair.volume : placement.object.metadata.name
  const repaired = {
    ...placement,
    object: { ...placement.object, metadata: { ...placement.object.metadata, name } },
  }
  if (repair.kind === 'reserve') {
    await bindVolume(api, toVolumeObject(repaired, null), machine, machine, confirmLease)
    log('info', 'volume.reserved', { claim, machine, path })
  } else {
    if (name !== placement.object.metadata.name && facts.objects.has(placement.object.metadata.name)) {
      await deleteVolumeObject(api, placement.object, confirmLease)
    }
    await rebind(server, repaired, facts, confirmLease)
  }
  return { placement: renewed(repaired, facts.epoch), version }
}

/** Whether the machine says that it lacks the directory. An unreachable machine may still have it. */
async function isMissing(server: BackupServer, { machine, path }: Placement): Promise<boolean> {
  const peer = machineNamed(server.view(), machine)
  if (!peer?.alive) return false
  const state = await withDeadline(server, LOOK_TIMEOUT_MS, new AbortController().signal, (signal) =>
    server.call(peer, 'look', { path }, signal),
  ).catch(() => null)
  return state === 'missing'
}

/** Without a UID, the PersistentVolume is reserved for the next claim of that name. */
function toVolumeObject({ claim, object }: Pick<Placement, 'claim' | 'object'>, uid: string | null): object {
  const [namespace, name] = claim.split('/')
  const claimRef = { apiVersion: 'v1', kind: 'PersistentVolumeClaim', namespace, name, ...(uid && { uid }) }
  const { spec } = uid === null ? toWaitingVolume(object) : object
  return { ...object, spec: { ...spec, claimRef } }
}

async function rebind(
  server: BackupServer,
  placement: Placement,
  { claim: storedClaim, volume }: ObservedClaim,
  confirmLease: () => Promise<void>,
): Promise<void> {
  const { api, clock, log } = server
  const { claim, machine, path } = placement
  const object = toVolumeObject(placement, storedClaim?.metadata.uid ?? null)
  // Without a claim, the volume may still have the mark of a rollback's empty volume, so it is created again.
  const isElsewhere = volume === null || !isSameDirectory(volume, placement) || storedClaim === null

  await confirmLease()
  await changeRecord(server, { name: placement.object.metadata.name, claim, record: null }, (record) => ({
    ...endedJob(record, volume?.record?.order?.id),
    cluster: placement.cluster,
    // The restored record may describe a backup that has been pruned, so a new backup is due.
    triedAt: null,
    cancellation: randomUUID(),
    left: [...new Set([...record.left, ...formerMachines(placement), record.order?.to ?? machine])].filter(
      (name) => name !== machine,
    ),
    ...(isElsewhere && { since: clock.now(), fault: null, isEstablished: true }),
    // The backups of another directory say nothing about this one.
    ...(volume?.path !== path && { backup: null, baseline: undefined, copies: [], copiedAt: {} }),
  }))

  if (isElsewhere) {
    await deleteVolumeObject(api, object, confirmLease)
    await deletePods(server, claim, null)
  }
  await bindVolume(api, object, machine, machine, confirmLease)
  if (storedClaim?.volumeName === '') await setVolumeName(api, storedClaim, placement.object.metadata.name)
  // The scheduler may have placed another pod by the old PersistentVolume.
  await deletePods(server, claim, machine)

  if (isElsewhere) {
    log('info', 'volume.rebound', { claim, machine, path })
    // Errors are ignored, because Kubernetes rebinds the claim later anyway.
    void triggerClaimRebind(api, clock, claim).catch(() => undefined)
  }
}

/** Deletes the claim's scheduled pods, except those on the machine `spared`. */
async function deletePods({ api, view }: BackupServer, claim: string, spared: string | null): Promise<void> {
  for (const pod of await podsUsing(api, claim)) {
    if (pod.machine === null || pod.machine === spared) continue
    // Force the deletion if no kubelet will confirm it, because a StatefulSet would wait forever.
    await deletePod(api, pod, isAlive(view(), pod.machine) ? {} : { gracePeriodSeconds: 0 })
  }
}

const formerMachines = ({ former, path }: Placement): string[] =>
  former.flatMap((directory) => (directory.path === path ? directory.machine : []))

/** Ends the job with the ID `id`, which the restored datastore has brought back. */
function endedJob({ order, claim }: VolumeRecord, id: string | undefined): Partial<VolumeRecord> {
  if (order === null || order.id !== id) return {}
  const message = `the ${order.kind} of ${claim} was ended by a datastore restore`
  return { order: null, outcome: { id, ok: false, message, hint: 'see `muster volume list`' } }
}
