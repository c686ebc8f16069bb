/** The wall clock jumps forwards or backwards. */
import type { FaultType } from './fault.ts'

export interface ClockJump {
  readonly kind: 'clock-jump'
  readonly byMs: number
}

export const clockJump: FaultType<ClockJump> = {
  counters: ['clock jumps'],
  draw: ({ random }) => ({
    kind: 'clock-jump',
    byMs: random.pick([3_600_000, -3_600_000, 86_400_000, -1_000]),
  }),
  inject: ({ world, machine }, { byMs }) => {
    world.counters.add('clock jumps')
    machine.jump(byMs)
  },
}
