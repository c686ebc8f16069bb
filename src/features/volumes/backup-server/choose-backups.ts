/** Chooses the backups from which a set of volumes is restored (rules 19 and 21 of docs/protocol.md). */

import { MUCH_NEWER_THRESHOLD_MS } from '../../backups/core/much-newer.ts'
import { backupsOfFreshVolume } from '../core/claims.ts'
import type { DeletedVolume } from '../core/deleted-volumes.ts'
import type { FoundBackups, VolumeRequest } from '../core/listing.ts'
import { BACKUP_ANNOTATION } from '../core/policy.ts'
import {
  awaitsRecovery,
  type ClusterView,
  isAlive,
  type LocalVolume,
  type VolumeRecord,
} from '../core/record.ts'
import { undamagedFirst } from '../core/server-copies.ts'
import {
  alternativesTo,
  chooseSnapshot,
  chooseSnapshotsOfSet,
  hasShrunk,
  isOneMoment,
  type LocatedSnapshot,
  type Snapshot,
} from '../core/snapshots.ts'
import { VolumeError } from '../errors.ts'
import type { BackupServer } from './backup-server.ts'
import { findBackups } from './find-backups.ts'

export interface BackupSearch {
  readonly request: VolumeRequest
  /** The volume that the request names. */
  readonly named: LocalVolume
  readonly others: readonly LocalVolume[]
  readonly deleted: readonly DeletedVolume[]
  /** True if no user is watching. Doubts about which backup to restore are then errors, not warnings. */
  readonly isAutomatic: boolean
}

export interface ChosenBackups {
  /** The backups by claim. The named claim always has one. */
  readonly backups: ReadonlyMap<string, LocatedSnapshot>
  readonly warnings: readonly string[]
}

/** One volume's backups. */
interface Listing {
  readonly volume: LocalVolume
  readonly at: number | null
  readonly found: FoundBackups
  /** The backups that a restore may choose, which excludes those of a claim that was just recreated. */
  readonly backups: readonly LocatedSnapshot[]
  choose(backups: readonly LocatedSnapshot[], live?: boolean): LocatedSnapshot | null
}

export async function chooseBackups(
  server: BackupServer,
  search: BackupSearch,
  signal: AbortSignal,
): Promise<ChosenBackups> {
  const { request, named, others, isAutomatic } = search
  const view = server.view()

  const first = await listBackups(server, request, named, request.at, !isAutomatic, signal)
  if (first.choose(first.backups) === null) throw noBackupError(first, view)
  // The first backups of a recreated claim are the right ones if the rest of its set was not recreated with it.
  const skipsFresh = first.backups.length < first.found.backups.length
  // An automatic restore replaces no data that this cluster has.
  const restorable = others.filter(
    (volume) => volume.policy.method !== null && (!isAutomatic || awaitsRecovery(volume, view)),
  )
  const listings = [
    first,
    ...(await Array.fromAsync(restorable, (volume) =>
      listBackups(
        server,
        request,
        volume,
        request.othersAt?.[volume.claim] ?? request.at,
        skipsFresh,
        signal,
      ),
    )),
  ]

  const choices = listings.flatMap((listing) => {
    const { volume, found, backups, choose } = listing
    const preferred = choose(backups)
    if (preferred !== null) return { ...listing, preferred }
    // The claim keeps its data only if it is certain to have no backup.
    const mayHaveBackup =
      volume.record?.backup && backups.length === 0 && found.silent.some(({ isMissing }) => !isMissing)
    if (mayHaveBackup) throw noBackupError(listing, view)
    return []
  })

  // An operator who gives the exact time of a backup gets that backup, even if the other claims have none to match it.
  const together = chooseSnapshotsOfSet(choices)
  const isExact = choices[0]?.preferred.at === request.at && together[0]?.at !== request.at
  const chosen = choices.map((choice, index) => ({
    ...choice,
    backup: (!isExact && together[index]) || choice.preferred,
  }))

  const warnings = chosen.flatMap((choice) => {
    const texts = reviewChoice(choice, search, view)
    return choice.volume === named ? texts : texts.map((text) => `${choice.volume.claim}: ${text}`)
  })
  if (!isOneMoment(chosen.map(({ backup }) => backup))) {
    const times = chosen.map(({ volume, backup }) => `${volume.claim} at ${isoTime(backup.at)}`).join(', ')
    warnings.push(
      `these backups were made separately (${times}), so data that spans the volumes, such as a database and its log, may be inconsistent`,
    )
  }
  return { backups: new Map(chosen.map(({ volume, backup }) => [volume.claim, backup])), warnings }
}

