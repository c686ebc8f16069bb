/**
 * Describes what becomes of the volumes and volume backups on a leaving machine, and which of them muster must still copy
 * (rule 33 of docs/protocol.md).
 */
import { joinNames } from '../../../core/base/join-names.ts'
import type { DepartingData, Departure } from '../../../core/membership/departure-data.ts'
import { originText, type VolumeCopy } from './copies.ts'
import type { DeletedVolume } from './deleted-volumes.ts'
import { jobsNeedingDisk } from './jobs.ts'
import type { NamedReason } from './listing.ts'
import { BACKUP_ANNOTATION } from './policy.ts'
import { existingBackupTime, isNewestBackupLost } from './protection.ts'
import {
  awaitsRecovery,
  type ClusterView,
  isAlive,
  type LocalVolume,
  type Machine,
  type Reason,
  type VolumeRecord,
} from './record.ts'
import { backupKey, retainedBackups, serversWithNewestBackup } from './server-copies.ts'
import type { LocatedSnapshot, Snapshot } from './snapshots.ts'
import { survivesLossOf } from './standby-status.ts'

export interface DepartureState {
  readonly departure: Departure
  readonly view: ClusterView
  readonly volumes: readonly LocalVolume[]
  readonly deleted: readonly DeletedVolume[]
  /** The PersistentVolumes on the machine that muster cannot back up. */
  readonly unsupported: readonly NamedReason[]
  /** A pod that is running with each of the machine's volumes, by claim. */
  readonly pods: ReadonlyMap<string, string>
  /** The claims that have a repository on the machine, or why they are unknown. */
  readonly repositories: readonly string[] | Reason
  /** The set-aside and unclaimed directories on the machine, or why they are unknown. */
  readonly directories: readonly VolumeCopy[] | Reason
  /** The paths of the volumes whose newest data may be only in the machine's standby copy, or why they are unknown. */
  readonly onlyCopies: readonly string[] | Reason
}

/** The backup that muster made after the drain, or why it failed. `pod` was running when the backup began. */
export type LastBackup = { readonly at: number; readonly pod: string | null } | Reason

/** The result of copying a claim's backups to the servers that stay. */
export interface Handover {
  /** The backups on the leaving machine, or null if they could not be listed. */
  readonly stored: readonly Snapshot[] | null
  /** The backups on the servers whose repositories were read back in full, and those off site. */
  readonly copies: readonly LocatedSnapshot[]
  readonly failure: Reason | null
}

export interface DepartureWork {
  /** By the name of the PersistentVolume. */
  readonly lastBackups: ReadonlyMap<string, LastBackup>
  /** By claim. */
  readonly handovers: ReadonlyMap<string, Handover>
}

export const NO_WORK: DepartureWork = { lastBackups: new Map(), handovers: new Map() }

export interface DeparturePlan {
  readonly data: DepartingData[]
  readonly toBackUp: readonly LocalVolume[]
  /** The claims whose backups must be copied to the servers that stay, after those last backups. */
  readonly toHandOver: readonly string[]
}

export const stayingServers = ({ departure, view }: Pick<DepartureState, 'departure' | 'view'>): Machine[] =>
  view.machines.filter(({ id, isServer }) => isServer && id !== departure.node)

export const recordsOfClaim = ({ volumes, deleted }: DepartureState, claim: string): VolumeRecord[] =>
  [...volumes, ...deleted].flatMap((volume) => (volume.claim === claim ? (volume.record ?? []) : []))

const atRisk = (message: string, hint: string): DepartingData => ({ state: 'at-risk', message, hint })
const timeText = (at: number): string => `${new Date(at).toISOString().slice(0, 19)}Z`

const NO_TARGET_HINT = 'add another server, or configure an off-site folder or bucket (docs/backups.md)'

