/**
 * Adds the previous release to a schedule, often in a cluster of an older format level. Machines are updated one by one,
 * and the leader or an operator raises the level, while machines crash and fall back. Some seeds cut the power during
 * bootstrap.
 */

import { drawSchedule } from '../engine/draw-schedule.ts'
import { randomFrom } from '../engine/random.ts'
import type { Release } from '../engine/releases.ts'
import type { Schedule } from '../engine/schedule.ts'
import type { Install } from '../faults/install.ts'
import type { Fault } from '../faults/list.ts'

export const MIXED_REQUIRED_COUNTERS = [
  'levels raised',
  'levels raised by the leader',
  'fallbacks to an earlier release',
  'ruins',
  'power cuts during bootstrap',
]

/** The time allowed for the last attempt to raise the format level. It exceeds a command's retry period. */
const LAST_RAISE_MS = 40_000
const MACHINES_MAX = 9

export function drawMixed(seed: number): Schedule {
  const schedule = drawSchedule(seed)
  const { length } = schedule.machines
  if (length > MACHINES_MAX) return { ...drawMixed(seed + 1), seed }
  const random = randomFrom(seed, 'releases')
  const earlier = random.pick<Release>([
    'previous',
    'previous',
    'level-15',
    'level-15',
    'level-16',
    'level-18',
  ])
  const offMs = random.perMille(250) ? random.pick([5_000, 30_000, 90_000]) : 0
  const raiseAt = offMs + random.between(20_000, Math.max(schedule.calmAt, 60_000))
  const lateAt = raiseAt + 20_000
  const calmAt = Math.max(schedule.calmAt, lateAt + LAST_RAISE_MS)
  const share = random.pick(offMs > 0 ? [0, 400] : [1_000, 1_000, 400])
  const faults: Fault[] = [...schedule.faults]
  if (offMs > 0) faults.push({ kind: 'bootstrap-power-cut', at: 0, machine: random.below(length), offMs })
  const operatorRaisesAt = random.perMille(500) ? [random.below(raiseAt), raiseAt, lateAt] : []
  for (const at of operatorRaisesAt) faults.push({ kind: 'raise', at, machine: random.below(length) })
  const machines = schedule.machines.map((plan, machine) => {
    const install = (release: Install['release'], at: number) =>
      faults.push({ kind: 'install', at, machine, release })
    if (random.perMille(930)) install('present', random.below(raiseAt - 5_000))
    if (random.perMille(250)) {
      const at = raiseAt + random.pick([-3_000, 0, 5, 30, 200, 10_000])
      install(earlier, at)
      install('present', at + random.pick([2_000, 15_000]))
    } else if (random.perMille(300)) {
      const point = random.pick(['in-write', 'after-write', 'between-effects'] as const)
      faults.push({
        kind: 'crash',
        at: raiseAt - 1,
        machine,
        point,
        skip: random.below(2),
        power: true,
        offMs: 3_000,
      })
      if (random.perMille(500)) install(earlier, raiseAt + 2_000)
    }
    return random.perMille(share) ? { ...plan, release: earlier } : plan
  })
  // Disable forgeries and corruption, which would produce messages that no release sends.
  const network = { ...schedule.network, corruptPerMille: 0 }
  return {
    ...schedule,
    machines,
    network,
    byzantine: null,
    calmAt,
    faults: faults.toSorted((a, b) => a.at - b.at),
  }
}
