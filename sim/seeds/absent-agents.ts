/** Keeps agents off while an operator starts one kind of rollout after another (rule 32). */

import { DEFAULT_ROLLOUT_POLICY } from '../../src/core/plan/os.ts'
import { type Random, randomFrom } from '../engine/random.ts'
import type { ScheduleExtension } from '../engine/schedule.ts'
import type { Fault } from '../faults/list.ts'
import { targetFrom } from './targeted-faults.ts'

const OFF_AT = 50_000
/** The time between two rollouts, in which the reachable machines usually finish the first one. */
const EVERY_MS = 70_000
const BOUND_MS = 1_800_000

export const withAbsentAgents: ScheduleExtension = (schedule) => {
  const { machines, seed, cluster } = schedule
  // A separate random stream leaves the rest of the schedule unchanged.
  const random = randomFrom(seed, 'absent agents')
  const isSameExpect = machines.every(({ expect }) => expect === machines[0]?.expect)
  const isFit = cluster.distribution === 'k3s' && machines.length >= 4 && machines.length <= 9 && isSameExpect
  if (!isFit || !random.perMille(300)) return schedule

  const rollouts = random.between(2, 5)
  const calmAt = Math.max(schedule.calmAt, OFF_AT + (rollouts + 1) * EVERY_MS)
  const faults: Fault[] = [...schedule.faults]
  for (let count = random.pick([1, 1, 2]); count > 0; count--) {
    const at = OFF_AT + random.pick([0, random.below(EVERY_MS * rollouts)])
    const offMs = random.perMille(300) ? null : random.between(EVERY_MS, calmAt)
    faults.push({ kind: 'agent-off', at, machine: random.below(machines.length), offMs })
  }
  for (let count = 0; count < rollouts; count++) {
    const at = OFF_AT + 15_000 + count * EVERY_MS
    faults.push(drawRollout(random, at, count, schedule.hasSlots === true))
    if (random.perMille(200))
      faults.push(
        targetFrom(random, at, { calmAt, how: ['crash', 'cut'], perMille: 250, holderPerMille: 500 }),
      )
  }
  return {
    ...schedule,
    hasGuardedCommands: true,
    calmAt,
    boundMs: Math.max(schedule.boundMs, BOUND_MS),
    faults,
  }
}

function drawRollout(random: Random, at: number, count: number, hasSlots: boolean): Fault {
  const target = { at, machine: 0, acceptDowntime: random.perMille(300) }
  const agent = { args: [`--absent-${count}`], env: {}, replaceArgs: false, replaceEnv: false }
  const command: Fault = { ...target, kind: 'run-all', how: 'nothing', ms: 200 + count, end: 'succeeds' }
  const image: Fault = {
    at,
    machine: 0,
    kind: 'upgrade',
    image: `good-${count + 50}`,
    policy: DEFAULT_ROLLOUT_POLICY,
  }
  return random.pick<Fault>([
    { ...target, kind: 'configure', k3s: { agent } },
    { ...target, kind: 'configure', k3s: { version: `v1.${random.between(31, 32)}.2+k3s1` } },
    { ...target, kind: 'rotate' },
    command,
    hasSlots ? image : command,
  ])
}
