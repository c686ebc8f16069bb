/**
 * Finds obsolete compatibility code. Code that only supports an older muster has a tag in its comment, with the last
 * release that needs the code. Unlike a phrase, the tag survives a rewording of the comment.
 */
import { isUnsupportedRelease } from '../../src/core/base/levels.ts'
import { type RuleViolation, type SourceFile, violationAt } from './source.ts'

const TAG = /@until\b *(\d+\.\d+\.\d+)?/g

/** @param oldest the oldest release that may be in a cluster with this one */
export const compatibilityErrors = (oldest: string, source: SourceFile): RuleViolation[] =>
  source.comments.flatMap(({ start, value }) =>
    [...value.matchAll(TAG)].flatMap(([, release = '']) => {
      if (release === '') return [violationAt(source, start, 'the tag names no release, such as 0.10.0')]
      return isUnsupportedRelease(release, oldest)
        ? [
            violationAt(
              source,
              start,
              `this code is for release ${release}, which is no longer supported: delete it`,
            ),
          ]
        : []
    }),
  )