export function planDeparture(state: DepartureState, work: DepartureWork): DeparturePlan {
  const { departure, view, volumes, repositories } = state
  // A demoted server stays in the cluster with its volumes.
  const keepsVolumes = departure.kind === 'demote'
  const ownVolumes = keepsVolumes ? [] : volumes.filter(({ machine }) => machine === departure.name)
  const otherData = [
    ...(keepsVolumes ? [] : [...describeStandbyCopies(state), ...describeOtherData(state)]),
    ...describeLostFailover(state),
  ]
  if (!departure.isReachable) {
    return { data: [...describeUnreachable(state, ownVolumes), ...otherData], toBackUp: [], toHandOver: [] }
  }

  const jobs = keepsVolumes ? [] : jobsNeedingDisk(departure.node, volumes, view)
  const described = ownVolumes.map((volume) => ({ volume, item: describeVolume(volume, state, work) }))
  const pendingVolumes = described.flatMap(({ volume, item }) => (item.state === 'pending' ? volume : []))
  const histories = describeHistories('message' in repositories ? [] : repositories, state, work)

  return {
    data: [
      ...jobs.map(({ message, hint }) => atRisk(message, hint)),
      ...described.map(({ item }) => item),
      ...otherData,
      ...histories.data,
      ...describeUnknown(`the volume backups on ${departure.name}`, repositories),
    ],
    toBackUp: pendingVolumes.filter(({ name }) => !work.lastBackups.has(name)),
    toHandOver: [...new Set([...pendingVolumes.map(({ claim }) => claim), ...histories.pendingClaims])],
  }
}

const hasTarget = (state: DepartureState): boolean =>
  stayingServers(state).length > 0 || state.view.offSiteLocations.length > 0

/** Returns the copies that outlast the departure, and that are not known to be damaged. */
function lastingCopies(claim: string, { copies }: Handover, state: DepartureState): LocatedSnapshot[] {
  const { kind } = state.departure
  const stayingIds = stayingServers(state).flatMap(({ id, alive }) => (alive ? id : []))
  const damagedLocations = recordsOfClaim(state, claim)
    .flatMap((record) => record.copies.slice(1))
    .flatMap(({ place, damage }) => (damage === null ? [] : place))

  return copies.filter(({ store, server, place }) => {
    if (damagedLocations.includes(place)) return false
    // A folder that only the leaving machine can read may be on its own disk. `muster reset` leaves that folder as it is.
    return stayingIds.includes(server) || store === 'bucket' || (store === 'folder' && kind === 'reset')
  })
}

function describeVolume(volume: LocalVolume, state: DepartureState, work: DepartureWork): DepartingData {
  const { claim, name, machine, policy } = volume
  const { departure, view, pods } = state
  const moveHint = `move the volume with \`muster volume move ${claim}\``
  const onlyHere = `only ${machine} has the newest data of ${claim}`

  if (awaitsRecovery(volume, view)) {
    const message = `${claim} has not been restored yet, so muster cannot tell whether ${machine} has its newest data`
    return { state: 'unknown', message, hint: 'wait until `muster volume list` shows that it is restored' }
  }
  // If the volume is still here after the drain, it is treated like any other.
  if (policy.hasFailover && work === NO_WORK && view.machines.length > 1) {
    const message = `the drain moves ${claim} to another machine, if one can run its pods`
    return { state: 'pending', message, hint: '' }
  }
  if (policy.method === null) {
    return atRisk(
      `${onlyHere}, whose backups are disabled`,
      `${moveHint}, or remove the annotation ${BACKUP_ANNOTATION}`,
    )
  }
  if (!hasTarget(state)) return atRisk(`${onlyHere}, and there is nowhere to back it up`, NO_TARGET_HINT)

  const restoreText = `its app is down until you run \`muster volume restore ${claim}\`${departure.kind === 'reset' ? ', or until the machine rejoins under the same name' : ''}`
  const lastBackup = work.lastBackups.get(name)
  const handover = work.handovers.get(claim)
  if (lastBackup !== undefined && 'message' in lastBackup) {
    return atRisk(`${onlyHere}: ${lastBackup.message}`, lastBackup.hint)
  }
  if (lastBackup === undefined || handover === undefined) {
    return {
      state: 'pending',
      message: `muster backs up ${claim} after the drain, and ${restoreText}`,
      hint: '',
    }
  }

  const places = lastingCopies(claim, handover, state)
    .filter((snapshot) => snapshot.volume === name && snapshot.at === lastBackup.at)
    .map(({ place }) => place)
  if (places.length === 0) {
    const { message, hint } = handover.failure ?? NOT_COPIED
    return atRisk(`${onlyHere}: ${message}`, hint)
  }

  const savedText = `the last backup of ${claim} is on ${joinNames([...new Set(places)])}`
  const pod = lastBackup.pod ?? pods.get(claim)
  if (pod === undefined) return { state: 'safe', message: `${savedText}, and ${restoreText}`, hint: '' }

  // An only machine cannot be drained, and `muster reset` deletes nothing.
  if (view.machines.length === 1) {
    return { state: 'safe', message: `${savedText}, and any later writes stay on this disk`, hint: '' }
  }
  return atRisk(
    `${onlyHere}, because the pod ${pod} can still write to it after its last backup`,
    `run the command without --skip-drain, stop that pod, or ${moveHint}`,
  )
}

