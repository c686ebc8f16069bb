/** Adds cluster shutdowns from one or several UPSes. Some machines restart before the others are off. */
import { SHUTDOWN_OVERDUE_AFTER_MS, SHUTDOWN_RETURN_TIMEOUT_MS } from '../../src/core/shutdown/request.ts'
import { randomFrom } from '../engine/random.ts'
import type { ScheduleExtension } from '../engine/schedule.ts'
import type { Fault } from '../faults/list.ts'

export const withShutdowns: ScheduleExtension = (schedule) => {
  const { seed, machines, calmAt, boundMs } = schedule
  const random = randomFrom(seed, 'shutdowns')
  if (calmAt < 90_000 || machines.length > 9 || !random.perMille(120)) return schedule
  const at = random.between(30_000, calmAt - 50_000)
  const aim = () => ({ at: at + random.pick([0, 20, 1_000, 5_000]), machine: random.below(machines.length) })
  const offMs = machines.map(() => random.pick([500, 3_000, 15_000, 60_000]))
  const faults: Fault[] = [...schedule.faults]
  for (let i = random.pick([1, 1, 2, 3]); i > 0; i--)
    faults.push({ ...aim(), kind: 'shutdown', timeoutMs: random.pick([10_000, 40_000]), offMs })
  const ms = random.pick([2_000, 15_000, 120_000])
  if (random.perMille(400)) faults.push({ ...aim(), kind: 'pause', ms })
  if (random.perMille(300)) faults.push({ ...aim(), kind: 'cut', with: [], oneWay: false, ms })
  if (random.perMille(300))
    faults.push({ ...aim(), kind: 'crash', point: null, skip: 0, power: random.perMille(500), offMs: ms })
  // Extend the liveness bound by the time that the cluster may wait for a machine that never returns.
  return { ...schedule, faults, boundMs: boundMs + SHUTDOWN_OVERDUE_AFTER_MS + SHUTDOWN_RETURN_TIMEOUT_MS }
}
