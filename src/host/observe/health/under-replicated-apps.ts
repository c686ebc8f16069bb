/** Finds the apps that are missing ready replicas. A rollout waits for them (core/rollouts/apps-wait.ts). */

import type { DegradedApps } from '../../../core/rollouts/state.ts'
import { degradedWorkloads } from '../../../core/status/apps/disruption.ts'
import { WorkloadIndex } from '../../../core/status/apps/workloads.ts'
import type { StatusNode } from '../../../core/status/status.ts'
import type { ApiRequester } from '../../distribution/kubernetes/objects.ts'
import type { ReadReplicatedVolumes } from '../../distribution/kubernetes/replicated-volumes.ts'
import { readWorkloads } from './read-workloads.ts'
import { listUnmetBudgets } from './unmet-budgets.ts'

export async function findUnderReplicatedApps(
  api: ApiRequester,
  members: readonly StatusNode[],
  readVolumes: ReadReplicatedVolumes,
): Promise<DegradedApps> {
  const [workloads, budgets, volumes] = await Promise.all([
    readWorkloads(api, false),
    listUnmetBudgets(api),
    readVolumes(api),
  ])

  const apps = degradedWorkloads(new WorkloadIndex(workloads, members, Date.now()))
  const degraded = volumes.filter(({ isInUse, isHealthy }) => isInUse && !isHealthy)
  // List each failed replica as well as its volume. A rollout waits only for entries that are new since it began, so it
  // would otherwise miss a replica that fails on a volume that was already degraded.
  const degradedNames = degraded.flatMap(({ claim, failed }) =>
    ['', ...failed.map((machine) => ` on ${machine}`)].map((suffix) => `the volume ${claim}${suffix}`),
  )
  const rebuilding = degraded.flatMap(({ claim, rebuilding }) =>
    rebuilding.map((machine) => `the volume ${claim} (rebuilding on ${machine})`),
  )

  return {
    short: [...new Set([...apps.short, ...budgets.map(({ name }) => name), ...degradedNames])],
    starting: apps.starting,
    rebuilding,
    emptyBudgets: budgets
      .filter(({ name, isEmpty }) => isEmpty && !apps.short.includes(name))
      .map(({ name }) => name),
  }
}
