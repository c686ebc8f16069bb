/** On this machine, k3s does not come up after it is started or changed. */
import type { FaultType } from './fault.ts'

export interface K3sSpoilt {
  readonly kind: 'k3s-spoilt'
  readonly ms: number
}

export const k3sSpoilt: FaultType<K3sSpoilt> = {
  strike: ({ machine, later, told }, { ms }) => {
    told('has a k3s that does not come up')
    machine.datastore.spoil(true)
    later(ms, () => machine.datastore.spoil(false))
  },
}
