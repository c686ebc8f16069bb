/** Kubernetes objects as k3s 1.36 returns them, and a fake API that lists them. */
import { evaluateApps } from '../../../../src/core/status/apps/app-health.ts'
import { WorkloadIndex } from '../../../../src/core/status/apps/workloads.ts'
import type { StatusNode } from '../../../../src/core/status/status.ts'
import { readWorkloads } from '../../../../src/host/observe/health/read-workloads.ts'
import { node } from '../../api/fixtures.ts'

export const ago = (seconds: number): string => new Date(Date.now() - 1_000 * seconds).toISOString()
export const named = (name: string, namespace = 'shop', age = 3_600) => ({
  name,
  namespace,
  creationTimestamp: ago(age),
})

export const workload = (
  name: string,
  replicas = 1,
  { namespace = 'shop', image = 'shop:3', age = 3_600 } = {},
) => ({
  metadata: named(name, namespace, age),
  spec: {
    replicas,
    selector: { matchLabels: { app: name } },
    template: { metadata: { labels: { app: name } }, spec: { containers: [{ name, image }] } },
  },
  status: { readyReplicas: replicas },
})

const RUNNING = {
  phase: 'Running',
  conditions: [{ type: 'Ready', status: 'True' }],
  containerStatuses: [{ restartCount: 0, state: { running: {} } }],
}
export const UNREADY = { ...RUNNING, conditions: [{ type: 'Ready', status: 'False' }] }
export const waiting = (reason: string, more = {}) => ({
  ...UNREADY,
  containerStatuses: [{ image: 'shop/till:3', state: { waiting: { reason } }, ...more }],
})
export const UNREACHABLE = { key: 'node.kubernetes.io/unreachable', effect: 'NoExecute' }

export function pod(
  app: string,
  on: string | null,
  {
    namespace = 'shop',
    kind = 'ReplicaSet',
    age = 3_600,
    status = RUNNING as object,
    spec = {},
    metadata = {},
  } = {},
) {
  const owner = { kind, name: kind === 'ReplicaSet' ? `${app}-c84b46f7d` : app, controller: true }
  const name = `${app}-${on}`
  return {
    metadata: { ...named(name, namespace, age), uid: name, ownerReferences: [owner], ...metadata },
    spec: { ...(on && { nodeName: on }), tolerations: [{ ...UNREACHABLE, tolerationSeconds: 300 }], ...spec },
    status,
  }
}

export const specWithClaim = (claimName: string) => ({
  volumes: [{ name: 'data', persistentVolumeClaim: { claimName } }],
})

export const localVolume = (claim: string, on: string, namespace = 'shop') => ({
  metadata: { name: `pvc-${claim}`, creationTimestamp: ago(3_600) },
  spec: {
    accessModes: ['ReadWriteOnce'],
    capacity: { storage: '1Gi' },
    claimRef: { namespace, name: claim },
    local: { path: `/var/lib/rancher/k3s/storage/pvc-1_${namespace}_${claim}` },
    nodeAffinity: {
      required: {
        nodeSelectorTerms: [
          { matchExpressions: [{ key: 'kubernetes.io/hostname', operator: 'In', values: [on] }] },
        ],
      },
    },
  },
  status: { phase: 'Bound' },
})

export const service = (name: string, spec = {}, status = {}) => ({
  metadata: named(name),
  spec: { type: 'ClusterIP', selector: { app: name }, ...spec },
  status,
})

export const ingress = (name: string, ingressClassName?: string) => ({
  metadata: named(name),
  spec: { ingressClassName, rules: [{ http: { paths: [{ backend: { service: { name } } }] } }] },
})

export const kubernetesNode = (name: string, ready = 'True', taints: object[] = []) => ({
  metadata: { name },
  spec: { taints },
  status: { conditions: [{ type: 'Ready', status: ready }] },
})

/** Objects by plural resource name. The default is three ready Nodes. */
export type Lists = Readonly<Record<string, readonly object[]>>

export function apiOf(lists: Lists) {
  const all: Lists = { nodes: ['rack-1', 'rack-2', 'rack-3'].map((name) => kubernetesNode(name)), ...lists }
  const asked: string[] = []
  const request = async (_: string, path: string): Promise<string> => {
    const { pathname, searchParams } = new URL(path, 'http://api')
    const kind = pathname.split('/').at(-1) ?? ''
    asked.push(kind)
    const items = all[kind] ?? []
    const from = Number(searchParams.get('continue'))
    const to = from + Number(searchParams.get('limit'))
    return JSON.stringify({
      metadata: to < items.length ? { continue: `${to}` } : {},
      items: items.slice(from, to),
    })
  }
  return { request, asked }
}

/** Builds three servers. The named servers became unreachable 30 seconds ago. */
export const members = (...unreachable: string[]): StatusNode[] =>
  [0, 1, 2].map((n) =>
    unreachable.includes(node(n).name) ? node(n, { alive: false, lastSeenMs: 30_000 }) : node(n),
  )

export const indexOf = async (lists: Lists, ...unreachable: string[]): Promise<WorkloadIndex> =>
  new WorkloadIndex(await readWorkloads(apiOf(lists), false), members(...unreachable), Date.now())

export const appsOf = async (lists: Lists, ...unreachable: string[]) =>
  evaluateApps(await indexOf(lists, ...unreachable), Date.now())

export const sandboxFailure = (uid: string) => ({
  involvedObject: { uid },
  reason: 'FailedCreatePodSandBox',
  message: `Failed to create pod sandbox: rpc error: code = Unknown desc = ${'failed to pull image "rancher/mirrored-pause:3.6": '.repeat(6)}429 Too Many Requests`,
})
