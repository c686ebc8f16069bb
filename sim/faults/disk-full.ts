/** The disk rejects all writes for a while. */
import type { FaultType } from './fault.ts'

export interface DiskFull {
  readonly kind: 'disk-full'
  readonly ms: number
}

export const diskFull: FaultType<DiskFull> = {
  draw: ({ ms }) => ({ kind: 'disk-full', ms: ms() }),
  inject: ({ machine, later, trace }, { ms }) => {
    machine.disk.full = true
    trace(`has a full disk for ${ms} ms`)
    later(ms, () => {
      machine.disk.full = false
    })
  },
}
