/**
 * A UPS triggers a cluster shutdown on a server. On any other machine, an attacker sends the order directly to the
 * peers.
 */
import type { FaultType } from './fault.ts'

export interface Shutdown {
  readonly kind: 'shutdown'
  readonly timeoutMs: number
  /** How long each machine stays off. */
  readonly offMs: readonly number[]
}

export const shutdown: FaultType<Shutdown> = {
  counters: ['machines powered off', 'unauthorized shutdowns', 'shutdowns completed'],
  inject: ({ world, machine, calmAt, trace }, { timeoutMs, offMs }) => {
    if (machine.state === null || machine.paused) return
    trace(`is told to shut the cluster down within ${timeoutMs} ms`)
    // A machine that was frozen until the fault-free phase powers off then, and restarts immediately.
    for (const each of world.machines)
      each.shutdown.offMs = () => Math.max(0, Math.min(offMs[each.index] ?? 0, calmAt - world.now))
    machine.shutdown.begin(timeoutMs)
  },
  renumber: (fault, _at, gone) => ({ ...fault, offMs: fault.offMs.filter((_ms, i) => !gone(i)) }),
}
