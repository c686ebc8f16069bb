/**
 * Lets a chart upgrade continue after its machine has failed. k3s runs Helm again only after the old Helm pod is gone,
 * and Helm repeats a hook only after the hook's old pod is gone. A dead kubelet never confirms either deletion.
 */
import { nodePath } from '../kubernetes/api.ts'
import { type ApiRequester, readObject } from '../kubernetes/objects.ts'
import { deletePod, listPods } from '../kubernetes/pods.ts'
import { nodeSchema, type Pod } from '../kubernetes/schemas.ts'
import { isOnlyStalled } from './lost-taint.ts'
import { UNREACHABLE_TAINT } from './movable-pods.ts'

const runsHelm = ({ metadata, controller }: Pod): boolean =>
  controller?.kind === 'Job' && 'helmcharts.helm.cattle.io/chart' in metadata.labels

const isHook = ({ metadata, controller }: Pod): boolean =>
  !controller && 'helm.sh/hook' in metadata.annotations

/** Force-deletes Helm's pods and hook pods from a machine that was marked as failed and whose kubelet is still gone. */
export async function forceDeleteHelmPods(api: ApiRequester, machine: string): Promise<void> {
  const node = await readObject(api, nodePath(machine), nodeSchema)
  // Wait until Kubernetes has lost the Node too, so that a brief network outage does not interrupt Helm.
  if (!node?.spec.taints.some(({ key }) => key === UNREACHABLE_TAINT)) return
  // Containers outlast a hung or restarted k3s, so a repeated hook would run beside the first one.
  if (isOnlyStalled(node)) return

  const pods = await listPods(api, { fieldSelector: `spec.nodeName=${machine}` })
  // Hooks go first. Helm 4 can take an old hook's terminating pod for its new one, and then waits until its timeout.
  for (const { metadata, isFinished } of [...pods.filter(isHook), ...pods.filter(runsHelm)]) {
    if (!isFinished) await deletePod(api, metadata, { gracePeriodSeconds: 0 })
  }
}
