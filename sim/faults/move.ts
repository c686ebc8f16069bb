/** The machine gets another address on its network. */
import type { FaultType } from './fault.ts'

export interface Move {
  readonly kind: 'move'
}

export const move: FaultType<Move> = {
  counters: ['moves'],
  draw: () => ({ kind: 'move' }),
  inject: ({ world, machine, trace }) => {
    world.counters.add('moves')
    machine.move()
    trace(`is found at ${machine.lanAddress} now`)
  },
}
