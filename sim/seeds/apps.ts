/** Adds slowly starting apps and API stalls to Kubernetes clusters in which a rollout drains machines. */
import { randomFrom } from '../engine/random.ts'
import type { ScheduleExtension } from '../engine/schedule.ts'
import type { Fault } from '../faults/list.ts'

/** The time for which apps can delay each machine, in up to two rollouts. */
const DELAY_MS = 600_000

export const withApps: ScheduleExtension = (schedule) => {
  const { seed, cluster, machines, faults, calmAt } = schedule
  const random = randomFrom(seed, 'apps')
  const rollouts = faults.filter(({ kind }) => kind === 'upgrade' || kind === 'run-all')
  if (cluster.k3s === null || rollouts.length === 0 || !random.perMille(500)) return schedule
  const apps = ['shop', 'till'].map((name) => ({
    name,
    replicas: random.pick([2, 2, 3]),
    startMs: random.pick([2_000, 40_000, 90_000]),
  }))
  const stalls = rollouts.map(
    ({ at }): Fault => ({
      kind: 'api-stall',
      at: at + random.below(60_000),
      machine: 0,
      of: random.pick(['leader', 'all'] as const),
      ms: random.pick([5_000, 150_000]),
    }),
  )
  return {
    ...schedule,
    apps,
    boundMs: schedule.boundMs + machines.length * DELAY_MS,
    faults: [...faults, ...stalls.filter(({ at }) => at < calmAt)],
  }
}
