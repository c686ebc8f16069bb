/** A machine is updated, or falls back to the previous release on the same disk. */
import { PRESENT, previousCore } from '../releases.ts'
import type { FaultType } from './fault.ts'

export interface Install {
  readonly kind: 'install'
  /** `needed`: the present one if the level was raised, as the hints say. */
  readonly release: 'present' | 'previous' | 'needed'
}

export const install: FaultType<Install> = {
  strike: ({ world, machine, told }, { release }) => {
    const core = release === 'previous' ? previousCore() : PRESENT
    if (core === machine.core || (release === 'needed' && !world.oracles.levels.isRaised())) return
    told(`gets the muster of level ${core.level}`)
    world.counters.add(core === PRESENT ? 'updates of muster' : 'fallbacks to the previous release')
    machine.install(core)
  },
}
