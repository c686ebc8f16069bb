/**
 * Checks this machine's pods while its kubelet is down, so that substitute heartbeats keep no broken pod in a Service.
 * A pod leaves its Services if a container has exited, or if a readiness probe fails for as long as the kubelet would
 * tolerate. Probes that run a command are skipped, and gRPC probes only connect.
 */
import { once } from 'node:events'
import http from 'node:http'
import https from 'node:https'
import { connect } from 'node:net'
import * as z from 'zod'
import { runningContainers } from '../../base/processes.ts'
import { type ApiRequester, listObjects } from '../kubernetes/objects.ts'
import { listSchema, type Pod, podSchema, section, text } from '../kubernetes/schemas.ts'
import { isMarkedNotReady, markNotReady, markReady } from './pod-readiness.ts'

const FAILED_MESSAGE = 'muster: the kubelet is down, and this pod has exited or fails its readiness probe.'
/** The longest wait for a probe, so that a pod cannot delay the Node's next heartbeat. */
const PROBE_TIMEOUT_MAX_MS = 10_000
/** The kubelet's headers, by which some apps exempt probes from their access checks. */
const PROBE_HEADERS = { 'User-Agent': 'kube-probe/1.0', Accept: '*/*' }

const targetSchema = z.object({
  host: text,
  port: z.union([z.number(), z.string()]),
  path: text,
  scheme: text,
  httpHeaders: listSchema(z.object({ name: text, value: text })),
})
const probeSchema = z.object({
  httpGet: targetSchema.optional(),
  tcpSocket: targetSchema.optional(),
  grpc: targetSchema.optional(),
  timeoutSeconds: z.number().default(1),
  periodSeconds: z.number().default(10),
  failureThreshold: z.number().default(3),
})
type Probe = z.infer<typeof probeSchema>

const probeFieldsSchema = z.object({
  spec: section({
    runtimeClassName: text,
    containers: listSchema(z.object({ readinessProbe: probeSchema.optional() })),
  }),
})
const probedPodSchema = z
  .unknown()
  .transform((object) => ({ pod: podSchema.parse(object), ...probeFieldsSchema.parse(object).spec }))
type ProbedPod = z.infer<typeof probedPodSchema>

export class SubstituteProbes {
  readonly #node: string
  /** When each probe began to fail, by the pod's UID and the container's index. */
  readonly #failingSince = new Map<string, number>()

  constructor(node: string) {
    this.#node = node
  }

  /** Checks each pod once, and updates its readiness. Returns the names of the pods that it has marked as not ready. */
  async run(api: ApiRequester): Promise<string[]> {
    const fieldSelector = `spec.nodeName=${this.#node}`
    const pods = (await listObjects(api, '/api/v1/pods', probedPodSchema, { fieldSelector })).filter(
      ({ pod }) => pod.isReady || isMarkedNotReady(pod, FAILED_MESSAGE),
    )
    if (pods.length === 0) return []

    const containers = await runningContainers()
    const failedPods = await Promise.all(
      pods.map(async (probedPod) => {
        const { pod } = probedPod
        const isWorking = !hasExitedContainer(probedPod, containers) && (await this.#passesProbes(probedPod))
        if (isWorking === pod.isReady) return []

        await (isWorking ? markReady(api, pod) : markNotReady(api, pod, FAILED_MESSAGE))
        return isWorking ? [] : [`${pod.metadata.namespace}/${pod.metadata.name}`]
      }),
    )
    return failedPods.flat()
  }

  async #passesProbes({ pod, containers }: ProbedPod): Promise<boolean> {
    const results = containers.map(async ({ readinessProbe: probe }, index) => {
      const key = `${pod.metadata.uid}/${index}`
      const startedAt = performance.now()
      if (probe === undefined || (await passesProbe(pod, index, probe))) {
        this.#failingSince.delete(key)
        return true
      }

      const since = this.#failingSince.get(key) ?? startedAt
      this.#failingSince.set(key, since)
      return pod.isReady && startedAt - since < (probe.failureThreshold - 1) * probe.periodSeconds * 1_000
    })
    return (await Promise.all(results)).every(Boolean)
  }
}

function hasExitedContainer(
  { pod, runtimeClassName }: ProbedPod,
  running: ReadonlyMap<string, string>,
): boolean {
  // A sandboxed runtime, such as gVisor, hides its containers from this machine's process list.
  if (runtimeClassName !== '') return false

  return pod.status.containerStatuses.some(({ containerID }) => {
    const id = /[0-9a-f]{64}$/.exec(containerID)?.[0]
    return id !== undefined && !running.has(id)
  })
}

/** Runs a readiness probe. A probe that muster cannot run, or that names another host than the pod, passes. */
async function passesProbe(pod: Pod, containerIndex: number, probe: Probe): Promise<boolean> {
  const target = probe.httpGet ?? probe.tcpSocket ?? probe.grpc
  const host = pod.status.podIP
  const ports = pod.spec.containers[containerIndex]?.ports ?? []
  const port =
    typeof target?.port === 'string'
      ? ports.find(({ name }) => name === target.port)?.containerPort
      : target?.port
  if (target?.host !== '' || host === '' || port === undefined) return true

  const timeoutMs = probe.timeoutSeconds * 1_000
  const signal = AbortSignal.timeout(Math.min(timeoutMs, PROBE_TIMEOUT_MAX_MS))
  try {
    if (probe.httpGet === undefined) {
      const socket = connect({ host, port })
      await once(socket, 'connect', { signal }).finally(() => socket.destroy())
      return true
    }

    const request = (target.scheme === 'HTTPS' ? https : http).get({
      host,
      port,
      path: target.path.replace(/^\/?/, '/').replace(/[^!-~]/gu, encodeURIComponent),
      headers: {
        ...PROBE_HEADERS,
        ...Object.fromEntries(target.httpHeaders.map(({ name, value }) => [name, value])),
      },
      agent: false,
      // Like the kubelet, do not verify the pod's certificate, and tolerate a sloppy response.
      rejectUnauthorized: false,
      insecureHTTPParser: true,
      signal,
    })
    const [response] = (await once(request, 'response')) as [http.IncomingMessage]
    response.destroy()
    return (response.statusCode ?? 500) < 400
  } catch {
    // The result is unknown if the kubelet would have waited longer.
    return signal.aborted && timeoutMs > PROBE_TIMEOUT_MAX_MS && pod.isReady
  }
}
