import { describe, expect, it } from 'vitest'
import { startApps, stopApps } from '../../../src/features/shutdown/apps.ts'
import { APPS_START_TIMEOUT_MS, mayStartApps } from '../../../src/features/shutdown/core/return.ts'
import type { KubernetesApi, KubernetesNode } from '../../../src/host/distribution/kubernetes/api.ts'
import {
  CORDONED_ANNOTATION,
  SHUTDOWN_ANNOTATION,
} from '../../../src/host/distribution/kubernetes/nodes/drain.ts'
import { type Pod, podSchema } from '../../../src/host/distribution/kubernetes/schemas.ts'
import { node, readyStatus } from '../../host/api/fixtures.ts'

const pod = (namespace: string, name: string): Pod =>
  podSchema.parse({
    metadata: { namespace, name, uid: name, ownerReferences: [{ kind: 'ReplicaSet', controller: true }] },
    spec: { nodeName: 'on' },
  })

function kubernetes(nodes: readonly Partial<KubernetesNode>[], pods: Record<string, Pod[]>) {
  const changes: unknown[] = []
  const webhooks = [{ clientConfig: { service: { namespace: 'longhorn-system' } } }, { clientConfig: {} }]
  const api: Partial<KubernetesApi> = {
    nodes: async () => nodes.map((each) => ({ ready: true, ...each }) as KubernetesNode),
    pods: async (name) => pods[name] ?? [],
    request: async (method, path) => {
      if (method === 'DELETE') changes.push(path)
      return JSON.stringify({ items: path.includes('webhook') ? [{ webhooks }, {}] : [] })
    },
    patchNode: async (name, patch) => void changes.push([name, patch]),
  }
  return { api: api as KubernetesApi, changes }
}

describe('stopping and restarting apps for a cluster shutdown', () => {
  it('muster cordons all Nodes and then deletes all pods, except system pods and pods on unreachable machines', async () => {
    const { api, changes } = kubernetes(
      [{ name: 'on' }, { name: 'dead' }, { name: 'kept', isCordoned: true }],
      {
        on: [pod('default', 'web'), pod('kube-system', 'dns'), pod('longhorn-system', 'engine')],
        dead: [pod('default', 'database')],
      },
    )
    expect(await stopApps(api, ['on', 'kept'], new Set())).toEqual(['the pod default/web on on'])
    const cordon = (mark: string) => ({
      metadata: { annotations: { [SHUTDOWN_ANNOTATION]: mark } },
      spec: { unschedulable: true },
    })
    expect(changes).toEqual([
      ['on', cordon('on')],
      ['dead', cordon('absent')],
      '/api/v1/namespaces/default/pods/web',
    ])
  })

  it('muster considers the apps stopped even if a deleted pod is re-created on a cordoned Node', async () => {
    const pods = { on: [pod('default', 'web')] }
    const { api } = kubernetes([{ name: 'on' }], pods)
    const asked = new Set<string>()
    await stopApps(api, ['on'], asked)
    pods.on = [pod('default', 'web-again')]
    expect(await stopApps(api, ['on'], asked)).toEqual([])
  })

  it('after power-on, muster restarts the apps once all previously running machines are ready, or after two minutes at most', () => {
    const status = {
      ...readyStatus(),
      nodes: [node(0), node(1, { stage: 'meshing' }), node(2, { alive: false })],
    }
    expect(mayStartApps(['rack-1', 'rack-2'], status, 0)).toBe(false)
    expect(mayStartApps(['rack-1', 'rack-3'], status, 0)).toBe(false)
    expect(mayStartApps(['rack-1', 'removed'], status, 0)).toBe(true)
    expect(mayStartApps(['rack-1', 'rack-3'], status, APPS_START_TIMEOUT_MS)).toBe(true)
  })

  it('after power-on, muster leaves a Node cordoned if the Node was also cordoned for a drain', async () => {
    const { api, changes } = kubernetes(
      [{ name: 'drained', annotations: { [SHUTDOWN_ANNOTATION]: 'on', [CORDONED_ANNOTATION]: '' } }],
      {},
    )
    await startApps(api, await api.nodes())
    expect(changes).toEqual([['drained', { metadata: { annotations: { [SHUTDOWN_ANNOTATION]: null } } }]])
  })
})
