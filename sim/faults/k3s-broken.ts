/** On this machine, k3s does not come up after it is started or changed. */
import type { FaultType } from './fault.ts'

export interface K3sBroken {
  readonly kind: 'k3s-broken'
  readonly ms: number
}

export const k3sBroken: FaultType<K3sBroken> = {
  inject: ({ machine, later, trace }, { ms }) => {
    trace('has a k3s that does not come up')
    machine.datastore.setBroken(true)
    later(ms, () => machine.datastore.setBroken(false))
  },
}
