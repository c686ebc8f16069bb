import { FIRST_LEVEL, levelOf } from '../../core/base/levels.ts'
import type { StatusDocument, StatusNode } from '../../core/status/status.ts'
import { plain } from '../terminal/plain.ts'

/** The names of the members with a slot whose muster is not known to read that level. */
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
      'A machine that falls back to it keeps its data, but takes no part until it boots the newer system, and a rollback to it is refused. The next `muster upgrade` replaces that slot.',
    ),
    ...about('recovery system', recovery, 'A machine that boots it shows as silent, not as in recovery.'),
  ]
}

export const raiseLines = (status: StatusDocument, level: number): string[] => [
  `The cluster’s format level goes from ${levelOf(status.cluster)} to ${level}, for good: no machine can go back to an older muster, and none with an older one can join. Nothing restarts.`,
  ...olderSlotLines(status, level),
]
