/** Builds a "did you mean" hint for a mistyped word. */

import { distance } from 'fastest-levenshtein'

export function didYouMeanHint(text: string, candidates: readonly string[], kind: string): string {
  const ranked = candidates
    .map((word) => ({ word, edits: distance(text.toLowerCase(), word) }))
    .sort((a, b) => a.edits - b.edits)
  const [bestMatch] = ranked

  const candidateList = `the ${kind} are ${candidates.join(', ')}`
  // Suggest the closest word if at most half of it differs. Two edits are allowed from four letters on, and one always.
  return bestMatch !== undefined &&
    bestMatch.edits <= Math.max(bestMatch.word.length < 4 ? 1 : 2, bestMatch.word.length / 2)
    ? `did you mean ${bestMatch.word}? (${candidateList})`
    : candidateList
}
