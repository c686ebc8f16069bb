/**
 * Reads what a leaving machine stores, and does the work that core/departure.ts asks for: a last backup of each volume,
 * and then the handover of each repository (rule 33 of docs/protocol.md).
 */
import { randomUUID } from 'node:crypto'
import * as z from 'zod'
import { joinNames } from '../../../core/base/join-names.ts'
import type { DepartingData, Departure } from '../../../core/membership/departure-data.ts'
import { listObjects } from '../../../host/distribution/kubernetes/objects.ts'
import { section, text } from '../../../host/distribution/kubernetes/schemas.ts'
import { persistentVolumeSchema } from '../../../host/observe/health/workload-schemas.ts'
import { OlderReleaseError } from '../calls.ts'
import { backupSetOf, type VolumeSet } from '../core/claim-sets.ts'
import type { VolumeCopy } from '../core/copies.ts'
import {
  type DepartureState,
  type Handover,
  type LastBackup,
  NO_WORK,
  planDeparture,
  recordsOfClaim,
  stayingServers,
} from '../core/departure.ts'
import { selectBackupServer } from '../core/jobs.ts'
import type { NamedReason } from '../core/listing.ts'
import { type LocalVolume, type Machine, type Reason, wholeObjectSchema } from '../core/record.ts'
import {
  backupsMissingFrom,
  rankServers,
  SERVER_COPIES,
  serversWithNewestBackup,
} from '../core/server-copies.ts'
import type { LocatedSnapshot } from '../core/snapshots.ts'
import { toErrorReason, VolumeError } from '../errors.ts'
import { VOLUMES_PATH } from '../kubernetes/binding.ts'
import { readClaimSet } from '../kubernetes/claim-sets.ts'
import { type Inventory, readInventory } from '../kubernetes/inventory.ts'
import { readPairings } from '../kubernetes/pairings.ts'
import { podsUsing, scheduledPodNames } from '../kubernetes/pods.ts'
import { changeRecord, readRecords } from '../kubernetes/records.ts'
import { findOnlyCopies } from '../standby/successors.ts'
import { totalTimeoutMs } from './back-up.ts'
import { type BackupServer, type JobContext, requireAliveMachine } from './backup-server.ts'
import { transferTimeoutMs, withDeadline } from './deadlines.ts'
import { findBackups } from './find-backups.ts'
import { copyLister } from './find-copies.ts'
import { withSnapshotsOf } from './second-copy.ts'
import { storeJob } from './store-job.ts'

/** Work can cause more work, for example if a scheduled backup lands on the leaving server meanwhile. */
const ROUNDS_MAX = 3
const ORDER_POLL_INTERVAL_MS = 1_000
/** A machine whose disk hangs still sends keepalives, so its RPCs never time out by themselves. */
const LIST_TIMEOUT_MS = 2 * 60_000

export async function describeDepartingVolumes(
  server: BackupServer,
  departure: Departure,
  signal: AbortSignal,
): Promise<DepartingData[]> {
  return planDeparture(await readState(server, departure, signal), NO_WORK).data
}

export async function saveDepartingVolumes(
  server: BackupServer,
  departure: Departure,
  job: JobContext,
): Promise<DepartingData[]> {
  const lastBackups = new Map<string, LastBackup>()
  const handovers = new Map<string, Handover>()

  for (let round = 0; ; round++) {
    const state = await readState(server, departure, job.signal)
    const { data, toBackUp, toHandOver } = planDeparture(state, { lastBackups, handovers })
    if (toHandOver.length === 0 || round === ROUNDS_MAX) return data

    for (const volume of toBackUp) {
      if (lastBackups.has(volume.name)) continue
      const set = backupSetOf(volume, await readClaimSet(server.api, volume, state.volumes), state.view)
      const lastBackup = await withDeadline(server, totalTimeoutMs(set), job.signal, (signal) =>
        makeLastBackup(server, set, { ...job, signal }),
      ).catch(toErrorReason)
      for (const { name } of set) lastBackups.set(name, lastBackup)
      job.signal.throwIfAborted()
    }

    for (const claim of toHandOver) handovers.set(claim, await handOver(server, claim, state, job))
  }
}

