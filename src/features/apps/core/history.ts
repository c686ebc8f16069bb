/** Decides which versions of each app are kept, and which uploaded image archives they keep alive. */

import * as z from 'zod'
import {
  type AppArchive,
  type Archive,
  archiveSchema,
  archivesInUse,
} from '../../../core/kubernetes/app-archives.ts'
import {
  fallbackVersions,
  hasFailed,
  hasWorked,
  isProven,
  longestReadyVersion,
  type OpenRollback,
  type Outcome,
  openRollbackSchema,
  outcomeSchema,
  rollbackTarget,
  withOutcome,
} from './outcomes.ts'

export const APP_VERSIONS_MAX = 5
const REMOVED_APPS_MAX = 32
/** How long the status reports deleted versions. */
const TRIM_REPORT_DURATION_MS = 24 * 3_600_000

export const versionSchema = z.object({
  number: z.int(),
  /** Orders the versions of all apps without a clock. */
  sequence: z.int(),
  sha256: z.string(),
  /** Like `sha256`, but the same for repeated attempts at one chart. */
  content: z.string(),
  /** When, by whom and why the version was applied, if the cluster's history says so. For display only. */
  at: z.number().nullable(),
  who: z.string().nullable(),
  why: z.string().nullable(),
  /** The uploaded archives that the version needs, oldest first. */
  archives: z.array(z.object(archiveSchema.shape)),
  /** Absent if unknown. Releases up to 0.5.0 record none. */
  outcome: outcomeSchema.optional().catch(undefined),
  /** The longest time for which the version has stayed ready, up to an hour. Releases up to 0.6.0 record none. */
  readyMs: z.number().optional(),
})
export type AppVersion = z.infer<typeof versionSchema>

const appHistorySchema = z.object({
  name: z.string(),
  /** The kept versions, oldest first. */
  versions: z.array(versionSchema),
  isRemoved: z.boolean(),
  /** Orders the app's last removal like a version's `sequence`. Releases up to 0.6.0 record none. */
  removalSequence: z.int().optional(),
  /** The archives that the app had at its last change. Only these may be deleted: a newer upload awaits its manifest. */
  deletable: z.array(z.string()),
  /** True if versions were recently deleted to free space. */
  isTrimmed: z.boolean(),
  /** When each server first saw that deletion, by server ID and by that server's own clock. */
  trimSeenAt: z.record(z.string(), z.number()).optional(),
  rollback: openRollbackSchema.optional(),
})
type AppHistory = z.infer<typeof appHistorySchema>

export const historySchema = z.object({
  /** The cluster generation and the plan index that the history reflects. */
  era: z.string(),
  index: z.int(),
  apps: z.array(appHistorySchema),
})
export type History = z.infer<typeof historySchema>
export const EMPTY_APP_HISTORY: History = { era: '', index: 0, apps: [] }

export interface CurrentApp extends Pick<AppVersion, 'sha256' | 'content' | 'at' | 'who' | 'why'> {
  readonly name: string
  /** The plan index of the command that last applied the app, or 0 if it is unknown. */
  readonly index: number
  /** The uploaded images that the app names. Null for a chart that Helm has not deployed, which may need any of them. */
  readonly images: ReadonlySet<string> | null
}

/** The apps and archives of one plan. */
export interface ObservedPlanApps extends Pick<History, 'era' | 'index'> {
  readonly apps: readonly CurrentApp[]
  /** The apps whose manifest this server does not have yet. */
  readonly unreadApps: readonly string[]
  readonly archives: readonly AppArchive[]
}

const checksumsOf = (archives: readonly Archive[]): string[] => archives.map(({ sha256 }) => sha256)

export const missingArchives = ({ archives }: AppVersion, present: readonly Archive[]): Archive[] =>
  archives.filter(({ sha256 }) => !checksumsOf(present).includes(sha256))

export const isObservationOutdated = (observed: ObservedPlanApps, history: History): boolean =>
  observed.era === history.era && observed.index < history.index

