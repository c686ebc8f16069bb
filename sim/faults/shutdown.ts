/** A UPS has a server shut the cluster down. On any other machine it is a thief, who sends the order past its own muster. */
import type { FaultType } from './fault.ts'

export interface Shutdown {
  readonly kind: 'shutdown'
  readonly timeoutMs: number
  /** How long each machine stays off. */
  readonly offMs: readonly number[]
}

export const shutdown: FaultType<Shutdown> = {
  counters: ['machines powered off', 'shutdowns of thieves', 'shutdowns over'],
  strike: ({ world, machine, calmAt, told }, { timeoutMs, offMs }) => {
    if (machine.state === null || machine.paused) return
    told(`is told to shut the cluster down within ${timeoutMs} ms`)
    // A machine that was frozen until the calm powers off in it, and is back at once.
    for (const each of world.machines)
      each.shutdown.offMs = () => Math.max(0, Math.min(offMs[each.index] ?? 0, calmAt - world.now))
    machine.shutdown.begin(timeoutMs)
  },
  renumber: (fault, _at, gone) => ({ ...fault, offMs: fault.offMs.filter((_ms, i) => !gone(i)) }),
}
