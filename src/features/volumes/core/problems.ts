/** Derives the status problems of volume backups. None is an error, because the cluster itself still works. */

import type { HostProblem } from '../../../core/base/problem.ts'
import {
  BACKUP_ANNOTATION,
  type BackupMethod,
  COMMAND_ANNOTATION,
  DUMP_FILE_ANNOTATION,
  PAUSE_ANNOTATION,
} from './policy.ts'
import { existingBackupTime, findOffSiteCopy, isBackupOnSameMachine } from './protection.ts'
import {
  awaitsRecovery,
  type ClusterView,
  isAlive,
  isCancellable,
  type LocalVolume,
  machineNamed,
  type Reason,
  type VolumeRecord,
} from './record.ts'

/** The grace period after a volume backup is due, before it is reported as overdue. It allows for a few retries. */
const OVERDUE_GRACE_MS = 30 * 60_000
/** The status shows at most this many problems. `muster volume list` shows all of them. */
const PROBLEMS_MAX = 32

export const SPARSE_HINT =
  'free disk space, or install restic 0.15 or later on that machine: restic 0.14 restores sparse files at their full size'

export function volumeProblems(volumes: readonly LocalVolume[], view: ClusterView): HostProblem[] {
  const allProblems = volumes.flatMap((volume) => problemsOfVolume(volume, view)).slice(0, PROBLEMS_MAX)
  return view.backupIntervalMs === null && volumes.length > 0
    ? [UNSCHEDULED_PROBLEM, ...allProblems]
    : allProblems
}

const UNSCHEDULED_PROBLEM: HostProblem = {
  code: 'volume.unscheduled',
  message: 'volumes have no regular backups: `volume_backups` is not set in this cluster',
  hint: 'run `muster config set volume_backups 1h`, or set it to `never` to hide this message',
}

/**
 * Whether a backup is overdue. A backup dated far in the future also counts, so a wrong clock cannot hide missed
 * backups.
 */
const isOverdue = (at: number, { backupIntervalMs, now }: ClusterView): boolean =>
  Math.abs(now - at) > (backupIntervalMs || Number.POSITIVE_INFINITY) + OVERDUE_GRACE_MS

export const isLate = ({ record, policy }: LocalVolume, view: ClusterView): boolean =>
  record !== null &&
  policy.method !== null &&
  isOverdue(existingBackupTime(record, view) ?? record.since, view)

type AddWarning = (code: HostProblem['code'], message: string, hint: string) => void

const annotateCommand = (claim: string): string =>
  `kubectl annotate --overwrite pvc -n ${claim.replace('/', ' ')}`

const saveCommand = (claim: string): string => `\`muster volume save ${claim}\``

export const annotationProblem = (claim: string, error: string): HostProblem => ({
  code: `volume.annotation.${claim}`,
  message: `muster ignores an annotation of ${claim}: ${error}`,
  hint: `correct the claim’s manifest, or set the annotation with \`${annotateCommand(claim)} KEY=VALUE\`, and remove a wrong key with KEY-`,
})

export function problemsOfVolume(volume: LocalVolume, view: ClusterView): HostProblem[] {
  const { claim, record, policy } = volume
  const problems: HostProblem[] = []

  const warn: AddWarning = (code, message, hint) => {
    problems.push({ code, message, hint })
  }

  if (awaitsRecovery(volume, view)) {
    const { message, hint } = (record?.order ? null : record?.fault) ?? RESTORE_IN_PROGRESS
    warn(`volume.not-restored.${claim}`, `the data of ${claim} has not been restored yet: ${message}`, hint)
    return problems
  }

  if (policy.annotationError !== null) problems.push(annotationProblem(claim, policy.annotationError))

  if (record === null || policy.method === null) return problems
  checkLastAttempt(volume, record, view, warn)
  checkBackupServer(volume, view, warn)
  checkBackupContents(volume, record, policy.method, warn)
  checkCopies(volume, record, view, warn)
  return problems
}

/** Warns if the backup is overdue, or if the last attempt failed. */
function checkLastAttempt(
  volume: LocalVolume,
  { fault: error }: VolumeRecord,
  view: ClusterView,
  warn: AddWarning,
): void {
  const { claim } = volume
  if (isLate(volume, view)) {
    const reason = machineUnavailableReason(volume, view) ?? error
    warn(
      `volume.late.${claim}`,
      `the backup of ${claim} is overdue${reason === null ? '' : `: ${reason.message}`}`,
      reason?.hint ?? `${saveCommand(claim)} makes a backup now, or shows why it fails`,
    )
  } else if (error !== null) {
    warn(`volume.failed.${claim}`, `the last backup of ${claim} failed: ${error.message}`, error.hint)
  }
}

/** Warns if the newest backup is on the volume's own machine, although the cluster has another server. */
function checkBackupServer(volume: LocalVolume, view: ClusterView, warn: AddWarning): void {
  const { claim } = volume
  const hasOtherServer = view.machines.some(({ name, isServer }) => isServer && name !== volume.machine)
  if (isBackupOnSameMachine(volume, view) && hasOtherServer) {
    warn(
      `volume.same-machine.${claim}`,
      `no other server has the newest backup of ${claim}: it is on ${volume.machine}, like the volume`,
      `check that another server is ready and has free disk space; ${view.backupIntervalMs ? 'muster then repeats the backup there within five minutes' : `then run ${saveCommand(claim)}`}`,
    )
  }
}