/** Adds the observed versions to the history. The observation of a server that lags behind changes nothing. */
export function recordVersions(history: History, observed: ObservedPlanApps): History {
  if (isObservationOutdated(observed, history)) return history
  const names = new Set([...history.apps, ...observed.apps].map(({ name }) => name))
  const recorded = [...names].map((name) => recordApp(name, history, observed))
  const apps = expireRemovedApps(recorded).filter(isWorthListing)
  return { era: observed.era, index: observed.index, apps }
}

function recordApp(name: string, history: History, observed: ObservedPlanApps): AppHistory {
  const recordedApp = history.apps.find((app) => app.name === name)
  const appChecksums = checksumsOf(archivesUploadedFor(name, observed))
  const stillDeletable = appChecksums.filter((checksum) => recordedApp?.deletable.includes(checksum))
  const app: AppHistory = {
    name,
    versions: [],
    isRemoved: false,
    isTrimmed: false,
    ...recordedApp,
    deletable: stillDeletable,
  }

  const current = observed.apps.find((observedApp) => observedApp.name === name)
  if (current === undefined) {
    if (app.isRemoved || observed.unreadApps.includes(name)) return app
    return { ...app, isRemoved: true, removalSequence: nextSequence(history), deletable: appChecksums }
  }

  const lastVersion = app.versions.at(-1)
  const continued = lastVersion && continuedVersion(lastVersion, current, history, observed)
  if (continued) return { ...app, isRemoved: false, versions: app.versions.with(-1, continued) }

  const { sha256, content, at, who, why } = current
  const number = (lastVersion?.number ?? 0) + 1
  const archives = archivesOfApp(current, observed)
  const version = { number, sequence: nextSequence(history), sha256, content, at, who, why, archives }

  // The first version may be older than the history, and so older than an upload that awaits its manifest.
  const deletable = recordedApp === undefined ? [] : appChecksums
  return {
    ...app,
    versions: [...dropOldestVersions(app.versions), version],
    isRemoved: false,
    isTrimmed: false,
    deletable,
  }
}

/** Returns the last version in its updated form, or null if the observed app is a new version. */
function continuedVersion(
  lastVersion: AppVersion,
  current: CurrentApp,
  history: History,
  observed: ObservedPlanApps,
): AppVersion | null {
  const { sha256, content, images } = current
  if (content !== lastVersion.content) return null
  if (images === null) return { ...lastVersion, sha256 }

  const archives = archivesOfVersion(lastVersion, allArchives(observed), images)
  // A new build under an old tag is a new version once the app is applied with it.
  const isAppliedAgain = current.index > history.index
  const hasNewBuild = checksumsOf(archivesOfApp(current, observed)).some(
    (checksum) => !checksumsOf(archives).includes(checksum),
  )
  if (isAppliedAgain && hasNewBuild) return null
  return { ...lastVersion, sha256, archives }
}

/** Drops the oldest versions to make room for a new one. Failed attempts never push out the versions to return to. */
function dropOldestVersions(versions: readonly AppVersion[]): AppVersion[] {
  const excess = Math.max(0, versions.length + 1 - APP_VERSIONS_MAX)
  const fallbacks = fallbackVersions(versions)
  const droppable = versions.filter((version) => !fallbacks.includes(version))
  const dropped = droppable.slice(0, excess)
  return versions.filter((version) => !dropped.includes(version))
}

/** Orders apps by their last version or removal. */
const sequenceOf = ({ versions, removalSequence = 0 }: AppHistory): number =>
  Math.max(removalSequence, versions.at(-1)?.sequence ?? 0)

function expireRemovedApps(apps: readonly AppHistory[]): AppHistory[] {
  const removed = apps.filter(({ isRemoved }) => isRemoved)
  const newestFirst = removed.toSorted((a, b) => sequenceOf(b) - sequenceOf(a))
  const expired = newestFirst.slice(REMOVED_APPS_MAX)
  return apps.map((app) => (expired.includes(app) ? { ...app, versions: [] } : app))
}

