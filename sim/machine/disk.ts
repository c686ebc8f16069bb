/**
 * A machine's durable state. A write replaces the whole state atomically (host/state/store.ts), so a power cut leaves
 * either the old or the new state.
 */
import { decode, encode } from '../../src/core/base/codec.ts'
import { type Durable, durableSchema, freshDurable } from '../../src/core/state.ts'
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
  durable: Durable | null
  /** Whether the disk rejects writes, because it is full or read-only. */
  full: boolean
  /** Returns the duration of the next write in milliseconds. */
  latency(): number
  replace(durable: Durable): void
  /** Simulates a power cut during a write, and returns whether the new state was stored. */
  tear(durable: Durable): boolean
  restore(durable: Durable | null): void
}

const LARGE_FIELDS = ['founding', 'genesis', 'eras', 'voting', 'certified'] as const
const EMPTY = freshDurable(null)

/** Passes states through the real encoding and schema. A large field is encoded again only when it has changed. */
function createRoundTrip(): (durable: Durable) => Durable {
  let written = EMPTY
  let read = EMPTY
  return (durable) => {
    const unchanged = LARGE_FIELDS.filter((key) => durable[key] === written[key])
    const fieldsOf = (state: Durable): Partial<Durable> =>
      Object.fromEntries(unchanged.map((key) => [key, state[key]]))
    read = { ...durableSchema.parse(decode(encode({ ...durable, ...fieldsOf(EMPTY) }))), ...fieldsOf(read) }
    written = durable
    return read
  }
}

export function createDisk(random: Random, latencies: readonly number[], encoded: boolean): Disk {
  const stored = encoded ? createRoundTrip() : (durable: Durable): Durable => durable
  const disk: Disk = {
    durable: null,
    full: false,
    latency: () => (latencies.length === 1 ? (latencies[0] ?? 0) : random.pick(latencies)),
    replace: (durable) => {
      disk.durable = stored(durable)
    },
    tear: (durable) => {
      if (random.perMille(500)) return false
      disk.durable = stored(durable)
      return true
    },
    restore: (durable) => {
      disk.durable = durable
    },
  }
  return disk
}