const NOT_COPIED: Reason = {
  message: 'no other server and no off-site location has a copy',
  hint: 'check with `muster status` that another server is ready, and try again',
}

/** Describes the backup histories of these claims, and names those that muster must still hand over. */
function describeHistories(
  claims: readonly string[],
  state: DepartureState,
  { handovers }: DepartureWork,
): { readonly data: DepartingData[]; readonly pendingClaims: readonly string[] } {
  const { name } = state.departure
  if (claims.length > 0 && !hasTarget(state)) {
    const message = `only ${name} has the backups of ${joinNames(claims)}, and there is nowhere to copy them`
    return { data: [atRisk(message, NO_TARGET_HINT)], pendingClaims: [] }
  }

  const data: DepartingData[] = []
  const pendingClaims: string[] = []
  const safeClaims: string[] = []
  for (const claim of claims) {
    const handover = handovers.get(claim)
    const obstacle = handover && findObstacle(claim, handover, state)
    if (obstacle) data.push(obstacle)
    else if (handover === undefined || hasBackupSince(claim, handover, state)) pendingClaims.push(claim)
    else safeClaims.push(claim)
  }

  if (pendingClaims.length > 0) {
    const message = `muster first hands over the backups of ${joinNames(pendingClaims)}, which ${name} stores`
    data.push({ state: 'pending', message, hint: '' })
  }
  if (safeClaims.length > 0) {
    data.push({
      state: 'safe',
      message: `the backups of ${joinNames(safeClaims)} were handed over`,
      hint: '',
    })
  }
  return { data, pendingClaims }
}

function findObstacle(claim: string, handover: Handover, state: DepartureState): DepartingData | null {
  const { name } = state.departure
  const { stored, failure } = handover
  const { message, hint } = failure ?? NOT_COPIED
  if (stored === null) {
    return {
      state: 'unknown',
      message: `muster cannot list the backups of ${claim} on ${name}: ${message}`,
      hint,
    }
  }

  const copies = lastingCopies(claim, handover, state)
  const copiedKeys = new Set(copies.map(backupKey))
  const [newest, ...older] = retainedBackups([...stored, ...copies]).filter(
    (snapshot) => !copiedKeys.has(backupKey(snapshot)),
  )
  if (newest === undefined) return null

  const olderText = older.length > 0 ? `, and ${older.length} before it` : ''
  return atRisk(
    `only ${name} has the backup of ${claim} from ${timeText(newest.at)}${olderText}: ${message}`,
    hint,
  )
}

/** Whether the leaving server has made a backup since the handover, which no server that stays has yet. */
function hasBackupSince(claim: string, { stored }: Handover, state: DepartureState): boolean {
  return recordsOfClaim(state, claim).some((record) => {
    const [server, ...otherServers] = serversWithNewestBackup(record, state.view)
    const isNew = !stored?.some(({ at }) => at === record.backup?.at)
    return isNew && server?.id === state.departure.node && otherServers.length === 0
  })
}

