/** The Kubernetes API of the leader, or of all servers, does not answer muster's queries about apps. */
import type { FaultType } from './fault.ts'

export interface ApiStall {
  readonly kind: 'api-stall'
  readonly of: 'leader' | 'all'
  readonly ms: number
}

export const apiStall: FaultType<ApiStall> = {
  inject: ({ world: { machines, pods, trace }, later }, { of, ms }) => {
    for (const machine of machines) {
      if (of === 'leader' && machine.state?.replication.leader !== machine.keys.id) continue
      trace?.machine(machine, 'has a stalled Kubernetes API')
      pods?.stalled.add(machine)
      later(ms, () => pods?.stalled.delete(machine))
    }
  },
}
