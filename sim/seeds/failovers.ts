import { randomFrom } from '../engine/random.ts'
import type { Schedule, ScheduleExtension } from '../engine/schedule.ts'
import type { Fault } from '../faults/list.ts'

export const withFailoverSetting: ScheduleExtension = (schedule, random) => {
  const { cluster, machines, calmAt } = schedule
  if (cluster.k3s === null || !random.perMille(500)) return schedule
  const ms = random.pick([6_000, 6_000, 6_000, 20_000, 0])
  const faults: Fault[] = [...schedule.faults, ...drawSwitchFailures(schedule)]
  for (let i = random.pick([1, 2, 4]); i > 0; i--) {
    const at = random.between(Math.floor(calmAt / 2), calmAt - 1)
    const offMs = random.pick([5_000, 15_000, 40_000])
    const power = random.perMille(700)
    const first = random.below(machines.length)
    // Sometimes one server cannot reach the machine, and sometimes the others reach only its daemon.
    if (random.perMille(300)) {
      const other = random.below(machines.length)
      faults.push({ at, machine: first, kind: 'sever', other, oneWay: false, ms: offMs })
      if (random.perMille(500)) faults.push({ at, machine: first, kind: 'mesh-down', ms: offMs })
      continue
    }
    const count = random.perMille(700) ? 1 : Math.floor(machines.length / 2) + 1
    for (let next = 0; next < count; next++) {
      const machine = (first + next) % machines.length
      faults.push({ at, machine, kind: 'crash', point: null, skip: 0, power, offMs })
    }
  }
  return {
    ...schedule,
    cluster: { ...cluster, failoverAfterMs: ms },
    machines: machines.map((machine) => {
      const { file } = machine
      return file?.k3s == null ? machine : { ...machine, file: { ...file, failoverAfterMs: ms } }
    }),
    faults,
  }
}

/** Most machines become unreachable at once, and then reconnect one by one. */
function drawSwitchFailures({ seed, calmAt }: Schedule): Fault[] {
  const random = randomFrom(seed, 'switch failures')
  return Array.from({ length: random.pick([0, 1, 2]) }, () => ({
    kind: 'switch-failure',
    at: random.between(Math.floor(calmAt / 3), calmAt - 1),
    machine: 0,
    ms: random.between(7_000, 35_000),
  }))
}
