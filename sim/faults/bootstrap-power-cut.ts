/** Cuts the power of all machines as soon as one of them has stored the genesis. */

import type { FaultType } from './fault.ts'
import type { PowerCut } from './power-cut.ts'

export interface BootstrapPowerCut {
  readonly kind: 'bootstrap-power-cut'
  /** How long the fault's own machine stays off. The other machines return after a second. */
  readonly offMs: number
}

const POLL_MS = 5

export const bootstrapPowerCut: FaultType<BootstrapPowerCut> = {
  inject: ({ world, calmAt, later, inject }, fault) => {
    if (world.now >= calmAt) return
    if (world.machines.every(({ disk }) => disk.durable?.genesis == null))
      return later(POLL_MS, () => inject<BootstrapPowerCut>(fault))
    world.counters.add('power cuts during bootstrap')
    const offMs = world.machines.map(({ index }) => (index === fault.machine ? fault.offMs : 1_000))
    inject<PowerCut>({ ...fault, kind: 'power-cut', offMs })
  },
}
