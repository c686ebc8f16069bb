/** The machine dies, at once or in the middle of a write, and starts again. */
import type { CrashPoint } from '../machine/disk.ts'
import type { FaultType } from './fault.ts'

export interface Crash {
  readonly kind: 'crash'
  /** Of a write; null: at once. */
  readonly point: CrashPoint | null
  readonly skip: number
  /** Without power its peers hear nothing, not even a reset. */
  readonly power: boolean
  readonly offMs: number
}

/** Most faults are between a write and what depends on it, where they hurt most. */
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
  strike: ({ machine, later }, { point, power, skip, offMs }) => {
    const comeBack = (): void => later(offMs, () => machine.boot())
    if (machine.state === null) return
    if (point === null) {
      machine.crash(power)
      comeBack()
      return
    }
    machine.trap({ point, power, skip, onCrash: comeBack })
    // A machine that writes nothing more must not die in the calm.
    later(20_000, () => machine.trap(null))
  },
}
