/** Lists the `muster.dev/` labels and annotations, and finds those that have no effect where they stand. */

const PREFIX = 'muster.dev/'

/** Stands for the kind of a workload's pod template. A claim template counts as a claim. */
export const POD_TEMPLATE = 'pod template'
const ON_CLAIM = ['PersistentVolumeClaim']

/** The annotations that users set, with the kinds of object on which muster reads each. */
const USER_ANNOTATIONS: ReadonlyMap<string, readonly string[]> = new Map([
  ['backup', ON_CLAIM],
  ['backup-command', ON_CLAIM],
  ['backup-container', ON_CLAIM],
  ['backup-file', ON_CLAIM],
  ['backup-pause', ON_CLAIM],
  ['failover', ON_CLAIM],
  ['end-when-lost', ['Pod', POD_TEMPLATE]],
  ['reloads-files', ['Deployment', 'StatefulSet', 'DaemonSet', 'Pod']],
  ['skip-checks', ['Node']],
])

/** The keys that muster sets itself. They are accepted anywhere, because manifests are often copied from a cluster. */
const OWN_KEYS: ReadonlySet<string> = new Set([
  'archive',
  'chart-attempt',
  'chart-digest',
  'chart-download',
  'cordoned',
  'fence',
  'final-backup',
  'from-arguments',
  'given',
  'history',
  'invitation',
  'left',
  'lost',
  'not-spread',
  'paused',
  'placement',
  'rebound',
  'released',
  'reserved-for-restore',
  'restarted-at',
  'restored',
  'serving-check',
  'shutdown',
  'skip-final-backup',
  'spread',
  'tolerations',
  'volume',
  'written',
])

export interface MetadataKeys {
  readonly labels: readonly string[]
  readonly annotations: readonly string[]
}

export interface IneffectiveKey {
  /** A text such as "the label muster.dev/failover". */
  readonly subject: string
  /** Where the key has an effect, or which keys exist. */
  readonly reason: string
}

/** Returns the `muster.dev/` keys that muster does not read on an object of this kind. */
export function findIneffectiveKeys(kind: string, { labels, annotations }: MetadataKeys): IneffectiveKey[] {
  const check =
    (field: 'label' | 'annotation') =>
    (key: string): IneffectiveKey[] => {
      const name = key.slice(PREFIX.length)
      if (!key.toLowerCase().startsWith(PREFIX) || OWN_KEYS.has(name)) return []

      const subject = `the ${field} ${key.slice(0, 128)}`
      const kinds = key.startsWith(PREFIX) ? USER_ANNOTATIONS.get(name) : undefined
      if (kinds === undefined) return [{ subject, reason: unknownKeyReason(kind) }]
      if (field === 'annotation' && kinds.includes(kind)) return []
      return [{ subject, reason: `muster reads that key only as an annotation of a ${kinds.join(' or ')}` }]
    }
  return [...annotations.flatMap(check('annotation')), ...labels.flatMap(check('label'))]
}

function unknownKeyReason(kind: string): string {
  const names = [...USER_ANNOTATIONS].flatMap(([name, kinds]) => (kinds.includes(kind) ? name : []))
  const keys = (names.length > 0 ? names : [...USER_ANNOTATIONS.keys()]).map((name) => `${PREFIX}${name}`)
  return `muster does not know that key; it knows ${keys.join(', ')}`
}
