/** The machine's disk is wiped, and the machine returns with a new identity. */
import type { FaultType } from './fault.ts'

export interface Wipe {
  readonly kind: 'wipe'
  readonly offMs: number
}

export const wipe: FaultType<Wipe> = {
  counters: ['wipes'],
  draw: ({ ms }) => ({ kind: 'wipe', offMs: ms(30_000) }),
  inject: ({ world, machine, later, trace }, { offMs }) => {
    trace('loses its disk')
    machine.crash(true)
    machine.wipe()
    world.counters.add('wipes')
    later(offMs, () => machine.boot())
  },
}
