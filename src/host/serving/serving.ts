/** Sets up the serving checks (core/serving), which verify that this machine can run pods and serve traffic. */

import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import * as z from 'zod'
import { backOffMs } from '../../core/base/back-off.ts'
import type { NodeId } from '../../core/base/ids.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { clusterK3sSettings } from '../../core/kubernetes/k3s-settings.ts'
import type { ServingSpec } from '../../core/serving/types.ts'
import {
  baselineSchema,
  type CheckOutcome,
  failedOutcome,
  isWaived,
  PASSED,
  SKIP_ANNOTATION,
  skippedOutcome,
  unknownOutcome,
  workloadPodSchema,
} from '../../core/serving/verdict.ts'
import type { StatusNode } from '../../core/status/status.ts'
import { ControllerLoop } from '../base/controller-loop.ts'
import { writeDurably } from '../base/files/durable-file.ts'
import { readJsonFile } from '../base/files/json.ts'
import { readTextOrNull } from '../base/files/read.ts'
import { runningContainers } from '../base/processes.ts'
import { type LocalControlPlane, withLocalApi } from '../distribution/control-plane.ts'
import { DEFAULT_DATA_DIRECTORY } from '../distribution/kubernetes/paths.ts'
import { handleCall, type PeerCallHandler, peerCall } from '../net/rpc/call.ts'
import { type ClusterCaller, itemsFrom, itemsFromAnyServer } from '../net/rpc/collect.ts'
import { drainHoldsHandler } from './drain-holds.ts'
import { watchEntryPoint } from './entry-point-watch.ts'
import { type EntryPoint, findEntryPoint, type NodeScan, nodeScanSchema, scanNode } from './node-scan.ts'
import { probeFromPod } from './pod-probes.ts'
import { readPrerequisites } from './prerequisites.ts'
import {
  connectionError,
  findLocalAddressInSubnet,
  probeEntryPoint,
  probeTcp,
  probeVolumes,
  sendFullSize,
} from './probes.ts'
import { type CheckedMachine, RolloutChecks } from './rollout-checks.ts'
import { type TestPodRequest, testPodAddress, testPodRequestSchema } from './test-pod.ts'

export interface ServingOptions
  extends LocalControlPlane,
    ClusterCaller,
    Pick<CheckedMachine, 'uncordon' | 'withoutSecrets' | 'report' | 'log'> {
  readonly stateDirectory: string
  readonly dataDirectory: string | null
  settings(): ClusterSettings
}

export interface Serving {
  apply(spec: ServingSpec | null): void
  /** Waits until the node's ready pods have been recorded. Call this before a drain evicts those pods. */
  waitForBaseline(signal: AbortSignal): Promise<void>
  wasBroken(): boolean
  readonly peerCalls: readonly PeerCallHandler[]
  stop(): void
}

const PROBE_CALL = peerCall({
  about: 'serving-probe',
  request: z.object({ host: z.ipv4(), port: z.number().int().min(1).max(65_535) }),
  item: z.boolean(),
  timeoutMs: 10_000,
  isRoutine: true,
})
/** The RPC by which a machine asks a server to connect to the machine's pods. */
const INBOUND_CALL = peerCall({
  about: 'serving-inbound',
  request: z.object({}),
  item: z.boolean(),
  timeoutMs: 5_000,
  isRoutine: true,
})
/** The RPC by which an agent gets its probe targets and pods. Each pod is sent separately, to limit message size. */
const NODE_SCAN_CALL = peerCall({
  about: 'serving-survey',
  request: z.object({ pod: testPodRequestSchema }),
  item: z.unknown(),
  itemsMax: 2_000,
  timeoutMs: 10_000,
  isRoutine: true,
})
export const CHECK_NOW_CALL = peerCall({
  about: 'serving-check',
  request: z.object({ run: z.string().max(64) }),
  item: z.object({ failure: z.string().max(4_096).nullable() }),
  timeoutMs: 60_000,
  isRoutine: true,
  isForServers: true,
})
/**
 * Health checks that a server requests outside a rollout create a test pod. The pod is deleted this long after the last
 * request.
 */
const TEST_POD_CLEANUP_DELAY_MS = 60_000
const WRONG_IMAGE_REFUSAL = {
  state: 'refused',
  reason: 'the server does not allow this sandbox image for the test pod',
} as const