async function readState(
  server: BackupServer,
  departure: Departure,
  signal: AbortSignal,
): Promise<DepartureState> {
  const { api, view } = server
  const { kind, node, name, isReachable } = departure
  const machine = isReachable ? view().machines.find(({ id }) => id === node) : undefined

  const listRepositories = (leaving: Machine): Promise<readonly string[] | Reason> =>
    withDeadline(server, LIST_TIMEOUT_MS, signal, (deadline) =>
      server.call(leaving, 'repositories', null, deadline),
    ).catch(toErrorReason)

  const listDirectories = async (leaving: Machine): Promise<VolumeCopy[]> => {
    const listCopies = await copyLister(server)
    const { copies, unclaimed } = await withDeadline(server, LIST_TIMEOUT_MS, signal, (deadline) =>
      listCopies(leaving, true, deadline),
    )
    return [...copies, ...unclaimed]
  }

  const listOnlyCopies = (leaving: Machine): Promise<readonly string[] | Reason> =>
    withDeadline(server, LIST_TIMEOUT_MS, signal, (deadline) =>
      findOnlyCopies(server, leaving, deadline),
    ).catch(async (error: unknown) => {
      // muster 0.10.0 cannot list its copies, but is a standby only in a pairing.
      const hasNone =
        error instanceof OlderReleaseError &&
        !(await readPairings(api)).pairings.some(({ standby }) => standby.id === node)
      return hasNone ? [] : toErrorReason(error)
    })

  const repositories = machine ? await listRepositories(machine) : []
  const directories = machine && kind !== 'demote' ? await listDirectories(machine).catch(toErrorReason) : []
  const onlyCopies = machine && kind !== 'demote' ? await listOnlyCopies(machine) : []
  const inventory = await readInventory(api)

  const pods = new Map<string, string>()
  for (const { claim } of inventory.volumes.filter((volume) => volume.machine === name)) {
    const [pod] = scheduledPodNames(await podsUsing(api, claim))
    if (pod !== undefined) pods.set(claim, pod)
  }

  const unsupported = await readUnsupportedVolumes(server, name, inventory)
  return { ...inventory, departure, view: view(), unsupported, pods, repositories, directories, onlyCopies }
}

const reclaimPolicySchema = z.object({
  spec: section({ persistentVolumeReclaimPolicy: text }),
  status: section({ phase: text }),
})

/** Lists a machine's PersistentVolumes that muster cannot back up, except for those that are empty or being deleted. */
async function readUnsupportedVolumes(
  { api }: BackupServer,
  machine: string,
  { skippedVolumes }: Inventory,
): Promise<NamedReason[]> {
  if (skippedVolumes.length === 0) return []

  return (await listObjects(api, VOLUMES_PATH, wholeObjectSchema)).flatMap((object) => {
    const volume = persistentVolumeSchema.parse(object)
    const { spec, status } = reclaimPolicySchema.parse(object)
    const skipped = skippedVolumes.find(({ name }) => name === volume.name || name === volume.claim)
    // A volume that is reserved for a claim is `Available` too, but has data.
    const isDispensable =
      volume.claim === null &&
      (status.phase === 'Available' || spec.persistentVolumeReclaimPolicy === 'Delete')
    if (skipped === undefined || volume.machine !== machine || isDispensable) return []
    return volume.path === null ? skipped : { ...skipped, name: `${skipped.name} at ${volume.path}` }
  })
}

