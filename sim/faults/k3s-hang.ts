/** On this machine, the Kubernetes API stops answering the daemon's polls. */
import type { FaultType } from './fault.ts'

export interface K3sHang {
  readonly kind: 'k3s-hang'
  readonly ms: number
}

export const k3sHang: FaultType<K3sHang> = {
  inject: ({ machine, later, trace }, { ms }) => {
    trace('has a k3s that hangs')
    machine.datastore.setHung(true)
    later(ms, () => machine.datastore.setHung(false))
  },
}
