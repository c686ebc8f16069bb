/** Adds latency to all traffic to and from the machine. */
import type { FaultType } from './fault.ts'

export interface Slow {
  readonly kind: 'slow'
  readonly byMs: number
  readonly ms: number
}

export const slow: FaultType<Slow> = {
  counters: ['slow machines'],
  draw: ({ random, ms }) => ({ kind: 'slow', byMs: random.pick([50, 300, 1_500, 4_000]), ms: ms() }),
  inject: ({ world, later }, { machine, byMs, ms }) => {
    world.counters.add('slow machines')
    world.network.slow(machine, byMs)
    later(ms, () => world.network.slow(machine, 0))
  },
}
