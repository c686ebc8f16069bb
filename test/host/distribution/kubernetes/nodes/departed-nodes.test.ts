import { describe, expect, it, vi } from 'vitest'
import type { EtcdClient } from '../../../../../src/host/distribution/etcd/client.ts'
import type { ObservedMember } from '../../../../../src/host/distribution/etcd/observe.ts'
import {
  type KubernetesApi,
  KubernetesApiError,
  type KubernetesNode,
} from '../../../../../src/host/distribution/kubernetes/api.ts'
import { DepartedNodes } from '../../../../../src/host/distribution/kubernetes/nodes/departed-nodes.ts'
import { NOTHING_OBSERVED } from '../../../../../src/host/distribution/reconciler/observation.ts'
import { k3sOrder, plainNode } from '../../k3s/fixtures.ts'

const NODE: KubernetesNode = {
  ...plainNode('bob', true),
  ready: false,
  version: 'v1.33.10+k3s1',
  finalizers: ['wrangler.cattle.io/node', 'example.org/own'],
}

describe('the Kubernetes Node of a machine that left the cluster', () => {
  it('has its k3s finalizers removed if its deletion stays stuck', async () => {
    const calls: string[] = []
    const api = {
      deleteNode: async (name: string) => calls.push(`delete ${name}`) > 0,
      request: async () => '{"items": []}',
      patchNode: async (name: string, { metadata }: { metadata?: { finalizers?: string[] } }) =>
        void calls.push(
          `change ${name}${metadata?.finalizers === undefined ? '' : `: ${metadata.finalizers}`}`,
        ),
    } as Partial<KubernetesApi> as KubernetesApi
    const departed = new DepartedNodes({ removalMs: 30_000, evictMs: 1, unstartedMs: null })
    const poll = (now: number) => {
      calls.length = 0
      const observed = { ...NOTHING_OBSERVED, nodes: [NODE] }
      return departed.cleanUp(
        k3sOrder({ gone: ['bob'] }),
        observed,
        { api, deleteRelatedObjects: async () => null, etcd: null },
        now,
      )
    }
    expect(await poll(0)).toEqual([{ event: 'node.deleted', name: 'bob' }])
    expect(await poll(29_000)).toEqual([])
    expect(calls).toEqual(['delete bob'])
    expect(await poll(30_000)).toEqual([])
    expect(calls).toEqual(['delete bob', 'change bob'])
    await poll(31_000)
    expect(calls).toEqual(['delete bob'])
    await poll(60_000)
    expect(calls).toEqual(['delete bob', 'change bob: example.org/own'])
  })

  it.each([
    [500, 1],
    [409, 4],
  ])('is deleted although its pods stay in their Services, after status %i', async (status, attempts) => {
    const refuse = async (): Promise<never> => {
      throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'refused', status)
    }
    const patchNode = vi.fn(refuse)
    const api = { request: refuse, patchNode, deleteNode: async () => true } as Partial<KubernetesApi>
    const clients = { api: api as KubernetesApi, deleteRelatedObjects: async () => null, etcd: null }
    const departed = new DepartedNodes({ removalMs: 30_000, evictMs: 1, unstartedMs: null })
    const observed = { ...NOTHING_OBSERVED, nodes: [NODE] }
    expect(await departed.cleanUp(k3sOrder({ gone: ['bob'] }), observed, clients, 0)).toEqual([
      { event: 'node.pods-not-withdrawn', name: 'bob' },
      { event: 'node.deleted', name: 'bob' },
    ])
    expect(patchNode).toHaveBeenCalledTimes(attempts)
  })
})

describe('an etcd learner', () => {
  const LEARNER: ObservedMember = {
    id: '7',
    name: 'bob-1a2b3c4d',
    node: 'bob',
    peerUrls: ['https://10.86.0.2:2380'],
    isLearner: true,
    isHealthy: false,
    isLocal: false,
  }

  /** Returns the milliseconds until a server removes the learner, or null if it stays for an hour. */
  async function removedAfter(learner: Partial<ObservedMember>, evict: string[], unstartedMs: number | null) {
    const removed: string[] = []
    const client = {
      remove: async (_url: string, id: string) => void removed.push(id),
    } as Partial<EtcdClient>
    const etcd = { client: client as EtcdClient, url: 'https://127.0.0.1:2379' }
    const departed = new DepartedNodes({ removalMs: 0, evictMs: 10_000, unstartedMs })
    const observed = { ...NOTHING_OBSERVED, members: [{ ...LEARNER, ...learner }] }
    const clients = { api: {} as KubernetesApi, deleteRelatedObjects: async () => null, etcd }
    for (const now of [0, 10_000, 90_000, 600_000, 3_600_000]) {
      await departed.cleanUp(k3sOrder({ evict }), observed, clients, now)
      if (removed.length > 0) return now
    }
    return null
  }

  it('is removed from etcd after being unhealthy for 10 s if its machine’s join was abandoned', async () => {
    expect(await removedAfter({}, ['bob'], null)).toBe(10_000)
    expect(await removedAfter({ name: '' }, [], 90_000)).toBe(90_000)
    // A started learner gets ten minutes, because its snapshot transfer may be slow. It is still removed in the end,
    // because a machine that has lost its data cannot rejoin until then.
    expect(await removedAfter({}, [], 90_000)).toBe(600_000)
    expect(await removedAfter({}, [], null)).toBeNull()
  })

  it('stays in etcd as long as the learner is healthy, even if an earlier join of its machine was abandoned', async () => {
    for (const unstartedMs of [null, 90_000])
      expect(await removedAfter({ isHealthy: true }, ['bob'], unstartedMs)).toBeNull()
  })
})
