/** Decides which versions of each app are kept, and which uploaded image archives they keep alive. */
import * as z from 'zod'
import {
  type AppArchive,
  type Archive,
  archiveSchema,
  archivesInUse,
} from '../../../core/kubernetes/app-archives.ts'

export const VERSIONS_MAX = 5
const REMOVED_APPS_MAX = 32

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
})
export type Version = z.infer<typeof versionSchema>

const appHistorySchema = z.object({
  name: z.string(),
  /** The kept versions, oldest first. */
  versions: z.array(versionSchema),
  isRemoved: z.boolean(),
  /** The archives that the app had at its last change. Only these may be deleted: a newer upload awaits its manifest. */
  deletable: z.array(z.string()),
  /** True if versions were recently deleted to free space. */
  isTrimmed: z.boolean(),
})
type AppHistory = z.infer<typeof appHistorySchema>

export const historySchema = z.object({
  /** The cluster generation and the plan index that the history reflects. */
  era: z.string(),
  index: z.int(),
  apps: z.array(appHistorySchema),
})
export type History = z.infer<typeof historySchema>
export const NO_HISTORY: History = { era: '', index: 0, apps: [] }

export interface CurrentApp extends Pick<Version, 'sha256' | 'content' | 'at' | 'who' | 'why'> {
  readonly name: string
  /** The plan index of the command that last applied the app, or 0 if it is unknown. */
  readonly index: number
  /** The uploaded images that the app names. Null for a chart that Helm has not deployed, which may need any of them. */
  readonly images: ReadonlySet<string> | null
}

/** The apps and archives of one plan. */
export interface Observation extends Pick<History, 'era' | 'index'> {
  readonly apps: readonly CurrentApp[]
  /** The apps whose manifest this server does not have yet. */
  readonly unread: readonly string[]
  readonly archives: readonly AppArchive[]
}

const sumsOf = (archives: readonly Archive[]): string[] => archives.map(({ sha256 }) => sha256)

export const missingArchives = ({ archives }: Version, present: readonly Archive[]): Archive[] =>
  archives.filter(({ sha256 }) => !sumsOf(present).includes(sha256))

export const isOutdated = (seen: Observation, history: History): boolean =>
  seen.era === history.era && seen.index < history.index

/** Adds the observed versions to the history. The observation of a server that lags behind changes nothing. */
export function recordVersions(history: History, seen: Observation): History {
  if (isOutdated(seen, history)) return history
  const sequence =
    1 + Math.max(0, ...history.apps.flatMap(({ versions }) => versions.map((each) => each.sequence)))
  const apps = [...new Set([...history.apps, ...seen.apps].map(({ name }) => name))].map(
    (name): AppHistory => {
      const known = history.apps.find((app) => app.name === name)
      const own = seen.archives.filter(({ app }) => app === name)
      const deletable = sumsOf(own).filter((sum) => known?.deletable.includes(sum))
      const app = { name, versions: [], isRemoved: false, isTrimmed: false, ...known, deletable }
      const current = seen.apps.find((each) => each.name === name)
      if (current === undefined)
        return app.isRemoved || seen.unread.includes(name)
          ? app
          : { ...app, isRemoved: true, deletable: sumsOf(own) }
      const { sha256, content, at, who, why, images } = current
      const all = seen.archives.map(({ app: _, ...archive }) => archive)
      const archives = archivesInUse(all, images ?? new Set(own.flatMap((each) => each.images)))
      const last = app.versions.at(-1)
      if (last?.content === content) {
        const kept = images === null ? last.archives : archivesOfVersion(last, all, images)
        // A new build under an old tag is a new version once the app is applied with it.
        const isRebuilt =
          images !== null &&
          current.index > history.index &&
          sumsOf(archives).some((sum) => !sumsOf(kept).includes(sum))
        if (!isRebuilt)
          return {
            ...app,
            isRemoved: false,
            versions: app.versions.with(-1, { ...last, sha256, archives: kept }),
          }
      }
      const version = { number: (last?.number ?? 0) + 1, sequence, sha256, content, at, who, why, archives }
      const versions = [...app.versions, version].slice(-VERSIONS_MAX)
      // The first version may be older than the history, and so older than an upload that awaits its manifest.
      return { name, versions, isRemoved: false, isTrimmed: false, deletable: known ? sumsOf(own) : [] }
    },
  )
  const expired = apps
    .filter(({ isRemoved }) => isRemoved)
    .sort((a, b) => (b.versions.at(-1)?.sequence ?? 0) - (a.versions.at(-1)?.sequence ?? 0))
    .slice(REMOVED_APPS_MAX)
  return {
    era: seen.era,
    index: seen.index,
    apps: apps
      .map((app) => (expired.includes(app) ? { ...app, versions: [] } : app))
      .filter(({ versions, deletable, isTrimmed }) => versions.length + deletable.length > 0 || isTrimmed),
  }
}

