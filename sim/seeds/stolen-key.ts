/** Authorizes a key, revokes it, and repeats the old settings at about the same time and much later. */
import { randomFrom } from '../engine/random.ts'
import type { ScheduleExtension } from '../engine/schedule.ts'
import type { Fault } from '../faults/list.ts'
import type { StolenKey } from '../faults/stolen-key.ts'

const FIRST_AT = 20_000

export const withStolenKey: ScheduleExtension = (schedule) => {
  const { seed, calmAt, machines } = schedule
  const random = randomFrom(seed, 'stolen key')
  if (calmAt < 2 * FIRST_AT || !random.perMille(150)) return schedule
  const fault = (action: StolenKey['action'], at: number): Fault => ({
    kind: 'stolen-key',
    action,
    at: Math.min(at, calmAt),
    machine: random.below(machines.length),
  })
  const revokedAt = random.between(FIRST_AT, calmAt)
  const appliedAt = [FIRST_AT, revokedAt + random.pick([-20, 0, 20]), calmAt]
  const faults = [fault('revoke', revokedAt), ...appliedAt.map((at) => fault('authorize', at))]
  return { ...schedule, faults: [...schedule.faults, ...faults] }
}
