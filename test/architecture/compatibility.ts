/**
 * Code that only serves a neighbour with an older muster has this tag in its comment, with the number of the last
 * release that needs it. A search for a phrase would find nothing once somebody rewords the comments.
 */
import { type RuleViolation, type SourceFile, violationAt } from './source.ts'

const TAG = /@until\b *(\d*)/g

/** @param oldest the oldest release that may be in a cluster with this one */
export const compatibilityErrors = (oldest: number, source: SourceFile): RuleViolation[] =>
  source.comments.flatMap(({ start, value }) =>
    [...value.matchAll(TAG)].flatMap(([, release = '']) => {
      if (release === '') return [violationAt(source, start, 'the tag names no release number')]
      return Number(release) < oldest
        ? [
            violationAt(
              source,
              start,
              `this serves release ${release}, which is no neighbour any more: delete it`,
            ),
          ]
        : []
    }),
  )