/** Says from the volumes' records what exists only on a machine that muster cannot ask. */
function describeUnreachable(state: DepartureState, ownVolumes: readonly LocalVolume[]): DepartingData[] {
  const { departure, view, volumes, deleted } = state
  const { kind, name, node } = departure
  const viewAfterwards = { ...view, machines: view.machines.filter(({ id }) => id !== node) }
  const hint = `bring ${name} back`

  const lostWrites = ownVolumes.map(({ claim, record }) => {
    const at = existingBackupTime(record, viewAfterwards)
    const message =
      at === null
        ? `only ${name} has the data of ${claim}, which has no recent backup elsewhere`
        : `only ${name} has the writes to ${claim} since ${timeText(at)}, and \`muster volume restore ${claim}\` restores the backup of that time`
    // A reinstalled machine may still have the directory, and a restore would then discard its newest writes.
    const sameDiskText = `${claim} keeps its data if the new machine has the old disk. Otherwise `
    return atRisk(kind === 'replace' ? sameDiskText + message : message, hint)
  })

  const lostBackups = [...volumes, ...deleted].flatMap(({ claim, record }) =>
    record !== null && !isNewestBackupLost(record, view) && isNewestBackupLost(record, viewAfterwards)
      ? atRisk(`only ${name} has the newest backup of ${claim}`, hint)
      : [],
  )
  const mayHaveMore = kind === 'erase' || volumes.length + deleted.length > 0
  const unlisted = mayHaveMore ? { message: 'it cannot be asked', hint } : []
  return [
    ...lostWrites,
    ...lostBackups,
    ...describeUnknown(`the backups and directories on ${name}`, unlisted),
  ]
}

/** A standby copy is newer than any backup, and is all that is left if the volume's machine or disk is lost. */
function describeStandbyCopies({
  departure: { name },
  volumes,
  onlyCopies,
}: DepartureState): DepartingData[] {
  if ('message' in onlyCopies) return describeUnknown(`the standby copies on ${name}`, onlyCopies)

  return onlyCopies.map((path) => {
    const claims = volumes.flatMap((volume) => (volume.path === path ? volume.claim : []))
    return atRisk(
      `${name} has a standby copy of ${joinNames(claims) || path}, and no other machine confirms that it has newer data`,
      'bring the volume’s machine or disk back, or wait for the failover; see `muster status`',
    )
  })
}

/** Names the claims for whose failover too few machines or servers stay. That does not stop the departure. */
function describeLostFailover({
  departure: { kind, node, name },
  view,
  volumes,
}: DepartureState): DepartingData[] {
  if (kind === 'replace') return []

  const machines = view.machines.flatMap((machine) => {
    if (machine.id !== node) return machine
    return kind === 'demote' ? { ...machine, isServer: false } : []
  })
  const canFailOverFrom = (machine: string): boolean =>
    machines.length > 1 && survivesLossOf(machine, { ...view, machines })
  const claims = volumes.flatMap(({ claim, machine, policy }) => {
    // The drain can move a volume of the leaving machine to any other one.
    const hosts = machine === name && kind !== 'demote' ? machines.map((other) => other.name) : [machine]
    return policy.hasFailover && !hosts.some(canFailOverFrom) ? claim : []
  })
  if (claims.length === 0 || machines.length === 0) return []

  const message = `afterwards, ${joinNames(claims)} cannot fail over until three servers are running`
  return [{ state: 'safe', message, hint: '' }]
}

/** Describes the data on the machine that muster cannot back up. */
function describeOtherData({
  departure: { kind, name },
  view,
  volumes,
  unsupported,
  directories,
}: DepartureState): DepartingData[] {
  // The original of a move is all that is left if the volume's new machine or disk is lost. A machine that answers is not
  // known to have its disk, so no original is erased.
  const isNeeded = ({ isHarmless, claim }: VolumeCopy): boolean =>
    !isHarmless ||
    kind === 'erase' ||
    volumes.some((volume) => volume.claim === claim && !isAlive(view, volume.machine))
  const needed = 'message' in directories ? [] : directories.filter(isNeeded)
  return [
    ...unsupported.map(({ name: volume, why }) =>
      atRisk(
        `only ${name} has the volume ${volume}, which muster cannot back up, because ${why}`,
        'copy its data yourself, and delete its PersistentVolume',
      ),
    ),
    ...needed.map(({ path, origin, isHarmless }) =>
      atRisk(
        isHarmless
          ? `${name} has the original of a move in ${path}, and muster cannot confirm that the moved data still exists`
          : `only ${name} has the directory ${path} (${origin ? originText(origin) : 'no claim uses it'})`,
        `get what you need with \`muster volume get CLAIM . --from ${name}:${path}\`, and then run \`muster volume discard ${name} ${path}\``,
      ),
    ),
    ...describeUnknown(`the set-aside directories on ${name}`, directories),
  ]
}

const describeUnknown = (what: string, listing: readonly unknown[] | Reason): DepartingData[] =>
  'message' in listing
    ? [{ state: 'unknown', message: `muster cannot list ${what}: ${listing.message}`, hint: listing.hint }]
    : []
