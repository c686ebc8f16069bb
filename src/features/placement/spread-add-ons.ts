/**
 * Scales Traefik and CoreDNS across machines in clusters with `failover_after`. k3s runs one replica of each, so a
 * single failure would take down all apps. The leader writes a HelmChartConfig for Traefik, and sets those fields of
 * CoreDNS that k3s' manifest leaves unset.
 *
 * If the cluster has a shared address, the leader also lets k3s' load balancer tolerate the servers' taints.
 *
 * An annotation records what muster last wrote. A value that differs was set by an operator, and is left alone.
 */

import { parse, stringify } from 'yaml'
import * as z from 'zod'
import { errorText } from '../../core/base/error-text.ts'
import { acceptsPod, type Toleration, tolerationsSchema } from '../../core/kubernetes/tolerations.ts'
import { majorityOf } from '../../core/plan/quorum.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import { sha256Hex } from '../../host/base/files/checksum.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { leadsControlPlane, withLocalApi } from '../../host/distribution/control-plane.ts'
import type { KubernetesNode } from '../../host/distribution/kubernetes/api.ts'
import { type ApiRequester, patchObject, readObject } from '../../host/distribution/kubernetes/objects.ts'
import { API_PORT } from '../../host/distribution/kubernetes/paths.ts'
import { type Metadata, metadataSchema } from '../../host/distribution/kubernetes/schemas.ts'
import { addBalancerTolerations, untoleratedTaintKeys } from './tolerant-balancers.ts'

const WRITTEN_ANNOTATION = 'muster.dev/written'

const POLL_INTERVAL_MS = 10_000
/** The longest time between two checks of Traefik and CoreDNS. */
const RECHECK_INTERVAL_MS = 5 * 60_000
/** How often to look for new LoadBalancer Services while servers are tainted. Each Service then needs tolerations. */
const TAINTED_RECHECK_INTERVAL_MS = 15_000

export function startSpreadingAddOns(context: FeatureContext): ControllerLoop {
  const { clock } = context
  let lastPass = { index: -1, since: 0, until: 0 }

  const reconcile = async (): Promise<number> => {
    const { distribution, failoverAfterMs, address } = context.settings()
    const index = context.distribution()?.index ?? -1
    const isDue =
      (failoverAfterMs || address) && (index !== lastPass.index || clock.monotonic() >= lastPass.until)
    if (distribution !== 'k3s' || !isDue || !leadsControlPlane(context)) return POLL_INTERVAL_MS
    // Do not scale CoreDNS and Traefik during a datastore restore. Their replica counts depend on the Node list, which
    // at first still describes the machines from the time of the backup.
    if (context.status().restore !== undefined) return POLL_INTERVAL_MS

    await withLocalApi(context, async (api) => {
      const memberNames = new Set(context.members().map(({ name }) => name))
      const nodes = (await api.nodes()).filter(({ name }) => memberNames.has(name))
      for (const spread of failoverAfterMs ? [spreadDns, spreadIngress] : []) {
        for (const fields of await spread(api, nodes)) context.log('info', 'add-on.spread', fields)
      }

      const taintKeys = address ? untoleratedTaintKeys(serversOf(nodes)) : []
      for (const service of await addBalancerTolerations(api, taintKeys)) {
        context.log('info', 'balancer.tolerates', { service, taints: taintKeys.join() })
      }

      // Consider the add-ons up to date only once every member has a Kubernetes Node. A new member's Node appears with
      // a delay, and can change the number of replicas that the add-ons need.
      if (nodes.length >= context.members().length) {
        const now = clock.monotonic()
        const since = index === lastPass.index ? lastPass.since : now
        const longestMs = taintKeys.length > 0 ? TAINTED_RECHECK_INTERVAL_MS : RECHECK_INTERVAL_MS
        // The interval starts short and doubles, because k3s creates its add-ons some time after it has started.
        lastPass = { index, since, until: now + Math.min(now - since, longestMs) }
      }
    })
    return POLL_INTERVAL_MS
  }

  return new ControllerLoop({
    reconcile,
    onError: (error, failures) => {
      if (failures === 3) context.log('warn', 'add-on.not-spread', { message: errorText(error) })
      return POLL_INTERVAL_MS
    },
    isCoalesced: true,
  })
}

