/** A machine is updated, or falls back to an earlier release on the same disk. */
import { CURRENT_CORE, coreOf, type Release } from '../engine/releases.ts'
import type { FaultType } from './fault.ts'

export interface Install {
  readonly kind: 'install'
  readonly release: Release | 'present'
}

export const install: FaultType<Install> = {
  inject: ({ world, machine, trace }, { release }) => {
    const core = coreOf(release)
    if (core === machine.core) return
    trace(`gets the ${release} release, of level ${core.level}`)
    world.counters.add(core === CURRENT_CORE ? 'updates of muster' : 'fallbacks to an earlier release')
    machine.install(core)
  },
}
