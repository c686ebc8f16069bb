/** Builds the warnings that are shown before the format level is raised. */

import { FIRST_LEVEL, levelOf } from '../../core/base/levels.ts'
import type { StatusDocument, StatusNode } from '../../core/status/status.ts'
import { sanitizeText } from '../terminal/sanitize.ts'

/** Lists the members whose fallback or recovery OS slot may have a muster version too old for the new format level. */
export function findOlderSlots(
  { nodes }: StatusDocument,
  level: number,
): Record<'fallback' | 'recovery', string[]> {
  const hasOsSlots = ({ os }: StatusNode): boolean => (os.levels ?? os.slot ?? os.digest) !== null
  const nodesWithSlots = nodes.filter(hasOsSlots)

  const namesBelowLevel = (slotLevelOf: (os: StatusNode['os']) => number): string[] =>
    nodesWithSlots.filter(({ os }) => slotLevelOf(os) < level).map(({ name }) => name)

  // If a slot's level is unknown, a fallback slot is listed, but a recovery slot is not.
  return {
    fallback: namesBelowLevel(({ levels }) => levels?.fallback ?? FIRST_LEVEL),
    recovery: namesBelowLevel(({ levels }) => levels?.recovery ?? level),
  }
}

export function olderSlotLines(status: StatusDocument, level: number): string[] {
  const { fallback, recovery } = findOlderSlots(status, level)

  const describeSlot = (slot: string, names: string[], consequence: string): string[] =>
    names.length === 0
      ? []
      : [
          `The ${slot} of ${sanitizeText(names.join(', '))} may have a muster that is too old for level ${level}. ${consequence}`,
        ]

  return [
    ...describeSlot(
      'other slot',
      fallback,
      'A machine that falls back to that slot keeps its data, but cannot rejoin until it boots the newer system. Rollbacks to that slot are refused. The next `muster upgrade` replaces that slot.',
    ),
    ...describeSlot(
      'recovery system',
      recovery,
      'A machine that boots its recovery system shows as unreachable, not as in recovery.',
    ),
  ]
}

export const describeLevelRaise = (status: StatusDocument, level: number): string[] => [
  `The cluster’s format level goes from ${levelOf(status.cluster)} to ${level}. This cannot be undone: machines can no longer run or join with an older muster. Nothing restarts.`,
  ...olderSlotLines(status, level),
]
