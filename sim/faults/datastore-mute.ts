/** The datastore driver keeps working, but stops reporting its state. */
import type { FaultType } from './fault.ts'

export interface DatastoreMute {
  readonly kind: 'datastore-mute'
  readonly ms: number
}

export const datastoreMute: FaultType<DatastoreMute> = {
  counters: ['mutes'],
  draw: ({ ms }) => ({ kind: 'datastore-mute', ms: ms() }),
  inject: ({ world, machine, later }, { ms }) => {
    world.counters.add('mutes')
    machine.datastore.mute(true)
    later(ms, () => machine.datastore.mute(false))
  },
}
