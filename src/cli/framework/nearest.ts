/** Builds a "did you mean" hint for a mistyped word. */

import { distance } from 'fastest-levenshtein'

export function nearest(text: string, known: readonly string[], kind: string): string {
  const ranked = known
    .map((word) => ({ word, edits: distance(text.toLowerCase(), word) }))
    .sort((a, b) => a.edits - b.edits)
  const [best] = ranked
  const all = `the ${kind} are ${known.join(', ')}`
  return best !== undefined && best.edits <= Math.max(best.word.length < 4 ? 1 : 2, best.word.length / 2)
    ? `did you mean ${best.word}? (${all})`
    : all
}