export function startServing(options: ServingOptions): Serving {
  const baselinePath = join(options.stateDirectory, 'serving-baseline.json')

  const probe = (entryPoint: EntryPoint): Promise<CheckOutcome> =>
    probeEntryPoint(entryPoint, findLocalAddressInSubnet(options.settings().address))

  const hasKubernetes = (): boolean => options.settings().k3s != null
  const checks = new RolloutChecks(
    {
      ...options,
      hasKubernetes,
      sandboxImage: () => (hasKubernetes() ? readSandboxImage(options) : null),
      isReady: () => options.status().self.stage === 'ready',
      scanNode: (pod) => scanLocalNode(options, pod),
      runningContainers,
      probeFromPod,
      probeVolumes,
      probeEntryPoint: probe,
      probeFromLan: (port) => probeFromLan(options, port),
      probeInbound: () => probeInbound(options),
      prerequisites: () =>
        readPrerequisites(options.dataDirectory ?? DEFAULT_DATA_DIRECTORY.k3s, hasKubernetes()),
      saveBaseline: (baseline) => writeDurably(baselinePath, JSON.stringify(baseline)),
    },
    readJsonFile(baselinePath, baselineSchema),
  )

  const onError = (_: unknown, failures: number): number => backOffMs(failures, 2_000, 15_000)
  const checkLoop = new ControllerLoop({ reconcile: () => checks.reconcile(), onError })
  const ingressLoop = new ControllerLoop({
    isCoalesced: true,
    onError,
    reconcile: watchEntryPoint({
      // Pause Ingress monitoring while a rollout checks this machine. The Ingress controller may still be starting
      // then, and the failed probes would later be reported as an outage.
      find: async () => (checks.isVerifying ? null : await watchedEntryPoint(options)),
      probe,
      onChange: (failure) => options.report({ kind: 'serving.entry-point', failure }),
    }),
  })

  let cleanupTimer: NodeJS.Timeout | undefined
  const checkNowHandler = handleCall(CHECK_NOW_CALL, async ({ run }) => {
    clearTimeout(cleanupTimer)
    cleanupTimer = setTimeout(() => checkLoop.wake(), TEST_POD_CLEANUP_DELAY_MS).unref()
    return [{ failure: await checks.checkNow(run) }]
  })

  return {
    apply(spec) {
      checks.apply(spec)
      checkLoop.wake()
    },
    async waitForBaseline(signal) {
      while (checks.awaitsBaseline) await sleep(100, null, { signal })
    },
    wasBroken: () => checks.wasBroken,
    peerCalls: [...createProbeHandlers(options), checkNowHandler, drainHoldsHandler(options)],
    // Do not wait for the health check loops to stop, because a slow Kubernetes request would delay the daemon's exit.
    stop: () => void Promise.all([checkLoop.stop(), ingressLoop.stop()]),
  }
}

