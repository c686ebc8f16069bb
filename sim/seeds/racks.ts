/**
 * Generates a rack: more machines than rule 1 covers, which are switched on together (rule 30). Some links come up
 * late. After discovery, short partitions and freezes make several machines stand as candidates at once.
 */

import { type Random, randomFrom } from '../engine/random.ts'
import { scheduleOf } from '../engine/scenario.ts'
import type { Schedule } from '../engine/schedule.ts'
import type { Fault } from '../faults/list.ts'

const MACHINES_MAX = 12
/** Every link is up by this time. */
const LINKED_AT = 5_000
/** Every machine has found every other machine by this time. */
const DISCOVERED_AT = 7_500
/** The last fault ends before the record of an unreachable machine can become stale. */
const CALM_AT = 28_000
/** The time for an mDNS query and a handshake. */
const CONNECT_MS = [20, 300, 1_000, 2_000]

export function drawRack(seed: number): Schedule {
  const random = randomFrom(seed, 'rack')
  const expect = random.pick([2, 2, 3, 3, 3, 4, 5])
  const count = random.between(expect + 2, MACHINES_MAX)
  const spreadMs = random.pick([0, 50, 2_000, LINKED_AT])
  return scheduleOf({
    seed,
    expect,
    isRack: true,
    machines: Array.from({ length: count }, () => ({
      startAt: random.below(spreadMs + 1),
      driftPpm: random.pick([0, 500, -500]),
      diskMs: random.pick([[0], [0, 1, 2, 8, 40]]),
    })),
    distribution: 'none',
    settleMs: random.pick([10_000, 10_000, 600_000]),
    network: { delaysMs: random.pick([[1], [1, 10, 80]]), discoverMs: CONNECT_MS, redialMs: CONNECT_MS },
    faults: [...drawLateLinks(random, count), ...drawStalls(random, count)],
    calmAt: CALM_AT,
  })
}

function drawLateLinks(random: Random, count: number): Fault[] {
  return Array.from({ length: random.below(3) }, () =>
    drawPartition(random, count, 0, random.pick([1_000, 3_000, LINKED_AT])),
  )
}

function drawStalls(random: Random, count: number): Fault[] {
  return Array.from({ length: random.below(4) }, (): Fault => {
    const at = DISCOVERED_AT + random.below(8_000)
    const ms = random.between(1_000, CALM_AT - at)
    if (random.perMille(300)) return { kind: 'pause', machine: random.below(count), at, ms }
    return drawPartition(random, count, at, ms)
  })
}

function drawPartition(random: Random, count: number, at: number, ms: number): Fault {
  const others = Array.from({ length: count - 1 }, (_, i) => i + 1)
  const sameSide = others.filter(() => random.perMille(450))
  return { kind: 'cut', machine: 0, with: sameSide, oneWay: random.perMille(200), at, ms }
}
