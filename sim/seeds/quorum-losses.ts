/** Adds the permanent loss of most servers, followed by an operator's recovery. */
import type { ScheduleExtension } from '../engine/schedule.ts'

/** The time that the operator needs to confirm on every machine. */
const CONFIRM_MS = 60_000

export const withQuorumLoss: ScheduleExtension = (schedule, random) => {
  const { machines } = schedule
  const isSameExpect = machines.every(({ expect }) => expect === machines[0]?.expect)
  if (!isSameExpect || machines.length > 9 || schedule.byzantine !== null || !random.perMille(130))
    return schedule
  const at = random.between(25_000, 90_000)
  const quorumLoss = {
    kind: 'quorum-loss',
    at,
    machine: 0,
    left: random.pick([1, 1, 2, 3]),
    afterMs: random.pick([3_000, 15_000, 30_000]),
    signed: schedule.operator === true && random.perMille(600),
  } as const
  return {
    ...schedule,
    faults: [...schedule.faults, quorumLoss],
    calmAt: Math.max(schedule.calmAt, at + CONFIRM_MS),
  }
}
