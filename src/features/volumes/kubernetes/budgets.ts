/** Checks that the PodDisruptionBudgets allow a restore or move to stop an app, before anything is changed. */
import * as z from 'zod'
import { joinNames } from '../../../core/base/join-names.ts'
import { meetsAffinity } from '../../../core/kubernetes/node-affinity.ts'
import { type ApiRequester, listObjects } from '../../../host/distribution/kubernetes/objects.ts'
import { evictPod } from '../../../host/distribution/kubernetes/pods.ts'
import { metadataSchema, section } from '../../../host/distribution/kubernetes/schemas.ts'
import { VolumeError } from '../errors.ts'
import type { VolumePod } from './pods.ts'
import { labelSelectorSchema } from './scheduling.ts'

const budgetSchema = z.object({
  metadata: metadataSchema,
  spec: section({ selector: labelSelectorSchema.nullish() }),
  status: section({ disruptionsAllowed: z.number().optional() }),
})

/**
 * Throws unless all the pods, which share a namespace, can be evicted at once.
 * @param mayRun whether pods on a machine may still be at work. No budget protects the other pods.
 */
export async function requireEvictable(
  api: ApiRequester,
  pods: readonly VolumePod[],
  mayRun: (machine: string) => boolean,
): Promise<void> {
  const running = pods.filter(({ machine, isLeaving }) => machine !== null && mayRun(machine) && !isLeaving)
  const namespace = running[0]?.namespace
  if (namespace === undefined) return

  const path = `/apis/policy/v1/namespaces/${encodeURIComponent(namespace)}/poddisruptionbudgets`
  for (const { metadata, spec, status } of await listObjects(api, path, budgetSchema)) {
    const { selector } = spec
    if (selector == null) continue
    const covered = running.filter(({ labels }) =>
      meetsAffinity({ name: '', labels }, [{ matchExpressions: selector, matchFields: [] }]),
    )

    // A dry run judges one pod at a time. No replacement can start before the last pod has ended, so the budget must
    // also allow them all together.
    const refusals = await Array.fromAsync(covered, (pod) => evictPod(api, pod, { isDryRun: true }))
    const readyCount = covered.filter(({ isReady }) => isReady).length
    const isExceeded = readyCount > 1 && readyCount > (status.disruptionsAllowed ?? readyCount)
    if (!isExceeded && refusals.every((refusal) => refusal === null)) continue

    throw new VolumeError(
      `the PodDisruptionBudget ${namespace}/${metadata.name} does not allow muster to stop ${joinNames(covered.map(({ name }) => name))}`,
      `wait until the app’s other pods are ready, or scale the app to 0 replicas, or relax the budget with \`kubectl edit pdb -n ${namespace} ${metadata.name}\``,
    )
  }
}
