/** The machine powers off permanently. */
import type { FaultType } from './fault.ts'

export interface Dies {
  readonly kind: 'dies'
}

export const dies: FaultType<Dies> = {
  counters: ['deaths'],
  inject: ({ world, machine, trace }) => {
    if (machine.state === null) return
    trace('dies')
    world.counters.add('deaths')
    machine.die()
  },
}
