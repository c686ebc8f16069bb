/** The disk is reverted to an earlier copy. */
import type { FaultType } from './fault.ts'

export interface OldCopy {
  readonly kind: 'old-copy'
  readonly copyAt: number
  readonly offMs: number
}

export const oldCopy: FaultType<OldCopy> = {
  counters: ['restored disks', 'restored disks found'],
  draw: ({ random, at, ms }) => ({
    kind: 'old-copy',
    copyAt: Math.max(0, at - random.pick([100, 1_000, 5_000, 20_000, 100_000])),
    offMs: ms(),
  }),
  inject: ({ world, machine, later, trace }, { copyAt, offMs }) => {
    machine.crash(true)
    if (machine.restore()) {
      trace(`gets its disk of ${copyAt / 1000} s back`)
      world.counters.add('restored disks')
    }
    later(offMs, () => machine.boot())
  },
}
