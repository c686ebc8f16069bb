/** Faults that make the mesh or the datastore of one machine misbehave for a while. */
import type { Machine } from '../machine/machine.ts'
import type { FaultType } from './fault.ts'

export interface ComponentFault<Kind extends string> {
  readonly kind: Kind
  readonly ms: number
}

const componentFault = <Kind extends string>(
  kind: Kind,
  set: (machine: Machine, isOn: boolean) => void,
): FaultType<ComponentFault<Kind>> => ({
  counters: [`${kind} faults`],
  draw: ({ ms }) => ({ kind, ms: ms() }),
  inject: ({ world, machine, later }, { ms }) => {
    world.counters.add(`${kind} faults`)
    set(machine, true)
    later(ms, () => set(machine, false))
  },
})

/** The mesh interface is gone for a while. */
export const meshDown = componentFault('mesh-down', ({ mesh }, isOn) => mesh.lose(isOn))
/** WireGuard commands fail with an error. */
export const meshFails = componentFault('mesh-fails', ({ mesh }, isOn) => mesh.fail(isOn))
/** WireGuard commands hang, so the mesh keeps its old configuration. */
export const meshHangs = componentFault('mesh-hangs', ({ mesh }, isOn) => mesh.hang(isOn))
/** The mesh driver keeps working, but stops reporting its state. */
export const meshMute = componentFault('mesh-mute', ({ mesh }, isOn) => mesh.mute(isOn))
/** The datastore exits whenever it is started. */
export const datastoreFails = componentFault('datastore-fails', ({ datastore }, isOn) => datastore.fail(isOn))
/** The datastore hangs for a while. */
export const datastoreHang = componentFault('datastore-hang', ({ datastore }, isOn) => datastore.hang(isOn))
/** The datastore driver keeps working, but stops reporting its state. */
export const datastoreMute = componentFault('datastore-mute', ({ datastore }, isOn) => datastore.mute(isOn))