type ScaledAddOns = { readonly name: string; readonly replicas: number }[]
type Nodes = readonly Pick<KubernetesNode, 'isServer' | 'taints'>[]

const serversOf = (nodes: Nodes): Nodes => nodes.filter(({ isServer }) => isServer)

/**
 * Returns enough replicas to survive the loss of a minority of the servers, and at least two. The result is capped at
 * the number of Nodes that accept the pod, because further replicas would stay Pending.
 */
function replicasAmong(nodes: Nodes, tolerations: readonly Toleration[]): number {
  const eligibleCount = nodes.filter((node) => acceptsPod(node, tolerations)).length
  return Math.min(eligibleCount, Math.max(2, majorityOf(serversOf(nodes).length)))
}

/** Whether k3s installed the object as a built-in add-on, in which case its owning Addon has the object's own name. */
const isK3sAddOn = ({ metadata }: { readonly metadata: Metadata }): boolean =>
  metadata.annotations['objectset.rio.cattle.io/owner-name'] === metadata.name

// --- Traefik ---------------------------------------------------------------------------------------------

const HELM_API_PATH = '/apis/helm.cattle.io/v1/namespaces/kube-system'

/**
 * The pod label that Traefik's anti-affinity rule selects. The original Traefik pod from k3s lacks the label, so it
 * does not keep the new replicas off its Node.
 */
const SPREAD_LABEL = { 'muster.dev/spread': 'traefik' }

/** Returns the Helm values that spread Traefik's replicas across servers. They work with k3s 1.21 and later. */
const traefikValues = (replicas: number): string =>
  stringify({
    deployment: { replicas, podLabels: { ...SPREAD_LABEL } },
    nodeSelector: { 'node-role.kubernetes.io/control-plane': 'true' },
    affinity: {
      podAntiAffinity: {
        requiredDuringSchedulingIgnoredDuringExecution: [
          {
            labelSelector: { matchLabels: SPREAD_LABEL },
            topologyKey: 'kubernetes.io/hostname',
          },
        ],
      },
    },
    // Let a rolling update stop an old Traefik pod first. Anti-affinity allows only one pod per server, so an
    // additional pod might have no Node to run on.
    updateStrategy: { rollingUpdate: { maxUnavailable: 1 } },
    // Point Traefik at its own Node's API server. Through the `kubernetes` Service, Traefik could stay connected to a
    // dead server, miss endpoint updates, and route to dead pods for 40 s.
    env: [
      { name: 'KUBERNETES_SERVICE_HOST', valueFrom: { fieldRef: { fieldPath: 'status.hostIP' } } },
      { name: 'KUBERNETES_SERVICE_PORT', value: String(API_PORT) },
    ],
    additionalArguments: [
      '--providers.providersThrottleDuration=500ms',
      // Keep accepting requests for 5 s after eviction, because machines route to the pod until their
      // endpoints are updated.
      ...['web', 'websecure'].map(
        (port) => `--entryPoints.${port}.transport.lifeCycle.requestAcceptGraceTimeout=5s`,
      ),
    ],
  })

/**
 * Helm values that delay a new Traefik pod's readiness. Its /ping succeeds before it has loaded the routes, and until
 * then it answers requests with 404 (https://github.com/traefik/traefik/issues/10458).
 */
const READINESS_DELAY = stringify({
  readinessProbe: { initialDelaySeconds: 8, periodSeconds: 2, failureThreshold: 3 },
})

/** With one replica, k3s' defaults let the pod run on any Node. */
const desiredValues = (replicas: number): string =>
  replicas < 2 ? '' : traefikValues(replicas) + READINESS_DELAY

/** A HelmChart and its HelmChartConfig have these fields in common. */
const helmSchema = z.object({
  metadata: metadataSchema,
  spec: z
    .object({ valuesContent: z.string().default(''), failurePolicy: z.string().optional() })
    .prefault({}),
})
const valuesSchema = z.object({ tolerations: tolerationsSchema })

const computeDigest = (text: string): string => sha256Hex(text).slice(0, 16)

/**
 * Updates Traefik's HelmChartConfig, unless an operator has written it. Returns the add-on if its values were written.
 */
