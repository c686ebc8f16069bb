/** Creates and deletes the pods that pre-pull images, as core/image-pulls.ts decides. */

import { errorText } from '../../core/base/error-text.ts'
import { hasSpaceForImages, type MissingImage } from '../../core/status/apps/images.ts'
import type { AppPod } from '../../core/status/apps/workloads.ts'
import type { WriteLog } from '../../host/base/log/log.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import type { ApiRequester } from '../../host/distribution/kubernetes/objects.ts'
import { deletePod } from '../../host/distribution/kubernetes/pods.ts'
import { itemFrom } from '../../host/net/rpc/collect.ts'
import { HEALTH_CALL } from '../../host/observe/health/health-poller.ts'
import { PULL_POD_NAME, PULL_TIMEOUT_MS } from './core/image-pulls.ts'

/** Returns why no image may be pre-pulled onto the machine now, or null if one may. */
export async function pullObstacleOn(machine: string, ask: FeatureContext['ask']): Promise<string | null> {
  const health = await itemFrom(ask, machine, HEALTH_CALL, {})
  if (health === null) return 'the machine does not report its disk usage'
  return hasSpaceForImages(health) ? null : 'the machine’s disk for images is too full'
}

export async function beginPull(api: ApiRequester, missing: MissingImage, log: WriteLog): Promise<void> {
  const fields = { machine: missing.machine, image: missing.image.name }
  await api
    .request('POST', `/api/v1/namespaces/${encodeURIComponent(missing.pod.namespace)}/pods`, pullPod(missing))
    .then(
      () => log('info', 'image.pulling', fields),
      (error: unknown) => log('warn', 'image.not-pulled', { ...fields, message: errorText(error) }),
    )
}

export async function endPull(api: ApiRequester, pod: AppPod, log: WriteLog): Promise<void> {
  const { failure, machine, images } = pod
  if (failure !== null) {
    log('warn', 'image.not-pulled', { machine, image: images[0]?.name ?? '', message: failure })
  }
  // Skip the grace period: the pod runs nothing, and its deletion must not wait for a machine that is down.
  await deletePod(api, pod, { gracePeriodSeconds: 0 })
}

/**
 * Builds the pod that pre-pulls an image. It satisfies the `restricted` Pod Security Standard, and sets limits for
 * ResourceQuotas.
 */
const pullPod = ({ pod, machine, image }: MissingImage): object => ({
  apiVersion: 'v1',
  kind: 'Pod',
  metadata: { name: PULL_POD_NAME },
  spec: {
    nodeName: machine,
    tolerations: [{ operator: 'Exists' }],
    restartPolicy: 'Never',
    activeDeadlineSeconds: PULL_TIMEOUT_MS / 1_000,
    automountServiceAccountToken: false,
    imagePullSecrets: pod.pullSecrets.map((name) => ({ name })),
    securityContext: { runAsNonRoot: true, runAsUser: 65_534, seccompProfile: { type: 'RuntimeDefault' } },
    containers: [
      {
        name: 'pull',
        image: image.name,
        imagePullPolicy: 'IfNotPresent',
        command: ['/muster-only-pulls-this-image'],
        resources: { requests: { cpu: '1m' }, limits: { cpu: '100m', memory: '32Mi' } },
        securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ['ALL'] } },
      },
    ],
  },
})
