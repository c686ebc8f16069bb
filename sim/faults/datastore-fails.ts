/** The datastore exits whenever it is started. */
import type { FaultType } from './fault.ts'

export interface DatastoreFails {
  readonly kind: 'datastore-fails'
  readonly ms: number
}

export const datastoreFails: FaultType<DatastoreFails> = {
  counters: ['datastores that do not start'],
  draw: ({ ms }) => ({ kind: 'datastore-fails', ms: ms() }),
  inject: ({ world, machine, later }, { ms }) => {
    world.counters.add('datastores that do not start')
    machine.datastore.fail(true)
    later(ms, () => machine.datastore.fail(false))
  },
}
