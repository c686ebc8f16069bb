/** The interface that every fault type implements. */

import type { Random } from '../engine/random.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import type { Target } from './target.ts'

export interface DrawContext {
  readonly random: Random
  readonly count: number
  readonly at: number
  readonly machine: number
  /** Picks a random machine, which may be the same one. */
  other(): number
  /** Picks a duration that ends before the fault-free phase. */
  ms(most?: number): number
}

export interface FaultContext {
  readonly world: World
  readonly machine: Machine
  readonly calmAt: number
  /** Runs a function after a delay, at the latest when the fault-free phase begins. */
  later(ms: number, run: () => void): void
  /** Adds a line to the trace. */
  trace(text: string): void
  /** Injects another fault, whose type the caller names. */
  inject<F extends { readonly kind: string }>(fault: NoInfer<F> & Target): void
}

export interface FaultType<F extends { readonly kind: string }> {
  /** The relative probability of this fault type. */
  readonly weight?: number
  /** The fault affects the whole cluster, so its `machine` is ignored. */
  readonly isEverywhere?: true
  /** The counters that this fault must increase during a campaign. */
  readonly counters?: readonly string[]
  /** Generates a random instance. Without this function, only scenarios inject the fault. */
  draw?(roll: DrawContext): F
  inject(context: FaultContext, fault: F & Target): void
  /** Adapts the fault when shrinking removes a machine. Returns null if the fault no longer applies. */
  renumber?(
    fault: F & Target,
    at: (machine: number) => number,
    gone: (machine: number) => boolean,
  ): (F & Target) | null
}

export const withOther = <F extends { readonly other: number }>(
  fault: F,
  at: (machine: number) => number,
  gone: (machine: number) => boolean,
): F | null => (gone(fault.other) ? null : { ...fault, other: at(fault.other) })
