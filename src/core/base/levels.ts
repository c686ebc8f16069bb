/**
 * Format levels. The plan has one, as etcd has a cluster version: it says which fields, causes and commands the
 * cluster may use. A machine's record has the highest level that its muster knows (`rules`).
 *
 *     15   0.2.0, and each plan that names no level
 *     16   0.3.0 and 0.4.0
 */

/** The highest that this muster knows. */
export const LEVEL = 16
/** A genesis always has this one, so that every release recognises the cluster and founds no second one (rule 1). */
export const FIRST_LEVEL = 15

/**
 * All that came after the first level, by its path. The rows of `settings`, `command` and `cause` are enforced as they
 * stand, and `message` keys are left out for older machines. Code that writes one of the others asks {@link has}.
 */
export const SINCE = {
  'settings.failoverAfterMs': 16,
  'settings.readers': 16,
  'settings.volumeBackupsMs': 16,
  'settings.etcdHeartbeatMs': 16,
  'settings.k3s.etcdHeartbeatMs': 16,

  'command.remove.reset': 16,
  'command.archives': 16,

  'plan.level': 16,
  'plan.raisedFrom': 16,
  'plan.archives': 16,
  'plan.act.reset': 16,
  'plan.departed.reset': 16,
  'plan.history.version': 16,

  'message.trouble.inRecovery': 16,
  'message.beat.facts.datastore.damaged': 16,
  'message.beat.facts.os.levels': 16,
  'message.beat.answer.view.nodes.os.levels': 16,
  'message.lead.view.nodes.os.levels': 16,
  // 0.3.0 does not know these keys, and drops them.
  'message.beat.facts.serving': 16,
  'message.beat.answer.view.nodes.serving': 16,
  'message.lead.view.nodes.serving': 16,
  'message.beat.answer.view.apps': 16,
  'message.lead.view.apps': 16,
  'message.beat.answer.view.excused': 16,
  'message.lead.view.excused': 16,

  'state.hardware': 16,
  'backup.settings': 16,
} as const satisfies Record<string, number>

/** A plan, or the cluster in a status. */
export interface Levelled {
  readonly level?: number | undefined
}

export const levelOf = (cluster: Levelled | null | undefined): number => cluster?.level ?? FIRST_LEVEL

export const has = (cluster: Levelled | null | undefined, path: keyof typeof SINCE): boolean =>
  levelOf(cluster) >= SINCE[path]

const ROWS = Object.entries(SINCE)

/** @param root the value's own path, such as `command.remove` */
export function levelNeeded(root: string, value: unknown): number {
  const isUsed = (path: string): boolean =>
    path === root || (path.startsWith(`${root}.`) && without(value, keysBelow(root, path)) !== value)
  return Math.max(FIRST_LEVEL, ...ROWS.filter(([path]) => isUsed(path)).map(([, level]) => level))
}

/** The value without the keys of later levels. All of those are optional, so it keeps its type. */
export const upToLevel = <T>(level: number, root: string, value: T): T =>
  ROWS.filter(([path, since]) => since > level && path.startsWith(`${root}.`)).reduce<unknown>(
    (rest, [path]) => without(rest, keysBelow(root, path)),
    value,
  ) as T

const keysBelow = (root: string, path: string): string[] => path.slice(root.length + 1).split('.')

/** Returns the same object if it has nothing at that path. A path leads into each item of a list. */
function without(value: unknown, path: readonly string[]): unknown {
  if (Array.isArray(value)) {
    const items = value.map((item) => without(item, path))
    return items.every((item, i) => item === value[i]) ? value : items
  }
  const [key = '', ...deeper] = path
  if (typeof value !== 'object' || value === null || !(key in value)) return value
  const { [key]: inner, ...others } = value as Record<string, unknown>
  if (deeper.length === 0) return others
  const rest = without(inner, deeper)
  return rest === inner ? value : { ...others, [key]: rest }
}
