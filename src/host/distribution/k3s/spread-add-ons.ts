/**
 * k3s runs one Traefik and one CoreDNS, so one machine can take all apps away. In a cluster with `failover_after`
 * the leader runs them on several, by the means that k3s has for that: a HelmChartConfig for Traefik, and for
 * CoreDNS the fields that k3s' manifest leaves open.
 *
 * An annotation says what muster wrote last. Where anything else is found, a person has been there, and it stays.
 */
import { createHash } from 'node:crypto'
import { stringify } from 'yaml'
import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import type { ClusterSettings } from '../../../core/base/settings.ts'
import { majorityOf } from '../../../core/plan/quorum.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { type LocalControlPlane, leadsControlPlane, withOwnApi } from '../control-plane.ts'
import type { KubernetesNode } from '../kubernetes/api.ts'
import { metadataSchema, patchObject, type Requests, readObject } from '../kubernetes/objects.ts'
import { API_PORT } from '../kubernetes/paths.ts'

const WRITTEN = 'muster.dev/written'

export interface SpreadOptions extends LocalControlPlane {
  settings(): ClusterSettings
  readonly log: WriteLog
}

const LOOK_MS = 10_000
/** Once all is as it should be, and the plan stays the same. */
const AGAIN_MS = 5 * 60_000

export function startSpreading(options: SpreadOptions): { stop(): Promise<void> } {
  let done = { index: -1, at: 0 }
  const reconcile = async (): Promise<number> => {
    const { distribution, failoverAfterMs } = options.settings()
    const index = options.distribution()?.index ?? -1
    const isDue = index !== done.index || performance.now() >= done.at + AGAIN_MS
    if (distribution !== 'k3s' || !failoverAfterMs || !isDue || !leadsControlPlane(options)) return LOOK_MS
    await withOwnApi(options, async (api) => {
      const nodes = await api.nodes()
      const changed = [...(await spreadDns(api, nodes)), ...(await spreadIngress(api, nodes))]
      for (const fields of changed) options.log('info', 'add-on.spread', fields)
      // A Node appears some time after its machine is in the plan.
      if (nodes.length >= options.status().nodes.length) done = { index, at: performance.now() }
    })
    return LOOK_MS
  }
  return new ControllerLoop({
    reconcile,
    onError: (error, failures) => {
      if (failures === 3) options.log('warn', 'add-on.not-spread', { message: errorText(error) })
      return LOOK_MS
    },
    isCoalesced: true,
  })
}

type Changed = { readonly name: string; readonly replicas: number }[]
type Nodes = readonly Pick<KubernetesNode, 'isServer'>[]

/** As many as it takes for one to outlive the servers that the cluster can lose, and at least two. */
const replicasAmong = (machines: number, nodes: Nodes): number =>
  Math.min(machines, Math.max(2, majorityOf(nodes.filter(({ isServer }) => isServer).length)))

// --- Traefik ---------------------------------------------------------------------------------------------

const HELM = '/apis/helm.cattle.io/v1/namespaces/kube-system'

/** For the chart of any k3s since 1.21. */
export const traefikValues = (replicas: number): string =>
  stringify({
    deployment: { replicas },
    nodeSelector: { 'node-role.kubernetes.io/control-plane': 'true' },
    affinity: {
      podAntiAffinity: {
        requiredDuringSchedulingIgnoredDuringExecution: [
          {
            labelSelector: { matchLabels: { 'app.kubernetes.io/name': 'traefik' } },
            topologyKey: 'kubernetes.io/hostname',
          },
        ],
      },
    },
    // With a pod on each server there is no room for one more.
    updateStrategy: { rollingUpdate: { maxUnavailable: 1 } },
    // Through the Service `kubernetes` it may watch a dead server, and send to dead pods for 40 s.
    env: [
      { name: 'KUBERNETES_SERVICE_HOST', valueFrom: { fieldRef: { fieldPath: 'status.hostIP' } } },
      { name: 'KUBERNETES_SERVICE_PORT', value: String(API_PORT) },
    ],
    additionalArguments: [
      '--providers.providersThrottleDuration=500ms',
      // A pod that is evicted still gets requests until all machines have heard of it.
      ...['web', 'websecure'].map(
        (port) => `--entryPoints.${port}.transport.lifeCycle.requestAcceptGraceTimeout=5s`,
      ),
    ],
  })

const configSchema = z.object({
  metadata: metadataSchema,
  spec: z.object({ valuesContent: z.string().default('') }).prefault({}),
})

const digestOf = (text: string): string => createHash('sha256').update(text).digest('hex').slice(0, 16)

export async function spreadIngress(api: Requests, nodes: Nodes): Promise<Changed> {
  if ((await readObject(api, `${HELM}/helmcharts/traefik`, z.unknown())) === null) return []
  const path = `${HELM}/helmchartconfigs/traefik`
  const found = await readObject(api, path, configSchema)
  if (found !== null && found.metadata.annotations[WRITTEN] !== digestOf(found.spec.valuesContent)) return []
  const replicas = replicasAmong(nodes.filter(({ isServer }) => isServer).length, nodes)
  // Beside one server, k3s' own pod is better: it may run anywhere.
  const valuesContent = replicas < 2 ? '' : traefikValues(replicas)
  if (valuesContent === (found?.spec.valuesContent ?? '')) return []
  const metadata = { name: 'traefik', annotations: { [WRITTEN]: digestOf(valuesContent) } }
  const config = { metadata, spec: { valuesContent } }
  if (found !== null) await patchObject(api, path, found, config)
  else
    await api.request('POST', `${HELM}/helmchartconfigs`, {
      apiVersion: 'helm.cattle.io/v1',
      kind: 'HelmChartConfig',
      ...config,
    })
  return [{ name: 'traefik', replicas }]
}

// --- CoreDNS ---------------------------------------------------------------------------------------------

const COREDNS = '/apis/apps/v1/namespaces/kube-system/deployments/coredns'

const deploymentSchema = z.object({
  metadata: metadataSchema,
  spec: z.object({
    replicas: z.number().default(1),
    template: z.object({
      spec: z.object({
        containers: z.array(z.looseObject({ env: z.array(z.looseObject({ name: z.string() })).default([]) })),
      }),
    }),
  }),
})

/** It also runs on agents, which have no API server. By itself it takes 45 s to notice a dead one. */
const SHORT_PING = ['HTTP2_READ_IDLE_TIMEOUT_SECONDS', 'HTTP2_PING_TIMEOUT_SECONDS'].map((name) => ({
  name,
  value: '3',
}))

export async function spreadDns(api: Requests, nodes: Nodes): Promise<Changed> {
  const found = await readObject(api, COREDNS, deploymentSchema)
  if (found === null) return []
  const { annotations } = found.metadata
  const replicas = replicasAmong(nodes.length, nodes)
  const isOfK3s = annotations['objectset.rio.cattle.io/owner-name'] === 'coredns'
  const isUntouched = found.spec.replicas === Number(annotations[WRITTEN] ?? 1)
  if (!isOfK3s || !isUntouched || replicas === found.spec.replicas || replicas === 0) return []
  const containers = found.spec.template.spec.containers.map((container) => ({
    ...container,
    env: [
      ...container.env,
      ...SHORT_PING.filter(({ name }) => container.env.every((own) => own.name !== name)),
    ],
  }))
  await patchObject(api, COREDNS, found, {
    metadata: { annotations: { [WRITTEN]: String(replicas) } },
    spec: { replicas, template: { spec: { containers } } },
  })
  return [{ name: 'coredns', replicas }]
}
