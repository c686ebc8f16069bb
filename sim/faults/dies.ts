/** The machine powers off permanently. */
import type { FaultType } from './fault.ts'

export interface Dies {
  readonly kind: 'dies'
}

export const dies: FaultType<Dies> = {
  counters: ['deaths'],
  inject: ({ world, machine, told }) => {
    if (machine.state === null) return
    told('dies')
    world.counters.add('deaths')
    machine.die()
  },
}
