/** Keeps the placements in Kubernetes and on the servers' disks in step, as core/placement.ts decides. */

import * as z from 'zod'
import type { HostProblem } from '../../../core/base/problem.ts'
import { hasStatus } from '../../../host/distribution/kubernetes/api-error.ts'
import { listObjects } from '../../../host/distribution/kubernetes/objects.ts'
import { section, text } from '../../../host/distribution/kubernetes/schemas.ts'
import { persistentVolumeSchema } from '../../../host/observe/health/workload-schemas.ts'
import { type BackupServer, wakeServers } from '../backup-server/backup-server.ts'
import { isSameDirectory, type Origin, UNKNOWN_ORIGIN } from '../core/copies.ts'
import {
  isSettled,
  newestPlacement,
  nextPlacementAction,
  type PlacementAction,
  placedOn,
} from '../core/placement.ts'
import { type LocalVolume, wholeObjectSchema } from '../core/record.ts'
import { toErrorReason, VolumeError } from '../errors.ts'
import { VOLUMES_PATH } from '../kubernetes/binding.ts'
import { readClaims } from '../kubernetes/claims.ts'
import { isLocalDirectory, readInventory } from '../kubernetes/inventory.ts'
import { readPairings } from '../kubernetes/pairings.ts'
import {
  deletePlacement,
  NO_PLACEMENT,
  readPlacement,
  readPlacements,
  writePlacement,
} from '../kubernetes/placements.ts'
import { type ObservedClaim, repairPlacement } from './repair.ts'

export interface PlacementPass {
  /** False if Kubernetes and the servers' disks already agreed about every claim. */
  readonly hadWork: boolean
  readonly hasJobs: boolean
  readonly problems: readonly HostProblem[]
}

/** Runs one pass over all claims. Any number of servers may do so at once. */
export async function reconcilePlacements(server: BackupServer): Promise<PlacementPass> {
  let claims = await observeClaims(server)
  // Another server may know of a newer placement, if the datastore went back without a new epoch.
  if (claims.some((facts) => nextPlacementAction(facts) !== null)) {
    await server.placements.refresh()
    claims = await observeClaims(server)
  }

  let hadWork = false
  const problems: HostProblem[] = []
  for (const facts of claims) {
    const action = nextPlacementAction(facts)
    if (action === null) continue
    hadWork = true
    await carryOut(server, action, facts).catch((error: unknown) => {
      // A conflict means that another server is doing the same work.
      if (!hasStatus(error, 404, 409)) problems.push(placementProblem(action, error))
    })
  }
  return { hadWork, hasJobs: claims.some(({ volume }) => volume?.record?.order), problems }
}

async function carryOut(server: BackupServer, action: PlacementAction, facts: ObservedClaim): Promise<void> {
  const { api, placements } = server
  if (action.kind === 'drop') {
    await placements.publish(action.placement)
    return await deletePlacement(api, facts.version, action.placement.claim)
  }

  const { placement, version } =
    action.kind === 'repair'
      ? await repairPlacement(server, action.placement, facts)
      : { ...facts, ...action }
  await writePlacement(api, version, placement)
  await placements.publish(placement)
  if (!isSettled(facts)) wakeServers(server)
}

function placementProblem({ placement: { claim, machine } }: PlacementAction, error: unknown): HostProblem {
  return {
    code: `volume.not-placed.${claim}`,
    message: `muster cannot record that the newest data of ${claim} is on ${machine}: ${toErrorReason(error).message}`,
    hint: 'muster keeps trying. Check the servers with `muster status`, and that no admission policy refuses changes to PersistentVolumes',
  }
}

const claimRefSchema = z.object({ spec: section({ claimRef: section({ uid: text }) }) })

async function observeClaims({ api, placements, view }: BackupServer): Promise<ObservedClaim[]> {
  const { cluster } = view()
  const epoch = placements.epoch()
  const onDisk = await placements.local()
  // Read the placements before the volumes. A decision about outdated volumes then fails its compare-and-swap.
  const stored = await readPlacements(api, cluster)
  for (const { placement } of stored.values()) {
    if (placement !== null) await placements.keep(placement)
  }

  const { volumes } = await readInventory(api)
  const names = new Set([...onDisk.keys(), ...stored.keys(), ...volumes.map(({ claim }) => claim)])
  if (names.size === 0) return []

  const claims = new Map((await readClaims(api)).map((claim) => [claim.claim, claim]))
  const objects = new Map(
    (await listObjects(api, VOLUMES_PATH, wholeObjectSchema)).map((object) => {
      const { name, claim } = persistentVolumeSchema.parse(object)
      return [name, { claim, object, isReserved: claimRefSchema.parse(object).spec.claimRef.uid === '' }]
    }),
  )

  const otherStorageOf = (claim: string): object | null => {
    const object = objects.get(claims.get(claim)?.volumeName ?? '')?.object
    return object === undefined || isLocalDirectory(object) ? null : object
  }

  return [...names].map((name) => ({
    ...(stored.get(name) ?? NO_PLACEMENT),
    onDisk: onDisk.get(name) ?? null,
    epoch,
    cluster,
    claim: claims.get(name) ?? null,
    volume: volumes.find(({ claim }) => claim === name) ?? null,
    otherStorage: otherStorageOf(name),
    objects,
  }))
}

/** Throws if the datastore has gone back, and the claim's volume has not been checked since. */
export async function requireSettled({ api, placements, view }: BackupServer, claim: string) {
  const { cluster } = view()
  const epoch = placements.epoch()
  const onDisk = (await placements.local()).get(claim) ?? null
  const facts = { ...(await readPlacement(api, cluster, claim)), onDisk, epoch, cluster }
  if (isSettled(facts)) return facts

  throw new VolumeError(
    `the datastore was restored, and muster has not yet found the newest data of ${claim}`,
    'try again in a few seconds; `muster status` shows any problem',
  )
}

/** Records that a job has put the volume's data on `machine`. The app must not start there before this returns. */
export async function commitPlacement(
  server: BackupServer,
  volume: LocalVolume,
  machine: string,
  confirmLease: () => Promise<void>,
): Promise<void> {
  const facts = await requireSettled(server, volume.claim)
  const placement = placedOn(machine, volume, facts, await originAfterJob(server, volume))
  await confirmLease()
  await writePlacement(server.api, facts.version, placement)
  await server.placements.publish(placement)
}

/** Returns what the volume's directory is once its running job has put the data elsewhere. */
async function originAfterJob({ api }: BackupServer, { record }: LocalVolume): Promise<Origin> {
  const job = record?.order
  if (job?.kind === 'restore') return { reason: 'replaced' }
  if (job?.kind !== 'move') return UNKNOWN_ORIGIN
  if (job.pairing === undefined) return { reason: 'move' }

  const pairing = (await readPairings(api)).pairings.find(({ id }) => id === job.pairing)
  if (pairing?.move === 'handover') return { reason: 'move' }
  return pairing?.move === 'failover'
    ? { reason: 'failover', lostWrites: pairing.lostWrites }
    : UNKNOWN_ORIGIN
}

/** Returns why the volume's directory on `machine` is outdated, for the call `retire`. */
export async function readOrigin(
  server: BackupServer,
  { claim, path }: LocalVolume,
  machine: string,
): Promise<Origin> {
  const former = newestPlacement(await requireSettled(server, claim))?.former ?? []
  return former.find((directory) => isSameDirectory(directory, { machine, path }))?.origin ?? UNKNOWN_ORIGIN
}
