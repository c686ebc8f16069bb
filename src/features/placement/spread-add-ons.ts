/**
 * k3s runs one Traefik and one CoreDNS, so one machine can take all apps away. In a cluster with `failover_after`
 * the leader runs them on several, by the means that k3s has for that: a HelmChartConfig for Traefik, and for
 * CoreDNS the fields that k3s' manifest leaves open.
 *
 * An annotation says what muster wrote last. Where anything else is found, a person has been there, and it stays.
 */
import { createHash } from 'node:crypto'
import { parse, stringify } from 'yaml'
import * as z from 'zod'
import { errorText } from '../../core/base/error-text.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { acceptsPod, type Toleration, tolerationsSchema } from '../../core/kubernetes/tolerations.ts'
import { majorityOf } from '../../core/plan/quorum.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import type { WriteLog } from '../../host/base/log/log.ts'
import {
  type LocalControlPlane,
  leadsControlPlane,
  withOwnApi,
} from '../../host/distribution/control-plane.ts'
import type { KubernetesNode } from '../../host/distribution/kubernetes/api.ts'
import { patchObject, type Requests, readObject } from '../../host/distribution/kubernetes/objects.ts'
import { API_PORT } from '../../host/distribution/kubernetes/paths.ts'
import { type Metadata, metadataSchema } from '../../host/distribution/kubernetes/schemas.ts'
import { letBalancersTolerate, repellingKeys } from './tolerant-balancers.ts'

const WRITTEN = 'muster.dev/written'

export interface SpreadOptions extends LocalControlPlane {
  settings(): ClusterSettings
  readonly log: WriteLog
}

const LOOK_MS = 10_000
/** Once all is as it should be, and the plan stays the same. */
const AGAIN_MS = 5 * 60_000
/** While servers have taints, a new Service may need its tolerations. */
const TAINTED_MS = 15_000

