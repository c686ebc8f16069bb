/** Generates targeted faults, which hit the machine that others wait for at a critical moment. */

import { DECLINE_LOCK_AFTER_MS, ISOLATED_AFTER_MS } from '../../src/core/base/timing.ts'
import type { Random } from '../engine/random.ts'
import type { Fault } from '../faults/list.ts'

type TargetedFault = Extract<Fault, { kind: 'targeted' }>

export type Focus = 'founding' | 'leader' | 'datastore' | 'mixed'

export function drawTargetedFaults(random: Random, focus: Focus, calmAt: number): Fault[] {
  if (focus === 'mixed' || random.perMille(150)) return []
  const at = random.pick([0, 0, 2_000, 5_000])
  const how = random.pick(['crash', 'crash', 'cut', 'pause'] as const)
  const targeted = { kind: 'targeted', at, machine: 0, ms: calmAt - at, how } as const
  switch (focus) {
    case 'founding': {
      const everyMs = random.pick([2, 10, 40])
      const offMs = random.pick([1_000, 8_000, 8_000, 25_000])
      return [
        { ...targeted, how: random.perMille(750) ? 'crash' : how, everyMs, offMs, perMille: 450, once: true },
      ]
    }
    case 'leader': {
      const everyMs = random.pick([300, 1_500, 4_000, 7_000])
      return [{ ...targeted, everyMs, offMs: random.pick([0, 1_500, 4_500, 9_000]), perMille: 500 }]
    }
    case 'datastore': {
      const offMs = random.pick([3_000, 30_000, 90_000, 90_000, 200_000])
      return [
        {
          ...targeted,
          how: random.pick(['crash', 'hang', 'cut', 'fail'] as const),
          everyMs: random.pick([200, 700, 2_500]),
          offMs,
          perMille: 300,
          holder: true,
        },
      ]
    }
    default:
      return focus satisfies never
  }
}

export function targetFrom(
  random: Random,
  at: number,
  given: {
    readonly calmAt: number
    readonly how: readonly TargetedFault['how'][]
    readonly perMille: number
    /** The probability of targeting lock holders instead of leaders. */
    readonly holderPerMille: number
  },
): TargetedFault {
  const ms = given.calmAt - at
  return {
    kind: 'targeted',
    at,
    machine: 0,
    ms,
    everyMs: random.pick([700, 2_500, 6_000]),
    how: random.pick(given.how),
    offMs: Math.min(ms, random.pick([1_500, 6_000, 20_000])),
    perMille: given.perMille,
    holder: random.perMille(given.holderPerMille),
  }
}

/**
 * Targets the other servers once one holds the disruption lock, which it must release if it gets no permits. Some
 * servers return just as the holder declines.
 */
export const targetOthers = (random: Random, at: number, calmAt: number): TargetedFault => ({
  kind: 'targeted',
  at,
  machine: 0,
  ms: calmAt - at,
  everyMs: random.pick([2, 5, 20]),
  how: random.pick(['pause', 'crash', 'cut', 'fail'] as const),
  offMs: random.pick([20_000, 90_000, 200_000, DECLINE_LOCK_AFTER_MS + random.below(2_000)]),
  perMille: 700,
  beside: true,
  once: true,
})

/**
 * Isolates a machine in a trial boot from some or all peers, for as long as a fallback without permits takes. Some
 * partitions heal just as it falls back.
 */
export const targetTrialBoot = (random: Random, at: number, calmAt: number): TargetedFault => ({
  kind: 'targeted',
  at,
  machine: 0,
  ms: calmAt - at,
  everyMs: random.pick([20, 2_000, 10_000]),
  how: random.pick(['cut', 'cut', 'sever'] as const),
  offMs: random.pick([
    200_000,
    ISOLATED_AFTER_MS + random.below(30_000),
    ISOLATED_AFTER_MS + random.below(30_000),
  ]),
  perMille: 700,
  trial: true,
  once: random.perMille(500),
})
