/** WireGuard commands hang, so the mesh keeps its old configuration. */
import type { FaultType } from './fault.ts'

export interface MeshHangs {
  readonly kind: 'mesh-hangs'
  readonly ms: number
}

export const meshHangs: FaultType<MeshHangs> = {
  counters: ['mesh commands that hang'],
  draw: ({ ms }) => ({ kind: 'mesh-hangs', ms: ms() }),
  inject: ({ world, machine, later }, { ms }) => {
    world.counters.add('mesh commands that hang')
    machine.mesh.hang(true)
    later(ms, () => machine.mesh.hang(false))
  },
}