/** A version keeps its archives although newer ones have the same tags, and takes others only for images that it lacks. */
function archivesOfVersion(
  version: Version,
  all: readonly Archive[],
  images: ReadonlySet<string>,
): Archive[] {
  const missing = missingArchives(version, all)
  const present = version.archives.filter((archive) => !missing.includes(archive))
  return archivesInUse([...missing, ...all, ...present], images)
}

/** Returns the checksums of the archives that a kept version or a pod needs. */
export function neededArchives(
  { apps }: History,
  seen: Observation,
  podImages: readonly string[],
): Set<string> {
  const unknown = [...seen.unread, ...seen.apps.flatMap(({ name, images }) => (images === null ? name : []))]
  const named = new Set([...podImages, ...seen.apps.flatMap(({ images }) => [...(images ?? [])])])
  return new Set(
    sumsOf([
      ...apps.flatMap(({ versions }) => versions.flatMap(({ archives }) => archives)),
      ...archivesInUse(seen.archives, named),
      ...seen.archives.filter(({ app }) => unknown.includes(app)),
    ]),
  )
}

export function unusedArchives(
  history: History,
  seen: Observation,
  podImages: readonly string[],
): AppArchive[] {
  if (isOutdated(seen, history)) return []
  const needed = neededArchives(history, seen, podImages)
  return seen.archives.filter(
    ({ app, sha256 }) =>
      !needed.has(sha256) &&
      history.apps.some(({ name, deletable }) => name === app && deletable.includes(sha256)),
  )
}

/**
 * Deletes the oldest versions that free an archive. An app keeps its current version, and also its previous version
 * unless the app is in `ready`, because a broken app may need a rollback.
 */
export function trimOldest(
  history: History,
  seen: Observation,
  podImages: readonly string[],
  ready: readonly string[],
): History {
  const candidates = history.apps
    .flatMap(({ name, versions, isRemoved }) =>
      versions.slice(0, isRemoved ? undefined : ready.includes(name) ? -1 : -2),
    )
    .sort((a, b) => a.sequence - b.sequence)
  const without = (dropped: readonly Version[]): History => ({
    ...history,
    apps: history.apps.map((app) => {
      const last = app.versions.findLastIndex((version) => dropped.includes(version))
      return last < 0 ? app : { ...app, versions: app.versions.slice(last + 1), isTrimmed: true }
    }),
  })
  const freeable = sumsOf(unusedArchives(without(candidates), seen, podImages))
  // Free the archive whose last user is the oldest. Versions of several apps may share it.
  const sums = candidates.flatMap(({ archives }) => sumsOf(archives))
  const oldest = sums.find((sum, index) => freeable.includes(sum) && sums.lastIndexOf(sum) === index)
  return oldest === undefined
    ? history
    : without(candidates.filter(({ archives }) => sumsOf(archives).includes(oldest)))
}