/** Warns if the newest backup is too sparse to restore, possibly inconsistent, or almost empty. */
function checkBackupContents(
  volume: LocalVolume,
  { backup }: VolumeRecord,
  method: BackupMethod,
  warn: AddWarning,
): void {
  const { claim } = volume
  if (backup?.isTooSparse) {
    warn(
      `volume.sparse.${claim}`,
      `${volume.machine} has too little disk space to restore the sparse files of ${claim}`,
      SPARSE_HINT,
    )
  }

  // A dump command that names no file is followed by a pause.
  const reliesOnDump = method.kind === 'dump' && method.file !== undefined
  if (backup?.misfit && reliesOnDump) {
    warn(
      `volume.unfit.${claim}`,
      `the backup of ${claim} contains no new database dump: ${backup.misfit}`,
      `make ${COMMAND_ANNOTATION} write a file in the volume, and set ${DUMP_FILE_ANNOTATION} to its path relative to the volume`,
    )
  } else if (backup?.misfit && (method.kind === 'paused' || method.kind === 'dump')) {
    warn(
      `volume.unfit.${claim}`,
      `${claim} was backed up while its app was running, so a database in the backup may be inconsistent: ${backup.misfit}`,
      `free up space on the volume’s disk, or allow a longer pause with \`${annotateCommand(claim)} ${PAUSE_ANNOTATION}=10s\`. To back up a database dump instead, annotate the claim with ${COMMAND_ANNOTATION} and ${DUMP_FILE_ANNOTATION}. If the volume has only plain files, use ${BACKUP_ANNOTATION}=live (docs/volumes-in-detail.md)`,
    )
  }

  if (backup?.isShrunk) {
    warn(
      `volume.shrunk.${claim}`,
      `${claim} is almost empty compared with its earlier backups, so a restore defaults to an earlier backup`,
      `if data was lost, run \`muster volume restore ${claim}\`; otherwise run \`muster volume save ${claim} --accept-size\``,
    )
  }
}

/** Warns if a backup location has an outdated copy, no copy or a damaged repository. */
function checkCopies(volume: LocalVolume, record: VolumeRecord, view: ClusterView, warn: AddWarning): void {
  const { claim } = volume
  const { secondCopy } = record
  const hasSecondServer = secondCopy !== undefined && machineNamed(view, secondCopy.place)?.isServer === true
  const copies = [...record.copies, ...(hasSecondServer ? [secondCopy] : [])]

  const locationsWithApp = view.destinationsWithApp(volume)
  if (
    locationsWithApp !== null &&
    !isLate(volume, view) &&
    isOverdue(findOffSiteCopy(volume, view)?.at ?? record.since, view)
  ) {
    warn(
      `volume.not-off-site.${claim}`,
      `${claim} has no recent off-site backup: ${locationsWithApp.length > 0 ? 'its last usable copy in the folder or bucket is too old' : 'no datastore backup in the folder or bucket contains its app'}`,
      'fix the other backup problems that `muster status` shows on the servers; muster then catches up automatically',
    )
  }

  const failedCopy = copies.find((copy) => copy.fault !== null)
  if (failedCopy?.fault) {
    warn(
      `volume.not-copied.${claim}`,
      `${failedCopy.place} lacks ${failedCopy === secondCopy ? 'a' : 'the newest'} backup of ${claim}: ${failedCopy.fault.message}`,
      `${failedCopy.fault.hint}; muster then copies the backup automatically`,
    )
  }

  const damaged = copies.find(({ damage }) => damage !== null)
  if (damaged !== undefined) {
    warn(
      `volume.damaged.${claim}`,
      `the backups of ${claim} on ${damaged.place} cannot be read back: ${damaged.damage}`,
      `run ${saveCommand(claim)} to verify the backups again. If that fails too, check the disk, move the repository aside (docs/volumes-in-detail.md gives its path), and create a new backup`,
    )
  }
}

/** Reports a requested backup, restore or move whose step and progress text have not changed for `unchangedMs`. */
export function stalledJobProblems(
  { claim, record }: LocalVolume,
  view: ClusterView,
  unchangedMs: number,
): HostProblem[] {
  const request = record?.order
  if (!request) return []

  // The step `prepare` copies data while the app runs. In the later steps, the app is down.
  const minutes = request.step === 'prepare' ? 30 : 2
  if (unchangedMs < minutes * 60_000) return []

  const server = view.machines.find(({ id }) => id === request.by)?.name ?? 'no server'
  const cancelHint = isCancellable(request) ? `. To stop the job, run \`muster volume cancel ${claim}\`` : ''
  return [
    {
      code: `volume.stalled.${claim}`,
      message: `the ${request.kind} of ${claim}, which ${server} runs, has been at the same step for over ${minutes} minutes: ${request.progress}`,
      hint: `check the named machines with \`muster status\`${cancelHint}`,
    },
  ]
}

const RESTORE_IN_PROGRESS: Reason = {
  message: 'muster is restoring the volume',
  hint: '`muster volume list` shows the progress',
}

/** Explains why the volume's machine is unavailable, or returns null if the machine is alive. */
export function machineUnavailableReason({ machine, claim }: LocalVolume, view: ClusterView): Reason | null {
  if (isAlive(view, machine)) return null
  return {
    message: `the volume is on ${machine}, which is ${machineNamed(view, machine) === null ? 'not in the cluster' : 'unreachable'}`,
    hint: `bring ${machine} back. Only if its disk is lost, run \`muster volume restore ${claim}\`, which loses the writes since the last backup`,
  }
}