const isWorthListing = ({ versions, deletable, isTrimmed }: AppHistory): boolean =>
  versions.length > 0 || deletable.length > 0 || isTrimmed

const nextSequence = ({ apps }: History): number => 1 + Math.max(0, ...apps.map(sequenceOf))

const archivesUploadedFor = (name: string, observed: ObservedPlanApps): AppArchive[] =>
  observed.archives.filter(({ app }) => app === name)

const allArchives = (observed: ObservedPlanApps): Archive[] =>
  observed.archives.map(({ app: _, ...archive }) => archive)

/** Returns the archives that now provide an app's images. An app with unknown images may need any of its uploads. */
function archivesOfApp({ name, images }: CurrentApp, observed: ObservedPlanApps): Archive[] {
  const uploaded = archivesUploadedFor(name, observed).flatMap((archive) => archive.images)
  return archivesInUse(allArchives(observed), images ?? new Set(uploaded))
}

/** What a server has observed of an app's current version. */
export interface ObservedOutcome extends Pick<AppVersion, 'number' | 'sha256'> {
  readonly name: string
  readonly outcome: Outcome
  /** How long the app has been ready without interruption. */
  readonly steadyMs?: number | undefined
}

/** Lists the current versions whose outcome or time of readiness can still change. */
export function undecidedVersions({ apps }: History): Omit<ObservedOutcome, 'outcome'>[] {
  return apps.flatMap(({ name, versions, isRemoved }) => {
    const current = versions.at(-1)
    if (isRemoved || current === undefined || isProven(current)) return []
    return { name, number: current.number, sha256: current.sha256 }
  })
}

/** Records an outcome. It changes nothing if the app was changed during the observation. */
export function recordOutcome(
  history: History,
  { name, number, sha256, outcome, steadyMs = 0 }: ObservedOutcome,
): History {
  return changeApp(history, name, (app) => {
    const current = app.versions.at(-1)
    if (app.isRemoved || current?.number !== number || current.sha256 !== sha256) return app
    return { ...app, versions: app.versions.with(-1, withOutcome(current, outcome, steadyMs)) }
  })
}

/** Records that a rollback has begun, or with null that it has finished. */
export const recordRollback = (history: History, name: string, rollback: OpenRollback | null): History =>
  changeApp(history, name, ({ rollback: _, ...app }) => (rollback === null ? app : { ...app, rollback }))

const changeApp = (history: History, name: string, change: (app: AppHistory) => AppHistory): History => ({
  ...history,
  apps: history.apps.map((app) => (app.name === name ? change(app) : app)),
})

/** A version keeps its archives although newer ones have the same tags, and takes others only for images that it lacks. */
function archivesOfVersion(
  version: AppVersion,
  available: readonly Archive[],
  images: ReadonlySet<string>,
): Archive[] {
  const missing = missingArchives(version, available)
  const present = version.archives.filter((archive) => !missing.includes(archive))
  return archivesInUse([...missing, ...available, ...present], images)
}

/** Returns the checksums of the archives that a kept version or a pod needs. */
export function neededArchives(
  { apps }: History,
  observed: ObservedPlanApps,
  podImages: readonly string[],
): Set<string> {
  const versions = apps.flatMap((app) => app.versions)
  const versionArchives = versions.flatMap(({ archives }) => archives)
  const appImages = observed.apps.flatMap(({ images }) => [...(images ?? [])])
  const inUse = archivesInUse(observed.archives, new Set([...podImages, ...appImages]))

  const undeployed = observed.apps.filter(({ images }) => images === null).map(({ name }) => name)
  const unknownAppArchives = [...observed.unreadApps, ...undeployed].flatMap((name) =>
    archivesUploadedFor(name, observed),
  )
  return new Set(checksumsOf([...versionArchives, ...inUse, ...unknownAppArchives]))
}

