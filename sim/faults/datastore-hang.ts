/** The datastore hangs for a while. */
import type { FaultType } from './fault.ts'

export interface DatastoreHang {
  readonly kind: 'datastore-hang'
  readonly ms: number
}

export const datastoreHang: FaultType<DatastoreHang> = {
  draw: ({ ms }) => ({ kind: 'datastore-hang', ms: ms() }),
  inject: ({ machine, later }, { ms }) => {
    machine.datastore.hang(true)
    later(ms, () => machine.datastore.hang(false))
  },
}
