/**
 * Generates general faults. Each seed omits most fault types to test the rest more deeply (swarm testing, Groce et al.
 * 2012).
 */

import type { Random } from '../engine/random.ts'
import { FAULTS, type Fault } from '../faults/list.ts'

/** Each fault type appears as often as its weight. */
const KINDS = Object.values(FAULTS).flatMap(({ draw, weight = 1 }) =>
  draw === undefined ? [] : Array.from({ length: weight }, () => draw),
)

export function drawFaults(random: Random, count: number, calmAt: number): Fault[] {
  const kinds = KINDS.filter(() => random.perMille(180))
  if (kinds.length === 0) return []
  const faults = Array.from({ length: random.pick([1, 3, 6, 12, 25]) }, (): Fault => {
    // Many faults occur in the first seconds, before the cluster has formed.
    const at = random.below(random.perMille(400) ? Math.min(calmAt, 8_000) : calmAt)
    const machine = random.below(count)
    const left = Math.max(1, calmAt - at)
    const ms = (most = 60_000): number => Math.min(left, random.pick([0, 100, 1_000, 5_000, 20_000, most]))
    const fault = random.pick(kinds)({ random, count, at, machine, other: () => random.below(count), ms })
    return { at, machine, ...fault }
  })
  // The rules tolerate one lost or copied disk. Most seeds stay within that limit, because other runs may be exempt.
  if (!random.perMille(800)) return faults
  const first = faults.find(isOfDisk)
  return faults.filter((fault) => fault === first || !isOfDisk(fault))
}

const isOfDisk = ({ kind }: Fault): boolean =>
  kind === 'wipe' || kind === 'old-copy' || kind === 'clone' || kind === 'datastore-loss'
