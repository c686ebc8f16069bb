/** The machine loses muster's state, but keeps its datastore data. Only hand-written scenarios use this fault. */
import type { FaultType } from './fault.ts'

export interface Forget {
  readonly kind: 'forget'
  readonly offMs: number
}

export const forget: FaultType<Forget> = {
  inject: ({ machine, later, trace }, { offMs }) => {
    trace('loses everything but the data of its datastore')
    machine.crash(true)
    machine.wipeMusterState()
    later(offMs, () => machine.boot())
  },
}
