/** The mesh driver keeps working, but stops reporting its state. */
import type { FaultType } from './fault.ts'

export interface MeshMute {
  readonly kind: 'mesh-mute'
  readonly ms: number
}

export const meshMute: FaultType<MeshMute> = {
  counters: ['mutes'],
  draw: ({ ms }) => ({ kind: 'mesh-mute', ms: ms() }),
  inject: ({ world, machine, later }, { ms }) => {
    world.counters.add('mutes')
    machine.mesh.mute(true)
    later(ms, () => machine.mesh.mute(false))
  },
}
