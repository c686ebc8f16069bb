/** What every kind of fault consists of. */

import type { Random } from '../engine/random.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import type { Fault } from './list.ts'

/** `at` in milliseconds, the machine by its place in the schedule. */
export interface Aim {
  readonly at: number
  readonly machine: number
}

export interface Dice {
  readonly random: Random
  readonly count: number
  readonly at: number
  readonly machine: number
  /** Draws another machine, or the same. */
  other(): number
  /** How long the fault lasts. It is over when the calm begins. */
  ms(most?: number): number
}

export interface FaultScene {
  readonly world: World
  readonly machine: Machine
  readonly calmAt: number
  /** No later than the calm begins. */
  later(ms: number, run: () => void): void
  /** For the trace. */
  told(text: string): void
  strike(fault: Fault): void
}

export interface FaultType<F extends { readonly kind: string }> {
  /** How many times as often as others this kind is drawn. */
  readonly weight?: number
  /** The machine that the fault names means nothing. */
  readonly isEverywhere?: true
  /** They must move, or a campaign proves nothing. */
  readonly counters?: readonly string[]
  /** Without this no seed has the fault by chance: only people, hunts or scenarios bring it. */
  draw?(dice: Dice): F
  strike(scene: FaultScene, fault: F & Aim): void
  /** For shrinking: the fault in a schedule without one machine. Null where nothing is left of it. */
  renumber?(
    fault: F & Aim,
    at: (machine: number) => number,
    gone: (machine: number) => boolean,
  ): (F & Aim) | null
}

export const withOther = <F extends { readonly other: number }>(
  fault: F,
  at: (machine: number) => number,
  gone: (machine: number) => boolean,
): F | null => (gone(fault.other) ? null : { ...fault, other: at(fault.other) })
