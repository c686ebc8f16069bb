/** Builds the warnings that are shown before the format level is raised. */

import { FIRST_LEVEL, levelOf } from '../../core/base/levels.ts'
import type { StatusDocument, StatusNode } from '../../core/status/status.ts'
import { plain } from '../terminal/plain.ts'

/** Lists the members whose fallback or recovery OS slot may have a muster version too old for the new format level. */
export function olderSlots(
  { nodes }: StatusDocument,
  level: number,
): Record<'fallback' | 'recovery', string[]> {
  const withSlots = nodes.filter(({ os }) => (os.levels ?? os.slot ?? os.digest) !== null)

  const below = (known: (os: StatusNode['os']) => number): string[] =>
    withSlots.filter(({ os }) => known(os) < level).map(({ name }) => name)

  return {
    fallback: below(({ levels }) => levels?.fallback ?? FIRST_LEVEL),
    recovery: below(({ levels }) => levels?.recovery ?? level),
  }
}

export function olderSlotLines(status: StatusDocument, level: number): string[] {
  const { fallback, recovery } = olderSlots(status, level)

  const about = (slot: string, names: string[], then: string): string[] =>
    names.length === 0
      ? []
      : [
          `The ${slot} of ${plain(names.join(', '))} may have a muster that is too old for level ${level}. ${then}`,
        ]

  return [
    ...about(
      'other slot',
      fallback,
      'A machine that falls back to that slot keeps its data, but cannot rejoin until it boots the newer system. Rollbacks to that slot are refused. The next `muster upgrade` replaces that slot.',
    ),
    ...about(
      'recovery system',
      recovery,
      'A machine that boots its recovery system shows as unreachable, not as in recovery.',
    ),
  ]
}

export const raiseLines = (status: StatusDocument, level: number): string[] => [
  `The cluster’s format level goes from ${levelOf(status.cluster)} to ${level}. This cannot be undone: machines can no longer run or join with an older muster. Nothing restarts.`,
  ...olderSlotLines(status, level),
]
