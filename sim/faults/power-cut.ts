/** All machines lose power at once, and come back one by one. */
import type { FaultType } from './fault.ts'

export interface PowerCut {
  readonly kind: 'power-cut'
  readonly offMs: readonly number[]
}

export const powerCut: FaultType<PowerCut> = {
  isEverywhere: true,
  counters: ['power cuts'],
  draw: ({ count, ms }) => ({ kind: 'power-cut', offMs: Array.from({ length: count }, () => ms(30_000)) }),
  inject: ({ world, later }, { offMs }) => {
    world.trace?.note(world.now, 'power is cut everywhere')
    world.counters.add('power cuts')
    for (const machine of world.machines) {
      if (machine.state === null) continue
      machine.crash(true)
      later(offMs[machine.index] ?? 0, () => machine.boot())
    }
  },
  renumber: (fault, _at, gone) => ({ ...fault, offMs: fault.offMs.filter((_ms, i) => !gone(i)) }),
}
