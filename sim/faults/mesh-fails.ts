/** WireGuard commands fail with an error. */
import type { FaultType } from './fault.ts'

export interface MeshFails {
  readonly kind: 'mesh-fails'
  readonly ms: number
}

export const meshFails: FaultType<MeshFails> = {
  counters: ['mesh commands that fail'],
  draw: ({ ms }) => ({ kind: 'mesh-fails', ms: ms() }),
  inject: ({ world, machine, later }, { ms }) => {
    world.counters.add('mesh commands that fail')
    machine.mesh.fail(true)
    later(ms, () => machine.mesh.fail(false))
  },
}
