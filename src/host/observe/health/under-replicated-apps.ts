/** Finds the apps that are missing ready replicas. A rollout waits for them (core/rollouts/apps-wait.ts). */

import * as z from 'zod'
import type { DegradedApps } from '../../../core/rollouts/state.ts'
import { degradedWorkloads } from '../../../core/status/apps/disruption.ts'
import { fullName, WorkloadIndex } from '../../../core/status/apps/workloads.ts'
import type { StatusNode } from '../../../core/status/status.ts'
import { type ApiRequester, listObjects } from '../../distribution/kubernetes/objects.ts'
import type { ReadReplicatedVolumes } from '../../distribution/kubernetes/replicated-volumes.ts'
import { metadataSchema, section } from '../../distribution/kubernetes/schemas.ts'
import { readWorkloads } from './read-workloads.ts'

const countSchema = z.number().default(0)
const budgetSchema = z.object({
  metadata: metadataSchema,
  status: section({ currentHealthy: countSchema, desiredHealthy: countSchema, expectedPods: countSchema }),
})

/** Lists PodDisruptionBudgets that lack healthy pods. This covers operator-managed pods, which have no Deployment. */
const listUnmetBudgets = async (api: ApiRequester): Promise<string[]> =>
  (await listObjects(api, '/apis/policy/v1/poddisruptionbudgets', budgetSchema))
    .filter(({ status }) => status.currentHealthy < Math.max(status.desiredHealthy, status.expectedPods))
    .map(({ metadata }) => fullName(metadata))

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
    short: [...new Set([...apps.short, ...budgets, ...degradedNames])],
    starting: apps.starting,
    rebuilding,
  }
}
