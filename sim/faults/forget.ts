/** All of muster's state is gone, and the datastore's data is not. In scenarios only. */
import type { FaultType } from './fault.ts'

export interface Forget {
  readonly kind: 'forget'
  readonly offMs: number
}

export const forget: FaultType<Forget> = {
  strike: ({ machine, later, told }, { offMs }) => {
    told('loses everything but the data of its datastore')
    machine.crash(true)
    machine.forget()
    later(offMs, () => machine.boot())
  },
}
