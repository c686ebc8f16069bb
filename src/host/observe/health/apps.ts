import * as z from 'zod'
import type { AppHealth } from '../../../core/status/health.ts'
import type { KubernetesApi } from '../../distribution/kubernetes/api.ts'

const KINDS: Readonly<Record<AppHealth['kind'], string>> = {
  Deployment: 'deployments',
  StatefulSet: 'statefulsets',
  DaemonSet: 'daemonsets',
}
export const APPS_MAX = 1_000
/** Their pods are asked why they are down. */
const EXPLAINED_MAX = 20
const PODS_MAX = 10
const WHY_MAX = 300

const conditions = z
  .array(z.object({ type: z.string(), status: z.string(), message: z.string().nullish() }))
  .nullish()
const count = z.number().int().min(0).nullish()

const workloadSchema = z.object({
  metadata: z.object({ name: z.string().max(253), namespace: z.string().max(253) }),
  spec: z.object({
    replicas: count,
    selector: z.object({ matchLabels: z.record(z.string(), z.string()).nullish() }).nullish(),
  }),
  status: z
    .object({ readyReplicas: count, numberReady: count, desiredNumberScheduled: count, conditions })
    .nullish(),
})
type Workload = z.infer<typeof workloadSchema>

const containerSchema = z.object({
  image: z.string().nullish(),
  ready: z.boolean().nullish(),
  state: z
    .object({ waiting: z.object({ reason: z.string().nullish(), message: z.string().nullish() }).nullish() })
    .nullish(),
  lastState: z
    .object({ terminated: z.object({ exitCode: z.number(), reason: z.string().nullish() }).nullish() })
    .nullish(),
})
type Container = z.infer<typeof containerSchema>

const podsSchema = z.object({
  items: z.array(
    z.object({
      status: z
        .object({
          reason: z.string().nullish(),
          message: z.string().nullish(),
          conditions,
          initContainerStatuses: z.array(containerSchema).nullish(),
          containerStatuses: z.array(containerSchema).nullish(),
        })
        .nullish(),
    }),
  ),
})
type PodStatus = z.infer<typeof podsSchema>['items'][number]['status']

export async function appsOf(api: Pick<KubernetesApi, 'request'>): Promise<AppHealth[]> {
  const lists = await Promise.all(
    Object.entries(KINDS).map(async ([kind, plural]) => {
      // resourceVersion=0 reads the API server's cache, which spares the datastore.
      const text = await api.request('GET', `/apis/apps/v1/${plural}?resourceVersion=0`)
      const { items } = z.object({ items: z.array(workloadSchema) }).parse(JSON.parse(text))
      return items.map((workload) => ({ workload, app: appOf(kind as AppHealth['kind'], workload) }))
    }),
  )
  const isDown = ({ app }: { readonly app: AppHealth }): boolean => app.ready < app.wanted
  const all = lists.flat().sort((a, b) => Number(isDown(b)) - Number(isDown(a)))
  return await Promise.all(
    all.slice(0, APPS_MAX).map(async ({ workload, app }, at) => {
      if (at >= EXPLAINED_MAX || !isDown({ app })) return app
      // The others are still worth showing.
      const why = await whyOf(api, workload).catch(() => null)
      return { ...app, why: why?.slice(0, WHY_MAX) ?? null }
    }),
  )
}

const appOf = (kind: AppHealth['kind'], { metadata, spec, status }: Workload): AppHealth => ({
  kind,
  namespace: metadata.namespace,
  name: metadata.name,
  ready: (kind === 'DaemonSet' ? status?.numberReady : status?.readyReplicas) ?? 0,
  wanted: (kind === 'DaemonSet' ? status?.desiredNumberScheduled : (spec.replicas ?? 1)) ?? 0,
  why: null,
})

async function whyOf(
  api: Pick<KubernetesApi, 'request'>,
  { metadata, spec, status }: Workload,
): Promise<string> {
  const labels = Object.entries(spec.selector?.matchLabels ?? {}).map(([key, value]) => `${key}=${value}`)
  const query = new URLSearchParams({ labelSelector: labels.join(','), limit: String(PODS_MAX) })
  const path = `/api/v1/namespaces/${encodeURIComponent(metadata.namespace)}/pods?${query}`
  const pods = labels.length === 0 ? [] : podsSchema.parse(JSON.parse(await api.request('GET', path))).items
  const reasons = pods.flatMap((pod) => podReason(pod.status) ?? [])
  // A pod that cannot start says more than one that is starting.
  const [reason] = reasons.toSorted((a, b) => Number(a === STARTS) - Number(b === STARTS))
  const failed = status?.conditions?.find((one) => one.type === 'ReplicaFailure' && one.status === 'True')
  return (
    reason ?? failed?.message ?? (pods.length === 0 ? 'it has no pods yet' : 'not all of its pods exist yet')
  )
}

const STARTS = 'it is starting'

function podReason(status: PodStatus): string | null {
  const unplaced = status?.conditions?.find((one) => one.type === 'PodScheduled' && one.status === 'False')
  if (unplaced !== undefined) return `no machine can run it: ${unplaced.message ?? 'no reason given'}`
  const containers = [...(status?.initContainerStatuses ?? []), ...(status?.containerStatuses ?? [])]
  const [stuck] = containers.flatMap((container) => containerReason(container) ?? [])
  if (stuck !== undefined) return stuck
  if (status?.reason != null) return [status.reason, status.message ?? []].flat().join(': ')
  const isReady = status?.conditions?.some((one) => one.type === 'Ready' && one.status === 'True') ?? false
  if (isReady) return null
  const isRunning = (status?.containerStatuses ?? []).some(({ state }) => state?.waiting == null)
  return isRunning ? 'it is running, but not ready' : STARTS
}

const STARTING = ['ContainerCreating', 'PodInitializing']

function containerReason({ image, state, lastState }: Container): string | null {
  const waiting = state?.waiting
  const reason = waiting?.reason
  if (reason == null || STARTING.includes(reason)) return null
  if (/Image/.test(reason)) return `cannot get its image ${image ?? ''} (${reason})`
  const last = lastState?.terminated
  if (reason !== 'CrashLoopBackOff' || last == null) return [reason, waiting?.message ?? []].flat().join(': ')
  return last.reason === 'OOMKilled'
    ? 'it keeps getting killed: it needs more memory than it may use'
    : `it keeps exiting with code ${last.exitCode}: see \`kubectl logs --previous\``
}
