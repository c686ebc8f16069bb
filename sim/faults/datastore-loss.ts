/** The machine loses its datastore data, but keeps muster’s state. */
import type { FaultType } from './fault.ts'

export interface DatastoreLoss {
  readonly kind: 'datastore-loss'
  readonly offMs: number
}

export const datastoreLoss: FaultType<DatastoreLoss> = {
  counters: ['lost datastores'],
  draw: ({ ms }) => ({ kind: 'datastore-loss', offMs: ms() }),
  inject: ({ world, machine, later, trace }, { offMs }) => {
    machine.crash(true)
    if (machine.datastore.data !== null) world.counters.add('lost datastores')
    machine.datastore.restore(null)
    trace('loses the data of its datastore')
    later(offMs, () => machine.boot())
  },
}
