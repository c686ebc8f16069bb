/** The machine crashes, immediately or during a write, and restarts. */
import type { CrashPoint } from '../machine/disk.ts'
import type { FaultType } from './fault.ts'

export interface Crash {
  readonly kind: 'crash'
  /** The point in a write at which the machine crashes, or null to crash immediately. */
  readonly point: CrashPoint | null
  readonly skip: number
  /** Whether this is a power cut, in which case peers do not even get a TCP reset. */
  readonly power: boolean
  readonly offMs: number
}

/** Most crashes fall between a write and the effects that depend on it, where they are most dangerous. */
const POINTS = [null, 'before-write', 'in-write', 'after-write', 'after-write', 'between-effects'] as const

export const crash: FaultType<Crash> = {
  weight: 3,
  counters: [
    'crashes',
    'crashes before-write',
    'crashes in-write',
    'crashes after-write',
    'crashes between-effects',
    'failed writes',
  ],
  draw: ({ random, ms }) => ({
    kind: 'crash',
    point: random.pick(POINTS),
    power: random.perMille(400),
    skip: random.pick([0, 0, 1, 2, 5]),
    offMs: ms(),
  }),
  inject: ({ machine, later }, { point, power, skip, offMs }) => {
    const comeBack = (): void => later(offMs, () => machine.boot())
    if (machine.state === null) return
    if (point === null) {
      machine.crash(power)
      comeBack()
      return
    }
    machine.trap({ point, power, skip, onCrash: comeBack })
    // Cancel the crash if no write happens, so that it cannot occur in the fault-free phase.
    later(20_000, () => machine.trap(null))
  },
}
