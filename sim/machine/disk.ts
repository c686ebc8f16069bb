/**
 * A machine's disk: what a power cut would leave now. A write replaces the whole state atomically
 * (host/state/store.ts), so a cut leaves the old or the new one.
 */
import { decode, encode } from '../../src/core/base/codec.ts'
import { type Durable, durableSchema } from '../../src/core/state.ts'
import type { Random } from '../engine/random.ts'

export type CrashPoint = 'before-write' | 'in-write' | 'after-write' | 'between-effects'

/** Skips `skip` writes first. */
export interface Trap {
  readonly point: CrashPoint
  readonly power: boolean
  skip: number
  readonly onCrash: () => void
}

export interface Disk {
  readonly durable: Durable | null
  /** Refuses writes: full, or read-only after an error. */
  full: boolean
  /** Milliseconds. */
  latency(): number
  replace(durable: Durable): void
  /** A power cut during the write. @returns whether the disk has the new state */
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