export async function spreadIngress(api: ApiRequester, nodes: Nodes): Promise<ScaledAddOns> {
  const chart = await readObject(api, `${HELM_API_PATH}/helmcharts/traefik`, helmSchema)
  const path = `${HELM_API_PATH}/helmchartconfigs/traefik`
  const storedConfig = await readObject(api, path, helmSchema)
  if (
    storedConfig !== null &&
    storedConfig.metadata.annotations[WRITTEN_ANNOTATION] !== computeDigest(storedConfig.spec.valuesContent)
  ) {
    return []
  }

  if (chart === null || !isK3sAddOn(chart)) {
    // k3s' bundled Traefik chart is disabled, or the user has replaced it. Delete the HelmChartConfig that muster
    // created, because it would override the values of the user's own `traefik` chart.
    if (storedConfig !== null) await api.request('DELETE', path)
    return []
  }

  const { tolerations } = valuesSchema.parse(parse(chart.spec.valuesContent) ?? {})
  const replicas = Math.max(1, replicasAmong(serversOf(nodes), tolerations))
  const valuesContent = desiredValues(replicas)
  // Copy the failurePolicy from Traefik's HelmChart to its HelmChartConfig, unless a user has chosen `abort` there.
  // Left unset, the policy would default to `reinstall`, which uninstalls Traefik after a failed upgrade.
  const { failurePolicy } = storedConfig?.spec.failurePolicy === 'abort' ? storedConfig.spec : chart.spec
  if (storedConfig === null && valuesContent === '') return []
  if (
    storedConfig?.spec.valuesContent === valuesContent &&
    storedConfig.spec.failurePolicy === failurePolicy
  ) {
    return []
  }

  const metadata = { name: 'traefik', annotations: { [WRITTEN_ANNOTATION]: computeDigest(valuesContent) } }
  const config = { metadata, spec: { valuesContent, failurePolicy } }
  if (storedConfig !== null) {
    await patchObject(api, path, storedConfig, config)
  } else {
    await api.request('POST', `${HELM_API_PATH}/helmchartconfigs`, {
      apiVersion: 'helm.cattle.io/v1',
      kind: 'HelmChartConfig',
      ...config,
    })
  }
  return [{ name: 'traefik', replicas }]
}

// --- CoreDNS ---------------------------------------------------------------------------------------------

const COREDNS_PATH = '/apis/apps/v1/namespaces/kube-system/deployments/coredns'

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

/**
 * Environment variables that make CoreDNS detect a dead API server within seconds, instead of after the default 45 s.
 */
const SHORT_PING_ENV = ['HTTP2_READ_IDLE_TIMEOUT_SECONDS', 'HTTP2_PING_TIMEOUT_SECONDS'].map((name) => ({
  name,
  value: '3',
}))

export async function spreadDns(api: ApiRequester, nodes: Nodes): Promise<ScaledAddOns> {
  const deployment = await readObject(api, COREDNS_PATH, deploymentSchema)
  if (deployment === null || !isK3sAddOn(deployment)) return []
  if (deployment.spec.replicas !== Number(deployment.metadata.annotations[WRITTEN_ANNOTATION] ?? 1)) return []

  const podSpec = deployment.spec.template.spec
  const replicas = Math.max(1, replicasAmong(nodes, podSpec.tolerations))
  const isKeptApart =
    replicas === 1 || podSpec.topologySpreadConstraints.every((rule) => 'matchLabelKeys' in rule)
  if (replicas === deployment.spec.replicas && isKeptApart) return []

  // Apply CoreDNS' topology spread constraints to each Deployment revision separately. Otherwise the scheduler also
  // counts the old pods during a rolling update, and could put all new pods on one Node.
  const topologySpreadConstraints = podSpec.topologySpreadConstraints.map((rule) => ({
    matchLabelKeys: ['pod-template-hash'],
    ...rule,
  }))
  const containers = podSpec.containers.map((container) => ({
    ...container,
    env: [
      ...container.env,
      ...SHORT_PING_ENV.filter(({ name }) => container.env.every((existing) => existing.name !== name)),
    ],
  }))

  await patchObject(api, COREDNS_PATH, deployment, {
    metadata: { annotations: { [WRITTEN_ANNOTATION]: String(replicas) } },
    spec: { replicas, template: { spec: { containers, topologySpreadConstraints } } },
  })
  return replicas === deployment.spec.replicas ? [] : [{ name: 'coredns', replicas }]
}