export function startSpreading(options: SpreadOptions): { stop(): Promise<void> } {
  let done = { index: -1, until: 0 }
  const reconcile = async (): Promise<number> => {
    const { distribution, failoverAfterMs, address } = options.settings()
    const index = options.distribution()?.index ?? -1
    const isDue = (failoverAfterMs || address) && (index !== done.index || performance.now() >= done.until)
    if (distribution !== 'k3s' || !isDue || !leadsControlPlane(options)) return LOOK_MS
    await withOwnApi(options, async (api) => {
      const nodes = await api.nodes()
      for (const spread of failoverAfterMs ? [spreadDns, spreadIngress] : [])
        for (const fields of await spread(api, nodes)) options.log('info', 'add-on.spread', fields)
      const keys = address ? repellingKeys(serversOf(nodes)) : []
      for (const service of await letBalancersTolerate(api, keys))
        options.log('info', 'balancer.tolerates', { service, taints: keys.join() })
      // A Node appears some time after its machine is in the plan.
      if (nodes.length >= options.status().nodes.length)
        done = { index, until: performance.now() + (keys.length > 0 ? TAINTED_MS : AGAIN_MS) }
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
type Nodes = readonly Pick<KubernetesNode, 'isServer' | 'taints'>[]

const serversOf = (nodes: Nodes): Nodes => nodes.filter(({ isServer }) => isServer)

/**
 * Returns as many as it takes for one to outlive the servers that the cluster can lose, and at least two. But each
 * needs a machine of its own that accepts it, or it would stay Pending.
 */
function replicasAmong(nodes: Nodes, tolerations: readonly Toleration[]): number {
  const places = nodes.filter((node) => acceptsPod(node, tolerations)).length
  return Math.min(places, Math.max(2, majorityOf(serversOf(nodes).length)))
}

/** k3s notes which manifest an object came from. Those of its add-ons are named like the object. */
const isOfK3s = ({ metadata }: { readonly metadata: Metadata }): boolean =>
  metadata.annotations['objectset.rio.cattle.io/owner-name'] === metadata.name

// --- Traefik ---------------------------------------------------------------------------------------------

const HELM = '/apis/helm.cattle.io/v1/namespaces/kube-system'

/** Only pods with these values avoid each other. Else the last of them would keep k3s' own pod from the only machine. */
const SPREAD = { 'muster.dev/spread': 'traefik' }

/** For the chart of any k3s since 1.21. */
const traefikValues = (replicas: number): string =>
  stringify({
    deployment: { replicas, podLabels: { ...SPREAD } },
    nodeSelector: { 'node-role.kubernetes.io/control-plane': 'true' },
    affinity: {
      podAntiAffinity: {
        requiredDuringSchedulingIgnoredDuringExecution: [
          {
            labelSelector: { matchLabels: SPREAD },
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

/** A HelmChart and its HelmChartConfig have these fields in common. */
const helmSchema = z.object({
  metadata: metadataSchema,
  spec: z
    .object({ valuesContent: z.string().default(''), failurePolicy: z.string().optional() })
    .prefault({}),
})
const valuesSchema = z.object({ tolerations: tolerationsSchema })

const digestOf = (text: string): string => createHash('sha256').update(text).digest('hex').slice(0, 16)

export async function spreadIngress(api: Requests, nodes: Nodes): Promise<Changed> {
  const chart = await readObject(api, `${HELM}/helmcharts/traefik`, helmSchema)
  const path = `${HELM}/helmchartconfigs/traefik`
  const found = await readObject(api, path, helmSchema)
  if (found !== null && found.metadata.annotations[WRITTEN] !== digestOf(found.spec.valuesContent)) return []
  if (chart === null || !isOfK3s(chart)) {
    // Our values would replace those of a person's own chart of that name.
    if (found !== null) await api.request('DELETE', path)
    return []
  }
  const { tolerations } = valuesSchema.parse(parse(chart.spec.valuesContent) ?? {})
  const replicas = Math.max(1, replicasAmong(serversOf(nodes), tolerations))
  // Beside one server, k3s' own pod is better: it may run anywhere.
  const valuesContent = replicas < 2 ? '' : traefikValues(replicas)
  // Left out, it becomes `reinstall` and overrides the chart's: a failed upgrade would then uninstall Traefik.
  // Only a person sets `abort`.
  const { failurePolicy } = found?.spec.failurePolicy === 'abort' ? found.spec : chart.spec
  if (found === null && valuesContent === '') return []
  if (found?.spec.valuesContent === valuesContent && found.spec.failurePolicy === failurePolicy) return []
  const metadata = { name: 'traefik', annotations: { [WRITTEN]: digestOf(valuesContent) } }
  const config = { metadata, spec: { valuesContent, failurePolicy } }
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
        tolerations: tolerationsSchema,
        topologySpreadConstraints: z.array(z.looseObject({})).default([]),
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
  if (found === null || !isOfK3s(found)) return []
  if (found.spec.replicas !== Number(found.metadata.annotations[WRITTEN] ?? 1)) return []
  const pod = found.spec.template.spec
  const replicas = Math.max(1, replicasAmong(nodes, pod.tolerations))
  const isKeptApart =
    replicas === 1 || pod.topologySpreadConstraints.every((rule) => 'matchLabelKeys' in rule)
  if (replicas === found.spec.replicas && isKeptApart) return []
  // k3s' rule also counts the pods that an update is about to end: with the old one on a, both new ones may go to b.
  const topologySpreadConstraints = pod.topologySpreadConstraints.map((rule) => ({
    matchLabelKeys: ['pod-template-hash'],
    ...rule,
  }))
  const containers = pod.containers.map((container) => ({
    ...container,
    env: [
      ...container.env,
      ...SHORT_PING.filter(({ name }) => container.env.every((own) => own.name !== name)),
    ],
  }))
  await patchObject(api, COREDNS, found, {
    metadata: { annotations: { [WRITTEN]: String(replicas) } },
    spec: { replicas, template: { spec: { containers, topologySpreadConstraints } } },
  })
  return replicas === found.spec.replicas ? [] : [{ name: 'coredns', replicas }]
}
