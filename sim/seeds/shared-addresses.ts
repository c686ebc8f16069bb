/** Adds a shared address, with freezes and crashes that last about as long as its lease. */

import type { ScheduleExtension } from '../engine/schedule.ts'
import type { Fault } from '../faults/list.ts'

export const withSharedAddress: ScheduleExtension = (schedule, random) => {
  const { machines, calmAt } = schedule
  if (machines.length > 9 || !random.perMille(200)) return schedule
  const faults: Fault[] = [...schedule.faults]
  for (let i = random.pick([0, 2, 4, 8]); i > 0; i--) {
    const at = random.between(Math.min(5_000, calmAt - 1), calmAt - 1)
    const machine = random.below(machines.length)
    const ms = random.pick([500, 3_000, 4_500, 7_000])
    faults.push(
      random.perMille(600)
        ? { at, machine, kind: 'pause', ms }
        : { at, machine, kind: 'crash', point: null, skip: 0, power: random.perMille(500), offMs: ms },
    )
  }
  return { ...schedule, cluster: { ...schedule.cluster, address: '192.0.2.10' }, faults }
}
