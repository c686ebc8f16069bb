/** Finds the apps that are missing ready replicas. A rollout waits for them (core/rollouts/apps-wait.ts). */

import * as z from 'zod'
import type { Lacking } from '../../../core/rollouts/state.ts'
import { type LocalControlPlane, withOwnApi } from '../control-plane.ts'
import { listObjects, type Requests } from './objects.ts'
import type { ReadReplicatedVolumes } from './replicated-volumes.ts'
import { metadataSchema, section } from './schemas.ts'

const count = z.number().optional()
const workloadSchema = z.object({
  metadata: metadataSchema,
  spec: section({ replicas: count }),
  status: section({
    observedGeneration: count,
    readyReplicas: count,
    numberReady: count,
    desiredNumberScheduled: count,
  }),
})

const budgetSchema = z.object({
  metadata: metadataSchema,
  status: section({ currentHealthy: count, desiredHealthy: count, expectedPods: count }),
})

/** Lists PodDisruptionBudgets that lack healthy pods. This covers operator-managed pods, which have no Deployment. */
async function shortBudgets(api: Requests): Promise<z.infer<typeof budgetSchema>[]> {
  const budgets = await listObjects(api, '/apis/policy/v1/poddisruptionbudgets', budgetSchema)
  return budgets.filter(
    ({ status: { currentHealthy = 0, desiredHealthy = 0, expectedPods = 0 } }) =>
      currentHealthy < Math.max(desiredHealthy, expectedPods),
  )
}

export const shortApps = (
  own: Pick<LocalControlPlane, 'kubeconfig'>,
  readVolumes: ReadReplicatedVolumes,
): Promise<Lacking> => withOwnApi(own, (api) => lackingIn(api, readVolumes)).catch(() => ({ short: null }))

export async function lackingIn(api: Requests, readVolumes: ReadReplicatedVolumes): Promise<Lacking> {
  const [apps, volumes] = await Promise.all([degradedAppsIn(api), readVolumes(api)])
  const degraded = volumes.filter(({ isInUse, isHealthy }) => isInUse && !isHealthy)
  // List each failed replica as well as its volume. A rollout waits only for entries that are new since it began, so it
  // would otherwise miss a replica that fails on a volume that was already degraded.
  const short = degraded.flatMap(({ claim, failed }) =>
    ['', ...failed.map((machine) => ` on ${machine}`)].map((where) => `the volume ${claim}${where}`),
  )
  const rebuilding = degraded.flatMap(({ claim, rebuilding }) =>
    rebuilding.map((machine) => `the volume ${claim} (rebuilding on ${machine})`),
  )
  return { short: [...apps, ...short], rebuilding }
}

export async function degradedAppsIn(api: Requests): Promise<string[]> {
  const lists = await Promise.all(
    ['deployments', 'statefulsets', 'daemonsets'].map((plural) =>
      listObjects(api, `/apis/apps/v1/${plural}`, workloadSchema),
    ),
  )
  const short = lists.flat().filter(({ spec, status }) => {
    const wanted = status.desiredNumberScheduled ?? spec.replicas ?? 1
    // Skip new workloads that their controller has not processed yet, because they have not lost any replicas.
    return (
      status.observedGeneration !== undefined && (status.numberReady ?? status.readyReplicas ?? 0) < wanted
    )
  })
  return [
    ...new Set(
      [...short, ...(await shortBudgets(api))].map(
        ({ metadata }) => `${metadata.namespace}/${metadata.name}`,
      ),
    ),
  ]
}
