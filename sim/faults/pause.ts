/** The machine freezes, and later resumes without noticing. */
import type { FaultType } from './fault.ts'

export interface Pause {
  readonly kind: 'pause'
  readonly ms: number
}

export const pause: FaultType<Pause> = {
  counters: ['pauses'],
  draw: ({ ms }) => ({ kind: 'pause', ms: ms() }),
  inject: ({ world, machine, later, trace }, { ms }) => {
    world.counters.add('pauses')
    trace(`freezes for ${ms} ms`)
    machine.pause()
    later(ms, () => machine.resume())
  },
}
