/** Adds app updates, mostly just after a machine has been partitioned, frozen or killed. */

import { randomFrom } from '../engine/random.ts'
import type { Schedule, ScheduleExtension } from '../engine/schedule.ts'
import type { Fault } from '../faults/list.ts'

export const withNewManifests: ScheduleExtension = (schedule) => {
  const { seed, cluster, machines, calmAt } = schedule
  const random = randomFrom(seed, 'manifests')
  if (cluster.k3s === null || calmAt < 90_000 || !random.perMille(500)) return schedule
  const any = (): number => random.below(machines.length)
  const faults: Fault[] = [...schedule.faults, { kind: 'manifest', at: 40_000, machine: any(), version: 0 }]
  for (let version = random.pick([1, 2, 4]); version > 0; version--) {
    const aim = { at: random.between(50_000, calmAt - 10_000), machine: any() }
    const ms = random.pick([4_000, 12_000, 30_000])
    faults.push(
      random.pick<Fault>([
        { ...aim, kind: 'cut', with: [], oneWay: false, ms },
        { ...aim, kind: 'cut', with: [any()], oneWay: random.perMille(300), ms },
        { ...aim, kind: 'pause', ms },
        { ...aim, kind: 'crash', point: null, skip: 0, power: false, offMs: ms },
      ]),
      { kind: 'manifest', at: aim.at + random.pick([-20, 10, 500, 5_000]), machine: any(), version },
    )
  }
  const updated = { ...schedule, faults }
  return random.perMille(250) ? withoutDelays(updated) : updated
}

/** Rule 13 assumes that heartbeats arrive within a second, which this schedule guarantees. */
function withoutDelays({ network, machines, faults, ...rest }: Schedule): Schedule {
  const { discoverMs, redialMs, noticeMs } = network
  const reliable = { ordered: true, lossPerMille: 0, duplicatePerMille: 0 }
  return {
    ...rest,
    network: { ...reliable, delaysMs: [10, 20, 20, 30, 60, 200], discoverMs, redialMs, noticeMs },
    machines: machines.map((machine) => ({ ...machine, diskMs: [0, 1, 2, 8, 40] })),
    faults: faults.filter(({ kind }) => kind !== 'slow' && kind !== 'disk-full'),
  }
}
