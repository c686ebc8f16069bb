/**
 * Defines the format levels. Like etcd's cluster version, the plan's level determines which fields, plan changes and
 * commands the cluster may use. Each node advertises the highest level it supports in its record (`rules`).
 *
 *     15   0.2.0, and each plan that names no level
 *     16   0.3.0 to 0.5.0
 *     17   0.6.0
 *     18   0.7.0 and 0.8.0
 *     19   0.9.0 and later
 */

/** The highest format level that this release supports. */
export const MAX_FORMAT_LEVEL = 19
/**
 * The previous release, which is the oldest one that can run in one cluster with this release. When you raise this
 * constant, test/architecture lists the obsolete code.
 */
export const OLDEST_RELEASE = '0.10.0'
/**
 * The highest format level of OLDEST_RELEASE. Every supported peer has this level, so new clusters start at it, and the
 * leader raises older clusters to it.
 */
export const BASE_FORMAT_LEVEL = 19
/**
 * The format level of every cluster's initial state (genesis). It never changes, so that every release can recognise an
 * existing cluster instead of forming a second one (rule 1 of docs/protocol.md).
 */
export const FIRST_LEVEL = 15

/**
 * Whether a version such as 0.9.0+1a2b3c4d is before OLDEST_RELEASE. The format level cannot tell, because several
 * releases can share one. A text without a release number is not known to be older.
 */
export function isUnsupportedRelease(version: string, oldest: string = OLDEST_RELEASE): boolean {
  return releaseNumber(version) < releaseNumber(oldest)
}

/** Returns a number that sorts like the release, or NaN. */
function releaseNumber(version: string): number {
  const [, major, minor, patch] = /^(\d+)\.(\d+)\.(\d+)/.exec(version) ?? []
  return (Number(major) * 1_000 + Number(minor)) * 1_000 + Number(patch)
}

/**
 * Maps each field's path to the format level that introduced the field. Paths under `settings`, `command` and
 * `cause` are checked automatically. Before writing any other field, call {@link supportsField} to check the cluster's
 * level.
 */
export const FIELD_LEVELS = {
  'settings.failoverAfterMs': 16,
  'settings.readers': 16,
  'settings.volumeBackupsMs': 16,
  'settings.etcdHeartbeatMs': 16,
  'settings.k3s.etcdHeartbeatMs': 16,

  'command.remove.reset': 16,
  'command.archives': 16,
  'command.sealed-setting': 17,
  'command.config.labels': 17,
  'command.config.revoke': 18,
  'command.config.reinstate': 18,

  'cause.promote.sealed.copies': 17,
  'cause.command.sealed.copies': 17,
  'cause.promote.sealed.copies.heartbeat': 18,
  'cause.command.sealed.copies.heartbeat': 18,
  'cause.command.absent': 19,
  'cause.command.shown': 19,
  'cause.defer': 19,
  'cause.turn-postponed': 19,
  'cause.errand-switch': 19,

  'plan.level': 16,
  'plan.raisedFrom': 16,
  'plan.archives': 16,
  'plan.act.reset': 16,
  'plan.departed.reset': 16,
  'plan.history.version': 16,
  'plan.history.app': 17,
  'plan.history.changesApps': 17,
  'plan.secrets.copies': 17,
  'plan.labels': 17,
  'plan.revokedKeys': 18,
  'plan.secrets.copies.heartbeat': 18,
  'plan.rollout.isDeferred': 19,
  'plan.errand.isDeferred': 19,
  'plan.errand.queued': 19,
  'plan.missedRotations': 19,

  'state.hardware': 16,
} as const satisfies Record<string, number>

/** An object with a format level: a plan, or the `cluster` part of a status. */
export interface HasFormatLevel {
  readonly level?: number | undefined
}

export const levelOf = (cluster: HasFormatLevel | null | undefined): number => cluster?.level ?? FIRST_LEVEL

/** Whether the cluster's format level allows the field at `path`. */
export const supportsField = (
  cluster: HasFormatLevel | null | undefined,
  path: keyof typeof FIELD_LEVELS,
): boolean => levelOf(cluster) >= FIELD_LEVELS[path]

const FIELD_LEVEL_ENTRIES = Object.entries(FIELD_LEVELS)

/** Returns the lowest format level that can represent `value`. `root` is its path, such as `command.remove`. */
export function requiredFormatLevel(root: string, value: unknown): number {
  const isUsed = (path: string): boolean =>
    path === root || (path.startsWith(`${root}.`) && withoutPath(value, keysBelow(root, path)) !== value)

  return Math.max(
    FIRST_LEVEL,
    ...FIELD_LEVEL_ENTRIES.filter(([path]) => isUsed(path)).map(([, level]) => level),
  )
}

/** Removes the keys that are newer than format level `level`. They are all optional, so the type is unchanged. */
export const stripFieldsAboveLevel = <T>(level: number, root: string, value: T): T =>
  FIELD_LEVEL_ENTRIES.filter(
    ([path, fieldLevel]) => fieldLevel > level && path.startsWith(`${root}.`),
  ).reduce<unknown>((stripped, [path]) => withoutPath(stripped, keysBelow(root, path)), value) as T

const keysBelow = (root: string, path: string): string[] => path.slice(root.length + 1).split('.')

/** Removes the key at `path`, descending into every array item. Returns the same object if nothing matches. */
function withoutPath(value: unknown, path: readonly string[]): unknown {
  if (Array.isArray(value)) {
    const items = value.map((item) => withoutPath(item, path))
    return items.every((item, i) => item === value[i]) ? value : items
  }

  const [key = '', ...remainingPath] = path
  if (typeof value !== 'object' || value === null || !(key in value)) return value

  const { [key]: child, ...otherFields } = value as Record<string, unknown>
  if (remainingPath.length === 0) return otherFields

  const strippedChild = withoutPath(child, remainingPath)
  return strippedChild === child ? value : { ...otherFields, [key]: strippedChild }
}
