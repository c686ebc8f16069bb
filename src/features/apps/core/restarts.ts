/**
 * Decides which workloads must restart, because a version of an app has changed a ConfigMap or Secret that their pods
 * read (rule 39 of docs/protocol.md). It compares what the versions define, so a change by kubectl restarts nothing.
 */
import * as z from 'zod'

/** A ConfigMap or Secret. `id` is "KIND NAMESPACE/NAME", and each entry is "KEY=DIGEST". */
const configSchema = z.object({ id: z.string(), entries: z.array(z.string()) })
export type Config = z.infer<typeof configSchema>

/** Replaces the digest of a key that a failed version may have changed. It differs from every real digest. */
const UNKNOWN_DIGEST = '?'

/** The oldest versions are kept, so that failed attempts never push out the last one that worked. */
const EARLIER_VERSIONS_MAX = 4

const nameSchema = z.string().max(253)
const targetSchema = z.object({
  kind: z.enum(['Deployment', 'StatefulSet', 'DaemonSet', 'Pod']),
  namespace: nameSchema,
  name: nameSchema,
})
type Target = z.infer<typeof targetSchema>

/** A workload, or a pod without a controller, with the configuration that it reads. */
export const readerSchema = targetSchema.extend({
  /** A null key stands for all keys of the object. */
  reads: z.array(z.object({ id: z.string().max(600), key: nameSchema.nullable() })),
  /** True if Kubernetes leaves some or all of the pods for the user to replace. */
  isManual: z.boolean(),
})
export type Reader = z.infer<typeof readerSchema>

export interface LiveReader extends Reader {
  /** The digest of the pod template in Kubernetes, or a pod's UID. */
  readonly template: string
}

const restartSchema = targetSchema.extend({
  /** The ID of a changed object. */
  cause: z.string(),
  /** The value of the label that restarts a workload, or the UID of the pod that must go. */
  token: z.string(),
  isSent: z.boolean(),
})
export type Restart = z.infer<typeof restartSchema>

const definitionsSchema = z.object({
  configs: z.array(configSchema),
  templates: z.array(z.object({ id: z.string(), defined: z.string(), live: z.string().optional() })),
})

const appRecordSchema = definitionsSchema.extend({
  name: z.string(),
  /** The last version that was compared. Null for an app that is older than the record, and was never read. */
  sha256: z.string().nullable(),
  isApplied: z.boolean(),
  /** Whether the app has a HelmChart, whose objects can change after its manifest is applied. */
  hasCharts: z.boolean(),
  /** The earlier versions whose pods may still run, oldest first. Empty once the current version has stayed ready. */
  earlier: z.array(definitionsSchema),
  restarts: z.array(restartSchema),
})
export type AppRecord = z.infer<typeof appRecordSchema>

export const configRecordSchema = z.object({
  /** The cluster generation and the plan index that the record reflects. */
  era: z.string(),
  index: z.int(),
  apps: z.array(appRecordSchema),
})
export type ConfigRecord = z.infer<typeof configRecordSchema>

/** What a version of an app defines. */
export interface VersionContent {
  readonly configs: readonly Config[]
  /** `follows` lists the configuration that Kubernetes gets before this workload. */
  readonly templates: readonly {
    readonly id: string
    readonly defined: string
    readonly follows: readonly string[]
  }[]
}

export interface ObservedVersion extends Pick<AppRecord, 'isApplied' | 'hasCharts'>, VersionContent {
  readonly sha256: string
}

export interface PlannedApp {
  readonly name: string
  /** Whether the history says that the current version has stayed ready. */
  readonly hasStayedReady: boolean
  /** Null if the version is already recorded, or cannot be compared yet. */
  readonly version: ObservedVersion | null
}

export interface ObservedPlan extends Pick<ConfigRecord, 'era' | 'index'> {
  readonly apps: readonly PlannedApp[]
}

export const targetId = ({ kind, namespace, name }: Record<keyof Target, string>): string =>
  `${kind} ${namespace}/${name}`

