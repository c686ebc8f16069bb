/** Suggests the intended key for a misspelled or misplaced configuration key. */
import { closest, distance } from 'fastest-levenshtein'

const HOST_NAME_HINT = 'muster uses the machine’s host name: leave this out'
const NETWORK_NAME_HINT = 'the token contains the name of the network: leave this out'
/** Hints for keys that users expect under `muster:` but that do not exist. */
const HINTS_FOR_NONEXISTENT_KEYS: ReadonlyMap<string, string> = new Map([
  ...['name', 'hostname', 'node_name'].map((key) => [key, HOST_NAME_HINT] as const),
  ...['network', 'network_id', 'cluster'].map((key) => [key, NETWORK_NAME_HINT] as const),
])
const DISTRIBUTION_NAMES = ['k3s', 'k0s', 'etcd', 'kubernetes']

export interface Suggestion {
  readonly hint: string
  /** The full path of the key that was probably meant. */
  readonly meant?: string
}

/** Returns a hint for an unknown key. @param block the parent key of the known keys, or an empty string */
export function suggestKey(path: readonly string[], knownKeys: readonly string[], block: string): Suggestion {
  const name = path.at(-1) ?? ''

  const suggest = (key: string): Suggestion => {
    const fullKey = block === '' ? key : `${block}.${key}`
    return { hint: `did you mean ${fullKey}?`, meant: fullKey }
  }

  if (block === 'muster' && path.length === 1) {
    const hint = HINTS_FOR_NONEXISTENT_KEYS.get(name)
    if (hint !== undefined) return { hint }
    if (DISTRIBUTION_NAMES.includes(name)) return suggest('distribution')
  }

  const prefix = path.length > 1 ? `${path.slice(0, -1).join('.')}.` : ''
  const sameNameKey = knownKeys.find((key) => key.split('.').at(-1) === name)
  if (sameNameKey !== undefined) return suggest(sameNameKey)

  // Check whether the user put a valid section under the wrong parent, such as `p2p.ha` instead of `p2p.auto.ha`.
  const keyInSection = knownKeys.find((key) => key.split('.').slice(0, -1).includes(name))
  if (keyInSection !== undefined) {
    const segments = keyInSection.split('.')
    return suggest(segments.slice(0, segments.indexOf(name) + 1).join('.'))
  }

  const siblingNames = knownKeys
    .filter((key) => key.startsWith(prefix))
    .map((key) => key.slice(prefix.length).split('.')[0] ?? '')
  const siblings = [...new Set(siblingNames)]

  const closestName = (names: readonly string[]): string | null => {
    if (names.length === 0 || name.length > 64) return null
    const closestMatch = closest(name, names)
    const editDistance = distance(name, closestMatch)
    // Allow two edits, or one per three characters in a long key, but never more than half of the key's length.
    return editDistance <= Math.min(closestMatch.length / 2, Math.max(2, Math.floor(closestMatch.length / 3)))
      ? closestMatch
      : null
  }

  const sibling = closestName(siblings)
  if (sibling !== null) return suggest(`${prefix}${sibling}`)

  const closestLeafName = closestName(knownKeys.map((key) => key.split('.').at(-1) ?? ''))
  const closestKey = knownKeys.find((key) => key.split('.').at(-1) === closestLeafName)
  return closestLeafName === null || closestKey === undefined
    ? { hint: `known keys here: ${siblings.join(', ')}` }
    : suggest(closestKey)
}