async function listBackups(
  server: BackupServer,
  request: VolumeRequest,
  volume: LocalVolume,
  at: number | null,
  skipsFresh: boolean,
  signal: AbortSignal,
): Promise<Listing> {
  const { claim, record } = volume
  const { cluster, now } = server.view()
  const choose: Listing['choose'] = (backups, live = request.live) =>
    chooseSnapshot(undamagedFirst(backups, record), { at, live }, record?.cluster ?? cluster, now)

  // If a server's disk has exactly the requested backup, use it without waiting for the S3 bucket to be listed.
  const local = at === null ? null : await findBackups(server, claim, signal, true)
  const found =
    local !== null && choose(local.backups)?.at === at ? local : await findBackups(server, claim, signal)

  const fresh = at === null && skipsFresh ? backupsOfFreshVolume(found.backups, volume, now) : []
  return { volume, at, found, backups: found.backups.filter((snapshot) => !fresh.includes(snapshot)), choose }
}

const isoTime = (at: number): string => `${new Date(at).toISOString().slice(0, 19)}Z`

const listingWarnings = ({ silent }: FoundBackups): string[] =>
  silent.map(({ name, why: reason }) => `the backups on ${name} could not be listed: ${reason}`)

function noBackupError({ volume, found, backups }: Listing, view: ClusterView): VolumeError {
  const { claim } = volume
  const mayHaveData = isAlive(view, volume.machine) && !awaitsRecovery(volume, view)
  const startEmptyHint = mayHaveData
    ? ''
    : `. If the data is lost, annotate the claim with ${BACKUP_ANNOTATION}=none and delete it, to start with an empty volume`
  return new VolumeError(
    [
      `no backup of ${claim} ${backups.length > 0 ? 'is that old' : 'was found'}`,
      ...listingWarnings(found),
    ].join('; '),
    backups.length + found.silent.length > 0
      ? `see \`muster volume list ${claim}\`, and make any missing backup location available`
      : `check that the servers have the folder or bucket in their configuration${startEmptyHint}`,
  )
}

/** Returns the warnings about one volume's backup. Throws if an automatic restore must leave the choice to an operator. */
function reviewChoice(
  choice: Listing & { readonly preferred: LocatedSnapshot; readonly backup: LocatedSnapshot },
  { deleted, isAutomatic }: BackupSearch,
  view: ClusterView,
): string[] {
  const { volume, at, found, backups, preferred, backup, choose } = choice
  const { claim, record } = volume
  const warnings = listingWarnings(found)

  const { doubts, notes } = alternativesTo(
    preferred,
    at === null ? backups : [],
    record?.cluster ?? view.cluster,
  )
  if (backup.at !== preferred.at) {
    const doubtsOrNotes = preferred.at - backup.at > MUCH_NEWER_THRESHOLD_MS ? doubts : notes
    doubtsOrNotes.push(
      `the pod’s other volumes have no usable backup to match that of ${isoTime(preferred.at)}, which \`muster volume restore ${claim} --at ${isoTime(preferred.at)}\` restores anyway`,
    )
  }
  if (isAutomatic && (doubts.length > 0 || found.silent.some(({ isMissing }) => !isMissing))) {
    throw new VolumeError(
      `muster cannot determine which backup to restore: ${[...doubts, ...warnings].join('; ')}`,
      `choose a backup from \`muster volume list ${claim}\`, and restore it with \`muster volume restore ${claim}\``,
    )
  }

  if (backups.length < found.backups.length) {
    warnings.push(
      `${claim} was recently recreated, so this backup is of the deleted claim. To restore the new volume instead, pass --at with a time from \`muster volume list ${claim}\``,
    )
  }
  if (at === null) {
    const earlier = deleted.filter((other) => other.claim === claim).map((other) => other.record)
    for (const volumeRecord of [record, ...earlier]) {
      warnings.push(...missingBackupWarning(volumeRecord, found.backups))
    }
    if (hasShrunk(backup))
      warnings.push('this backup is almost empty compared with the volume’s earlier backups')
  }
  if (choose(backups, true) !== preferred) {
    warnings.push('there is a newer live copy, which you can select with --live')
  }
  return [...warnings, ...doubts, ...notes]
}

/** Warns if a record's newest backup was not found, for example because its server has left the cluster. */
function missingBackupWarning(record: VolumeRecord | null, snapshots: readonly Snapshot[]): string[] {
  const at = record?.backup?.at
  if (at === undefined || snapshots.some((backup) => backup.at === at)) return []
  const location = record?.copies[0]?.place ?? 'a server'
  return [`the backup of ${isoTime(at)}, which was stored on ${location}, was not found`]
}
