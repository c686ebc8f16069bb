/** Sets the sealed settings, and changes them around the faults that change the servers or their secrets. */

import { SEALED_NAMES } from '../../src/core/plan/sealed-settings.ts'
import { randomFrom } from '../engine/random.ts'
import type { ScheduleExtension } from '../engine/schedule.ts'
import type { Fault } from '../faults/list.ts'

const CHANGES_SERVERS: readonly Fault['kind'][] = ['command', 'dies', 'rotate', 'recover', 'quorum-loss']
const FIRST_AT = 20_000

export const withSealedSettings: ScheduleExtension = (schedule) => {
  const random = randomFrom(schedule.seed, 'sealed settings')
  const occasions = schedule.faults.filter(({ kind }) => CHANGES_SERVERS.includes(kind))
  if (occasions.length === 0 || !random.perMille(400)) return schedule
  const times = [FIRST_AT, ...occasions.map(({ at }) => at + random.pick([-5_000, -20, 0, 20, 3_000]))]
  const faults = times.map(
    (at, i): Fault => ({
      kind: 'sealed-setting',
      at: Math.min(Math.max(0, at), schedule.calmAt),
      machine: random.below(schedule.machines.length),
      name: random.pick(SEALED_NAMES),
      version: i > 0 && random.perMille(150) ? 0 : i + 1,
    }),
  )
  return { ...schedule, faults: [...schedule.faults, ...faults] }
}
