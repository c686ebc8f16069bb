/** Adds guarded commands at bad moments: concurrently, during rollouts, and while servers are lost. */

import type { ScheduleExtension } from '../engine/schedule.ts'
import type { Fault } from '../faults/list.ts'
import { targetFrom } from './targeted-faults.ts'

/** The effects of a command last this long at most. */
const TAIL_MS = 60_000

export const withGuardedCommands: ScheduleExtension = (schedule, random) => {
  const { machines } = schedule
  if (machines.length > 9 || !random.perMille(125)) return schedule
  const calmAt = Math.max(schedule.calmAt, random.pick([120_000, 200_000]))
  const faults: Fault[] = [...schedule.faults]
  for (let i = random.pick([1, 2, 3, 6]); i > 0; i--) {
    const at = random.between(Math.min(20_000, calmAt), calmAt - TAIL_MS)
    // In some seeds, operators run the command on all machines at once.
    const everywhere = random.perMille(300)
    const guarded = {
      at,
      kind: 'guarded-command',
      how: random.pick(['reboots', 'reboots', 'stops', 'nothing'] as const),
      ms: random.pick([200, 2_000, 15_000, 40_000]),
      patienceMs: random.pick([5_000, 40_000, 200_000]),
      says: random.perMille(600),
      acceptDowntime: random.perMille(400),
    } as const
    const chosen = everywhere ? machines.map((_, index) => index) : [random.below(machines.length)]
    faults.push(...chosen.map((machine) => ({ ...guarded, machine })))
    const how = ['crash', 'crash', 'cut', 'pause', 'hang'] as const
    if (random.perMille(400))
      faults.push(targetFrom(random, at, { calmAt, how, perMille: 250, holderPerMille: 600 }))
  }
  return { ...schedule, hasGuardedCommands: true, calmAt, faults }
}