export function unusedArchives(
  history: History,
  observed: ObservedPlanApps,
  podImages: readonly string[],
): AppArchive[] {
  if (isObservationOutdated(observed, history)) return []
  const needed = neededArchives(history, observed, podImages)

  const isDeletable = ({ app, sha256 }: AppArchive): boolean =>
    history.apps.some(({ name, deletable }) => name === app && deletable.includes(sha256))

  return observed.archives.filter((archive) => isDeletable(archive) && !needed.has(archive.sha256))
}

/**
 * Deletes the oldest versions that free an archive.
 * @param readyApps the apps whose workloads are ready
 */
export function trimOldest(
  history: History,
  observed: ObservedPlanApps,
  podImages: readonly string[],
  readyApps: readonly string[],
): History {
  const trimmable = history.apps.flatMap((app) =>
    app.isRemoved ? trimmableOfRemoved(app, history) : trimmableVersions(app, readyApps.includes(app.name)),
  )
  const oldestFirst = trimmable.toSorted((a, b) => a.sequence - b.sequence)

  const fullyTrimmed = withoutVersions(history, trimmable, trimmable)
  const freeableChecksums = checksumsOf(unusedArchives(fullyTrimmed, observed, podImages))

  // Free the archive whose last user is the oldest. Versions of several apps may share it.
  const uses = oldestFirst.flatMap(({ archives }) => checksumsOf(archives))
  const lastUses = uses.filter((checksum, index) => uses.lastIndexOf(checksum) === index)
  const freedChecksum = lastUses.find((checksum) => freeableChecksums.includes(checksum))
  if (freedChecksum === undefined) return history

  const dependentVersions = trimmable.filter(({ archives }) => checksumsOf(archives).includes(freedChecksum))
  return withoutVersions(history, dependentVersions, trimmable)
}

/** The app that was removed last keeps the version to which a rollback returns. */
function trimmableOfRemoved(app: AppHistory, { apps }: History): AppVersion[] {
  const isLastRemoved = !apps.some((other) => other.isRemoved && sequenceOf(other) > sequenceOf(app))
  const keptVersions = isLastRemoved
    ? [rollbackTarget(app.versions, undefined, undefined), longestReadyVersion(app.versions)]
    : []
  return app.versions.filter((version) => !keptVersions.includes(version))
}

/**
 * An app keeps its current version, the last that worked, and the one that was ready for longest. If it may need a
 * rollback, it keeps more.
 */
function trimmableVersions({ versions }: AppHistory, isReady: boolean): AppVersion[] {
  const current = versions.at(-1)
  if (current === undefined) return []
  const earlier = versions.slice(0, -1)

  const keptVersions = [versions.findLast(hasWorked), longestReadyVersion(versions)]
  const isOnProbation = current.outcome === 'ready'
  if (!isReady || hasFailed(current) || isOnProbation) {
    keptVersions.push(earlier.at(-1), ...fallbackVersions(earlier))
  }
  return earlier.filter((version) => !keptVersions.includes(version))
}

/** Removes `dropped`, and the older versions of the same apps that are in `trimmable`. */
function withoutVersions(
  history: History,
  dropped: readonly AppVersion[],
  trimmable: readonly AppVersion[],
): History {
  const apps = history.apps.map((app) => {
    const newestDropped = app.versions.findLastIndex((version) => dropped.includes(version))
    if (newestDropped < 0) return app
    const versions = app.versions.filter(
      (version, index) => index > newestDropped || !trimmable.includes(version),
    )
    return { ...app, versions, isTrimmed: true, trimSeenAt: {} }
  })
  return { ...history, apps }
}

/** Ends the report of deleted versions a day after this server first saw it, even if the server was off in between. */
export function ageTrimReports(history: History, server: string, now: number): History {
  const apps = history.apps.map((app) => {
    if (!app.isTrimmed) return app
    const seenAt = app.trimSeenAt?.[server] ?? now
    if (Math.abs(now - seenAt) >= TRIM_REPORT_DURATION_MS) return { ...app, isTrimmed: false, trimSeenAt: {} }
    return { ...app, trimSeenAt: { ...app.trimSeenAt, [server]: seenAt } }
  })
  return { ...history, apps }
}
