/** Suggests the intended key for a misspelled or misplaced configuration key. */
import { closest, distance } from 'fastest-levenshtein'

const HOST_NAME = 'muster uses the machine’s host name: leave this out'
const IN_TOKEN = 'the token contains the name of the network: leave this out'
/** Hints for keys that users expect under `muster:` but that do not exist. */
const ELSEWHERE: ReadonlyMap<string, string> = new Map([
  ...['name', 'hostname', 'node_name'].map((key) => [key, HOST_NAME] as const),
  ...['network', 'network_id', 'cluster'].map((key) => [key, IN_TOKEN] as const),
])
const DISTRIBUTION_WORDS = ['k3s', 'k0s', 'etcd', 'kubernetes']

export interface Suggestion {
  readonly hint: string
  /** The full path of the key that was probably meant. */
  readonly meant?: string
}

/** Returns a hint for an unknown key. @param block the parent key of the known keys, or an empty string */
export function suggestion(path: readonly string[], known: readonly string[], block: string): Suggestion {
  const name = path.at(-1) ?? ''

  const meant = (key: string): Suggestion => {
    const full = block === '' ? key : `${block}.${key}`
    return { hint: `did you mean ${full}?`, meant: full }
  }

  if (block === 'muster' && path.length === 1) {
    const hint = ELSEWHERE.get(name)
    if (hint !== undefined) return { hint }
    if (DISTRIBUTION_WORDS.includes(name)) return meant('distribution')
  }
  const prefix = path.length > 1 ? `${path.slice(0, -1).join('.')}.` : ''
  const elsewhere = known.find((key) => key.split('.').at(-1) === name)
  if (elsewhere !== undefined) return meant(elsewhere)
  // Check whether the user put a valid section under the wrong parent, such as `p2p.ha` instead of `p2p.auto.ha`.
  const within = known.find((key) => key.split('.').slice(0, -1).includes(name))
  if (within !== undefined) {
    const steps = within.split('.')
    return meant(steps.slice(0, steps.indexOf(name) + 1).join('.'))
  }
  const here = known
    .filter((key) => key.startsWith(prefix))
    .map((key) => key.slice(prefix.length).split('.')[0] ?? '')
  const siblings = [...new Set(here)]

  const nearest = (words: readonly string[]): string | null => {
    if (words.length === 0 || name.length > 64) return null
    const word = closest(name, words)
    const edits = distance(name, word)
    return edits <= Math.min(word.length / 2, Math.max(2, Math.floor(word.length / 3))) ? word : null
  }

  const sibling = nearest(siblings)
  if (sibling !== null) return meant(`${prefix}${sibling}`)
  const distant = nearest(known.map((key) => key.split('.').at(-1) ?? ''))
  const whole = known.find((key) => key.split('.').at(-1) === distant)
  return distant === null || whole === undefined
    ? { hint: `known keys here: ${siblings.join(', ')}` }
    : meant(whole)
}