/** Has a backup server back up a set of volumes, and waits for the result. */
async function makeLastBackup(
  server: BackupServer,
  set: VolumeSet,
  { signal, report }: JobContext,
): Promise<LastBackup> {
  const { api, clock } = server
  const id = randomUUID()
  const progressText = `making the last backup of ${joinNames(set.map(({ claim }) => claim))}`
  const readVolumes = async (): Promise<LocalVolume[]> => {
    const records = await readRecords(api)
    return set.map((volume) => ({
      ...volume,
      record: records.find((record) => record.volume === volume.name) ?? null,
    }))
  }

  report(progressText)
  let volumes = await readVolumes()
  while (volumes.some(({ record }) => record?.order?.kind === 'save')) {
    await clock.sleep(ORDER_POLL_INTERVAL_MS, signal)
    volumes = await readVolumes()
  }

  const executor = selectBackupServer(set[0], server.view())
  if (executor === null) throw new VolumeError('no server is ready to back it up', 'see `muster status`')

  // If the drain has left a pod running, back up as usual. That is the best backup for an operator who goes on anyway.
  const pods = await Promise.all(set.map(({ claim }) => podsUsing(api, claim)))
  const [pod = null] = scheduledPodNames(pods.flat())
  const task = { id, kind: 'save', to: set[0].machine, isFinal: pod === null } as const
  await storeJob(server, volumes, executor.id, () => task, signal)

  for (;;) {
    const records = (await readVolumes()).map(({ record }) => record)
    const order = records.find((record) => record?.order?.id === id)?.order
    if (order) {
      report(`${progressText}: ${order.progress}`)
      await clock.sleep(ORDER_POLL_INTERVAL_MS, signal)
      continue
    }

    const outcomes = records.flatMap((record) => (record?.outcome?.id === id ? record.outcome : []))
    const failure = outcomes.find(({ ok }) => !ok)
    if (failure !== undefined) return { message: failure.message, hint: failure.hint }

    // The backups of a set have the same time.
    const at = records[0]?.backup?.at
    if (outcomes.length === set.length && at !== undefined) return { at, pod }
    throw new VolumeError('another job took the place of its last backup', 'run the command again')
  }
}

/** Copies a claim's backups to two servers that stay, which then read all their data back. */
async function handOver(
  server: BackupServer,
  claim: string,
  state: DepartureState,
  { signal, report }: JobContext,
): Promise<Handover> {
  const leaving = requireAliveMachine(server, state.departure.name)
  const volume = state.volumes.find((candidate) => candidate.claim === claim)
  const [record = null] = recordsOfClaim(state, claim)
  report(`handing over the backups of ${claim}`)

  const stored = await withDeadline(server, LIST_TIMEOUT_MS, signal, (deadline) =>
    server.call(leaving, 'snapshots', { claim }, deadline),
  ).catch(toErrorReason)
  let failure = 'message' in stored ? stored : null
  const snapshots = 'message' in stored ? null : stored
  let backups = withSnapshotsOf(
    leaving,
    snapshots ?? [],
    (await findBackups(server, claim, signal, true)).backups,
  )

  const verifiedIds: string[] = []
  let completeCount = 0
  const candidates = stayingServers({ ...state, view: server.view() })
  for (const target of rankServers(candidates, { record, machine: volume?.machine ?? null }, backups)) {
    if (completeCount === SERVER_COPIES) break
    report(`handing over the backups of ${claim} to ${target.name}`)
    const missing = backupsMissingFrom(target, backups)
    const request = {
      claim,
      missing,
      template: record?.template,
      copy: null,
      isHandover: true,
      isUrgent: true,
    }

    try {
      const result = await withDeadline(
        server,
        transferTimeoutMs({ name: claim, claim, record }),
        signal,
        (deadline) => server.call(target, 'replicate', request, deadline),
      )
      backups = withSnapshotsOf(target, result.snapshots, backups)
      verifiedIds.push(target.id)
      if (result.failure === null) completeCount += 1
      failure ??= result.failure
    } catch (error) {
      signal.throwIfAborted()
      failure ??= toErrorReason(error)
    }
  }

  const serverCopies = backups.filter((snapshot) => verifiedIds.includes(snapshot.server))
  await recordCopies(server, claim, serverCopies)

  const offSite = completeCount > 0 ? [] : (await findBackups(server, claim, signal)).backups
  return {
    stored: snapshots,
    copies: [...serverCopies, ...offSite.filter(({ store }) => store !== 'server')],
    failure,
  }
}

/** Adds the servers that now have the newest backup to the claim's records, so that one of them takes over. */
async function recordCopies(
  server: BackupServer,
  claim: string,
  copies: readonly LocatedSnapshot[],
): Promise<void> {
  for (const record of (await readRecords(server.api)).filter((candidate) => candidate.claim === claim)) {
    await changeRecord(server, { name: record.volume, claim, record }, (current) => {
      const newest = copies.filter((copy) => copy.volume === current.volume && copy.at === current.backup?.at)
      const at = newest[0]?.at
      if (at === undefined) return {}

      const ids = newest.map((copy) => copy.server)
      const knownIds = serversWithNewestBackup(current, server.view()).map(({ id }) => id)
      return { storedOn: { at, servers: [...new Set([...knownIds, ...ids])] } }
    })
  }
}
