/** Two machines do not reach each other, though both reach all others. */
import { type FaultType, withOther } from './fault.ts'

export interface Sever {
  readonly kind: 'sever'
  readonly other: number
  readonly oneWay: boolean
  readonly ms: number
}

export const sever: FaultType<Sever> = {
  counters: ['severed pairs'],
  draw: ({ random, other, ms }) => ({
    kind: 'sever',
    other: other(),
    oneWay: random.perMille(300),
    ms: ms(),
  }),
  inject: ({ world, later }, { machine, other, oneWay, ms }) => {
    if (other === machine || world.machines[other] === undefined) return
    world.counters.add('severed pairs')
    later(ms, world.network.cut([machine], [other], oneWay))
  },
  renumber: withOther,
}