/** Returns the record with the observed versions and their restarts. A server that lags behind changes nothing. */
export function recordConfigs(
  stored: ConfigRecord | null,
  { era, index, apps: plannedApps }: ObservedPlan,
  readers: readonly LiveReader[],
  token: string,
): ConfigRecord {
  if (stored?.era === era && index < stored.index) return stored

  const knownConfigs = stored?.apps.flatMap(({ configs }) => configs) ?? []
  const apps = plannedApps.flatMap(({ name, hasStayedReady, version }): AppRecord | [] => {
    const recorded = stored === null ? unreadApp(name) : stored.apps.find((app) => app.name === name)
    const openRestarts = recorded?.restarts.filter(({ isSent }) => !isSent) ?? []
    if (version === null) {
      if (recorded === undefined) return []
      return hasStayedReady ? { ...recorded, earlier: [], restarts: openRestarts } : recorded
    }

    const { sha256, isApplied, hasCharts, configs } = version
    const templates = version.templates.map(({ id, defined }) => {
      const live = readers.find((reader) => targetId(reader) === id)?.template
      return { id, defined, ...(live !== undefined && { live }) }
    })
    const earlier = hasStayedReady || recorded === undefined ? [] : earlierVersions(recorded, sha256)
    const app = {
      name,
      sha256,
      isApplied,
      hasCharts,
      configs: [...configs],
      templates,
      earlier,
      restarts: openRestarts,
    }

    // Nobody knows what the pods of an app have read before the record began. A version that has stayed ready without
    // being recorded was applied by a release that restarts nothing.
    if (recorded?.sha256 === null || hasStayedReady) return app

    const changes = changedConfigs([...knownConfigs, ...(recorded?.configs ?? [])], configs)
    if (!isApplied) return { ...app, configs: withUnknownKeys(recorded?.configs ?? [], configs, changes) }

    const isReplaced = (reader: LiveReader, change: ConfigChange): boolean =>
      isReplacedByVersion(reader, change, recorded, version)

    const restarts = readers.flatMap((reader): Restart | [] => {
      const cause = (
        changesReadBy(reader, changes).find((change) => !isReplaced(reader, change)) ??
        changeSinceTemplateWasUsed(reader, recorded, app)
      )?.id
      if (cause === undefined) return []
      const target = targetSchema.parse(reader)
      return { ...target, cause, token: target.kind === 'Pod' ? reader.template : token, isSent: false }
    })
    const keptRestarts = (recorded?.sha256 === sha256 ? recorded.restarts : openRestarts).filter(
      (kept) => !restarts.some((restart) => targetId(restart) === targetId(kept)),
    )
    return { ...app, restarts: [...keptRestarts, ...restarts] }
  })
  return { era, index, apps }
}

const unreadApp = (name: string): AppRecord => ({
  name,
  sha256: null,
  isApplied: false,
  hasCharts: false,
  configs: [],
  templates: [],
  earlier: [],
  restarts: [],
})

function earlierVersions(
  { sha256, configs, templates, earlier }: AppRecord,
  newSha256: string,
): AppRecord['earlier'] {
  if (sha256 === null || sha256 === newSha256) return earlier
  return [...earlier.slice(0, EARLIER_VERSIONS_MAX - 1), { configs, templates }]
}

interface ConfigChange {
  readonly id: string
  readonly keys: readonly string[]
  /** The entries before the change. Undefined if no app has defined the object. */
  readonly before: readonly string[] | undefined
}

/** Lists the objects of `after` whose data differs. If `before` has an object twice, the last one counts. */
export function changedConfigs(before: readonly Config[], after: readonly Config[]): ConfigChange[] {
  return after.flatMap(({ id, entries }) => {
    const oldEntries = before.findLast((config) => config.id === id)?.entries
    const differences = [...new Set(oldEntries).symmetricDifference(new Set(entries))]
    const keys = [...new Set(differences.map((entry) => entry.replace(/=[^=]*$/, '')))]
    return keys.length === 0 ? [] : { id, keys, before: oldEntries }
  })
}

export const changesReadBy = ({ reads }: Reader, changes: readonly ConfigChange[]): ConfigChange[] =>
  changes.filter(({ id, keys }) =>
    reads.some((read) => read.id === id && (read.key === null || keys.includes(read.key))),
  )

/** Kubernetes may have applied a part of a failed version, so any later version counts as a change of these keys. */
function withUnknownKeys(
  recorded: readonly Config[],
  attempted: readonly Config[],
  changes: readonly ConfigChange[],
): Config[] {
  const configs = attempted.map((config) => {
    const { before, keys = [] } = changes.find(({ id }) => id === config.id) ?? {}
    if (before === undefined) return config
    return { ...config, entries: [...new Set([...before, ...keys.map((key) => `${key}=${UNKNOWN_DIGEST}`)])] }
  })
  return [...recorded.filter(({ id }) => !attempted.some((config) => config.id === id)), ...configs]
}

const isTemplateOf =
  (reader: Reader) =>
  ({ id }: { readonly id: string }): boolean =>
    id === targetId(reader)

/**
 * If a version returns to an earlier pod template after a stuck update, Kubernetes keeps the pods that still have that
 * template. Returns a change that those pods have missed.
 */
function changeSinceTemplateWasUsed(
  reader: Reader,
  recorded: AppRecord | undefined,
  app: AppRecord,
): ConfigChange | undefined {
  const templateIn = (version: AppRecord['earlier'][number] | undefined): string | undefined =>
    version?.templates.find(isTemplateOf(reader))?.defined

  const template = templateIn(app)
  if (template === undefined || template === templateIn(recorded)) return undefined
  const lastUse = app.earlier.findLast((version) => templateIn(version) === template)
  return lastUse && changesReadBy(reader, changedConfigs(lastUse.configs, app.configs))[0]
}

/** Whether the version itself creates or replaces the pods after the change, so that a restart would be a second one. */
function isReplacedByVersion(
  reader: LiveReader,
  { id, before }: ConfigChange,
  recorded: AppRecord | undefined,
  version: ObservedVersion,
): boolean {
  const oldTemplate = recorded?.templates.find(isTemplateOf(reader))
  const newTemplate = version.templates.find(isTemplateOf(reader))

  // An edit that only spells out a default changes the manifest, but not the template in Kubernetes.
  if (newTemplate === undefined || oldTemplate?.defined === newTemplate.defined) return false
  if (oldTemplate?.live === reader.template) return false

  // A pod waits for an object that does not exist yet.
  if (before === undefined) return true
  return newTemplate.follows.includes(id) && !before.some((entry) => entry.endsWith(UNKNOWN_DIGEST))
}
