/** A machine is updated, or falls back to an earlier release on the same disk. */
import { CURRENT_CORE, coreOf, type Release } from '../engine/releases.ts'
import type { FaultType } from './fault.ts'

export interface Install {
  readonly kind: 'install'
  /** With `needed`, the current release is installed only if the machine's release is too old for the format level. */
  readonly release: Release | 'present' | 'needed'
}

export const install: FaultType<Install> = {
  inject: ({ world, machine, trace }, { release }) => {
    const core = coreOf(release === 'needed' ? 'present' : release)
    const isTooOld = machine.core.level < world.oracles.levels.highestLevel()
    if (core === machine.core || (release === 'needed' && !isTooOld)) return
    trace(`gets the ${release} release, of level ${core.level}`)
    world.counters.add(core === CURRENT_CORE ? 'updates of muster' : 'fallbacks to an earlier release')
    machine.install(core)
  },
}
