/** The mesh interface is gone for a while. */
import type { FaultType } from './fault.ts'

export interface MeshDown {
  readonly kind: 'mesh-down'
  readonly ms: number
}

export const meshDown: FaultType<MeshDown> = {
  draw: ({ ms }) => ({ kind: 'mesh-down', ms: ms() }),
  inject: ({ machine, later }, { ms }) => {
    machine.mesh.lose(true)
    later(ms, () => machine.mesh.lose(false))
  },
}
