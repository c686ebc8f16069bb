/**
 * A machine's durable state. A write replaces the whole state atomically (host/state/store.ts), so a power cut leaves
 * either the old or the new state.
 */
import { decode, encode } from '../../src/core/base/codec.ts'
import { type Durable, durableSchema } from '../../src/core/state.ts'
import type { Random } from '../engine/random.ts'

export type CrashPoint = 'before-write' | 'in-write' | 'after-write' | 'between-effects'

/** A crash that triggers during a write, after `skip` writes have succeeded. */
export interface Trap {
  readonly point: CrashPoint
  readonly power: boolean
  skip: number
  readonly onCrash: () => void
}

export interface Disk {
  readonly durable: Durable | null
  /** Whether the disk rejects writes, because it is full or read-only. */
  full: boolean
  /** Returns the duration of the next write in milliseconds. */
  latency(): number
  replace(durable: Durable): void
  /** Simulates a power cut during a write, and returns whether the new state was stored. */
  tear(durable: Durable): boolean
  restore(durable: Durable | null): void
}

export function createDisk(random: Random, latencies: readonly number[], encoded: boolean): Disk {
  let held: Durable | null = null
  const stored = (durable: Durable): Durable =>
    encoded ? durableSchema.parse(decode(encode(durable))) : durable
  return {
    get durable() {
      return held
    },
    full: false,
    latency: () => (latencies.length === 1 ? (latencies[0] ?? 0) : random.pick(latencies)),
    replace: (durable) => {
      held = stored(durable)
    },
    tear: (durable) => {
      if (random.perMille(500)) return false
      held = stored(durable)
      return true
    },
    restore: (durable) => {
      held = durable
    },
  }
}
