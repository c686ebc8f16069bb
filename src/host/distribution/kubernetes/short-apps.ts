/** The apps that lack replicas, for which a rollout waits (core/rollouts/apps-wait.ts). */

import * as z from 'zod'
import type { Lacking } from '../../../core/rollouts/apps-wait.ts'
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

/** An operator's pods, such as a database's, have no workload above them. Only their disruption budget counts them. */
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
  const [apps, volumes] = await Promise.all([shortAppsIn(api), readVolumes(api)])
  const degraded = volumes.filter(({ isInUse, isHealthy }) => isInUse && !isHealthy)
  // One that wants three replicas on two machines is always degraded, so its failed ones count apart.
  const short = degraded.flatMap(({ claim, failed }) =>
    ['', ...failed.map((machine) => ` on ${machine}`)].map((where) => `the volume ${claim}${where}`),
  )
  const rebuilding = degraded.flatMap(({ claim, rebuilding }) =>
    rebuilding.map((machine) => `the volume ${claim} (rebuilding on ${machine})`),
  )
  return { short: [...apps, ...short], rebuilding }
}

export async function shortAppsIn(api: Requests): Promise<string[]> {
  const lists = await Promise.all(
    ['deployments', 'statefulsets', 'daemonsets'].map((plural) =>
      listObjects(api, `/apis/apps/v1/${plural}`, workloadSchema),
    ),
  )
  const short = lists.flat().filter(({ spec, status }) => {
    const wanted = status.desiredNumberScheduled ?? spec.replicas ?? 1
    // What no controller has seen yet has lost nothing.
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
