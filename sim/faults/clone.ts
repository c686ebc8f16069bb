/** The machine starts with a copy of another one’s disk. */
import type { FaultType } from './fault.ts'

export interface Clone {
  readonly kind: 'clone'
  readonly of: number
  /** Whether the clone has its own machine ID. Without one, the two machines are indistinguishable. */
  readonly fingerprint: boolean
  readonly offMs: number
}

export const clone: FaultType<Clone> = {
  counters: ['cloned disks'],
  draw: ({ random, other, ms }) => ({
    kind: 'clone',
    of: other(),
    fingerprint: random.perMille(500),
    offMs: ms(),
  }),
  inject: ({ world, machine, later, trace }, { of, fingerprint, offMs }) => {
    const original = world.machines[of]
    // Skip a dead machine, which would only hide the original from lookups by ID.
    if (original === undefined || original.keys === machine.keys || machine.isDead) return
    machine.crash(true)
    trace(`gets a copy of ${original.name}'s disk`)
    machine.cloneFrom(original, fingerprint)
    world.counters.add('cloned disks')
    later(offMs, () => machine.boot())
  },
  renumber: (fault, at, gone) => (gone(fault.of) ? null : { ...fault, of: at(fault.of) }),
}
