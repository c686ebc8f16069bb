/** Builds a "did you mean" hint for a mistyped word. */

import { distance } from 'fastest-levenshtein'

export function didYouMeanHint(text: string, candidates: readonly string[], kind: string): string {
  const ranked = candidates
    .map((word) => ({ word, edits: distance(text.toLowerCase(), word) }))
    .sort((a, b) => a.edits - b.edits)
  const [bestMatch] = ranked

  const candidateList = `the ${kind} are ${candidates.join(', ')}`
  return bestMatch !== undefined &&
    bestMatch.edits <= Math.max(bestMatch.word.length < 4 ? 1 : 2, bestMatch.word.length / 2)
    ? `did you mean ${bestMatch.word}? (${candidateList})`
    : candidateList
}