/** Reads the name of the pause image from the containerd configuration that k3s or k0s generates. */
function readSandboxImage({ settings, dataDirectory }: ServingOptions): string | null {
  const paths =
    settings().distribution === 'k0s'
      ? ['/run/k0s/containerd-cri.toml', '/etc/k0s/containerd.toml']
      : [join(dataDirectory ?? DEFAULT_DATA_DIRECTORY.k3s, 'agent/etc/containerd/config.toml')]
  const text = paths.map((path) => readTextOrNull(path) ?? '').join('\n')
  return /^\s*sandbox(?:_image)?\s*=\s*["']([^"']+)/m.exec(text)?.[1] ?? null
}

/**
 * Returns this server's Ingress address on the k3s load balancer (ServiceLB), or null if there is none to monitor.
 * NodePorts are not monitored, because users may block them deliberately.
 */
async function watchedEntryPoint(options: ServingOptions): Promise<EntryPoint | null> {
  if (options.distribution()?.kind !== 'k3s' || readSandboxImage(options) === null) return null
  const { role, name } = options.status().self
  if (role !== 'server') return null

  return await withLocalApi(options, async (api) => {
    const node = await api.node(name)
    if (node === null || isWaived(node.annotations[SKIP_ANNOTATION] ?? '', 'ingress')) return null
    const entryPoint = await findEntryPoint(api, node)
    return entryPoint?.balancer ? entryPoint : null
  })
}

/** Lists the other servers that can help check this machine's health. */
function otherServers(options: ServingOptions): StatusNode[] {
  const { nodes, self } = options.status()
  return nodes.filter(({ id, role }) => role === 'server' && id !== self.id)
}

/** Manages this Node's test pod and reads its probe targets. Agents cannot create pods, so they ask a server. */
async function scanLocalNode(options: ServingOptions, pod: TestPodRequest): Promise<NodeScan | null> {
  const { role, name } = options.status().self
  if (role === 'server') return await withLocalApi(options, (api) => scanNode(api, name, pod))

  const items = await itemsFromAnyServer(options, NODE_SCAN_CALL, { pod })
  if (items === null) throw new Error('no server has answered')
  const [summary, ...pods] = items
  return summary === undefined
    ? null
    : { ...nodeScanSchema.parse(summary), pods: z.array(workloadPodSchema).parse(pods) }
}

/** Asks the other servers to connect to this machine's LAN address, which tests the firewall as a client would. */
async function probeFromLan(options: ServingOptions, port: number): Promise<CheckOutcome> {
  const status = options.status()
  const host = findLocalAddressInSubnet(options.settings().address)
  if (host === null || status.self.role !== 'server') return skippedOutcome('cannot hold a shared address')

  const servers = otherServers(options)
  const answers = (
    await Promise.all(servers.map(({ id }) => itemsFrom(options.ask, id, PROBE_CALL, { host, port })))
  ).flat()

  // A server on another LAN sends no item. A null stands for a server that has not answered.
  if (answers.includes(true)) return PASSED
  if (answers.length > 0 && !answers.includes(false)) return failedOutcome('no other server has answered')
  return answers.includes(false)
    ? failedOutcome(`other servers cannot connect to ${host} port ${port}, or lose full-size packets`)
    : skippedOutcome('no other server is on the same LAN')
}

async function probeInbound(options: ServingOptions): Promise<CheckOutcome> {
  const requests = otherServers(options).map(({ id }) => itemsFrom(options.ask, id, INBOUND_CALL, {}))
  const answers = (await Promise.all(requests)).flatMap((items) => items ?? [])
  if (answers.length === 0) return unknownOutcome('no other server can probe pods')
  return answers.includes(true)
    ? PASSED
    : failedOutcome('other servers cannot reach the pods on this machine')
}

function createProbeHandlers(options: ServingOptions): PeerCallHandler[] {
  const memberOf = (from: NodeId): StatusNode | undefined =>
    options.status().nodes.find(({ id }) => id === from)

  return [
    handleCall(PROBE_CALL, async (request, _, from) => {
      const localAddress = findLocalAddressInSubnet(options.settings().address)
      const isNeighbour =
        memberOf(from)?.role === 'server' &&
        localAddress !== null &&
        localAddress === findLocalAddressInSubnet(request.host)
      return isNeighbour ? [(await probeTcp(request, sendFullSize)).state === 'passed'] : []
    }),
    handleCall(INBOUND_CALL, async (_request, _signal, from) => {
      const name = memberOf(from)?.name
      // A server without a kubelet has no route to pods.
      if (name === undefined || readSandboxImage(options) === null) return []

      return await withLocalApi(options, async (api) => {
        const [host, node] = await Promise.all([testPodAddress(api, name), api.node(name)])
        if (host === null || node === null) return []

        // The test pod listens on no port, so its refusal is the answer. A firewall can refuse in the same way, so the
        // load balancer pod is the better target, if the machine has one.
        const entryPoint = await findEntryPoint(api, node)
        if (!entryPoint?.balancer) return [(await connectionError({ host, port: 80 })) === 'ECONNREFUSED']
        const { balancer, port } = entryPoint
        return [balancer.host !== null && (await connectionError({ host: balancer.host, port })) === null]
      })
    }),
    // The Node name comes from the caller's identity, so a member can create a test pod only on its own Node.
    handleCall(NODE_SCAN_CALL, async ({ pod }, _, from) => {
      const name = memberOf(from)?.name
      if (name === undefined) return []

      const isAllowed =
        pod === null || isSandboxImage(pod.image, readSandboxImage(options), options.settings().k3s)
      const scan = await withLocalApi(options, (api) => scanNode(api, name, isAllowed ? pod : null))
      if (scan === null) return []
      return [{ ...scan, testPod: isAllowed ? scan.testPod : WRONG_IMAGE_REFUSAL, pods: [] }, ...scan.pods]
    }),
  ]
}

/**
 * The default pause images of k3s and k0s, which agents may request for a test pod. They are hard-coded, because a
 * server that runs no kubelet has no containerd to ask for its pause image.
 */
const DEFAULT_PAUSE_IMAGES = ['rancher/mirrored-pause', 'quay.io/k0sproject/pause', 'registry.k8s.io/pause']

const repositoryOf = (image: string): string =>
  image.replace(/^docker\.io\//, '').replace(/(:[\w.-]+)?(@sha256:[0-9a-f]{64})?$/, '')

/**
 * Whether the image that an agent requests for its test pod is a known pause image. The tag is ignored, because the
 * agent and this server may run different Kubernetes releases during an upgrade.
 * @param serverImage this server's pause image
 */
export function isSandboxImage(
  image: string,
  serverImage: string | null,
  k3s: ClusterSettings['k3s'],
): boolean {
  const configured = clusterK3sSettings(k3s, 'agent').items('pause-image')
  const allowedImages = [
    ...DEFAULT_PAUSE_IMAGES,
    ...configured,
    ...(serverImage === null ? [] : [serverImage]),
  ]
  return allowedImages.map(repositoryOf).includes(repositoryOf(image))
}
