/** Adds a command rollout at a bad moment. The rollout is resumed or aborted in the fault-free phase. */

import { randomFrom } from '../engine/random.ts'
import type { ScheduleExtension } from '../engine/schedule.ts'
import type { Fault } from '../faults/list.ts'
import { targetFrom } from './targeted-faults.ts'

const QUIET_MS = 40_000
/** The time for all machines to run the command in sequence and become healthy. */
const BOUND_MS = 1_800_000

export const withCommandsForAll: ScheduleExtension = (schedule) => {
  const { machines, seed } = schedule
  // A separate random stream leaves the rest of the schedule unchanged.
  const random = randomFrom(seed, 'commands for all')
  const isSameExpect = machines.every(({ expect }) => expect === machines[0]?.expect)
  if (machines.length > 9 || !isSameExpect || !random.perMille(100)) return schedule
  const calmAt = Math.max(schedule.calmAt, random.pick([150_000, 250_000]))
  const when = (): number => random.between(QUIET_MS, calmAt)
  const machine = (): number => random.below(machines.length)
  const faults: Fault[] = [...schedule.faults]
  for (let i = random.pick([1, 1, 2]); i > 0; i--) {
    const at = when()
    faults.push({
      at,
      machine: machine(),
      kind: 'run-all',
      how: random.pick(['reboots', 'reboots', 'stops', 'nothing'] as const),
      ms: random.pick([200, 2_000, 15_000]),
      end: random.perMille(850) ? 'succeeds' : 'fails',
      acceptDowntime: random.perMille(500),
    })
    const how = ['crash', 'crash', 'cut', 'pause'] as const
    if (random.perMille(600))
      faults.push(targetFrom(random, at, { calmAt, how, perMille: 250, holderPerMille: 600 }))
  }
  for (const to of ['pause', 'resume', 'resume', 'abort'] as const)
    if (random.perMille(200)) faults.push({ at: when(), machine: machine(), kind: 'steer-all', to })
  const to = random.perMille(800) ? 'resume' : 'abort'
  faults.push({ at: calmAt, machine: 0, kind: 'steer-all', to })
  return {
    ...schedule,
    hasGuardedCommands: true,
    calmAt,
    boundMs: Math.max(schedule.boundMs, BOUND_MS),
    faults,
  }
}
