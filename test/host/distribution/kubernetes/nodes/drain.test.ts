import * as fc from 'fast-check'
import { beforeEach, describe, expect, test, vi } from 'vitest'
import {
  type KubernetesApi,
  KubernetesApiError,
  type KubernetesNode,
} from '../../../../../src/host/distribution/kubernetes/api.ts'
import {
  CORDONED_ANNOTATION,
  type DrainOptions,
  nodeDrainer,
} from '../../../../../src/host/distribution/kubernetes/nodes/drain.ts'
import { isDrainable, type PodReference } from '../../../../../src/host/distribution/kubernetes/pods.ts'
import { type Pod, podSchema } from '../../../../../src/host/distribution/kubernetes/schemas.ts'
import {
  DrainError,
  type DrainGuard,
  type NodeDrainer,
} from '../../../../../src/host/distribution/node-drainer.ts'
import { answering, apiServer } from '../../faults.ts'
import { plainNode } from '../../k3s/fixtures.ts'

const signal = new AbortController().signal

const pod = (name: string, changes: Partial<Pod> = {}): Pod => ({
  ...podSchema.parse({
    metadata: {
      namespace: 'default',
      name,
      uid: name,
      ownerReferences: [{ kind: 'ReplicaSet', controller: true }],
    },
  }),
  ...changes,
})

const httpError = (status: number): KubernetesApiError =>
  new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'no', status)
const unreachableError = (): KubernetesApiError =>
  new KubernetesApiError('MUSTER_E_KUBERNETES_UNREACHABLE', 'connection refused', null)

/** A fake cluster in which an evicted pod is gone by the second poll. */
class Cluster {
  node: { version: number; isCordoned: boolean; mark: string | null } | null = {
    version: 1,
    isCordoned: false,
    mark: null,
  }
  pods: Pod[] = []
  /** For each pod, the number of evictions that a disruption budget rejects. */
  readonly blockedEvictions = new Map<string, number>()
  readonly calls: string[] = []
  /** A concurrent change that is made just before the next patch. */
  beforeNextPatch: (() => void) | null = null
  /** Runs after each eviction, as a controller or an operator would. */
  afterEviction: (name: string) => void = () => undefined
  failingRequests = 0
  open = 0

  connect = async (): Promise<KubernetesApi> => {
    this.open += 1
    return {
      node: async (name: string): Promise<KubernetesNode | null> => {
        if (this.failingRequests-- > 0) throw unreachableError()
        if (this.node === null) return null
        const { version, isCordoned, mark } = this.node
        return {
          ...plainNode(name, false),
          resourceVersion: String(version),
          isCordoned,
          annotations: mark === null ? {} : { [CORDONED_ANNOTATION]: mark },
        }
      },
      patchNode: async (_: string, patch: object) => {
        this.beforeNextPatch?.()
        this.beforeNextPatch = null
        const { metadata, spec } = patch as {
          metadata: { annotations: Record<string, string | null>; resourceVersion: string }
          spec: { unschedulable: true | null }
        }
        if (this.node === null) throw httpError(404)
        if (metadata.resourceVersion !== String(this.node.version)) throw httpError(409)
        this.calls.push(spec.unschedulable === true ? 'cordon' : 'uncordon')
        this.node = {
          version: this.node.version + 1,
          isCordoned: spec.unschedulable === true,
          mark: metadata.annotations[CORDONED_ANNOTATION] ?? null,
        }
      },
      pods: async () => {
        const now = this.pods
        this.pods = now.filter(({ isTerminating }) => !isTerminating)
        return now
      },
      evict: async ({ name }: PodReference) => {
        const left = this.blockedEvictions.get(name) ?? 0
        if (left > 0) {
          this.blockedEvictions.set(name, left - 1)
          return 'it would violate the budget'
        }
        this.calls.push(`evict ${name}`)
        this.pods = this.pods.map((each) =>
          each.metadata.name === name ? { ...each, isTerminating: true } : each,
        )
        this.afterEviction(name)
        return null
      },
      close: () => {
        this.open -= 1
      },
    } as Partial<KubernetesApi> as KubernetesApi
  }
}

let cluster: Cluster
beforeEach(() => {
  cluster = new Cluster()
})
const drainer = (changes: Partial<DrainOptions> = {}): NodeDrainer =>
  nodeDrainer({
    connect: cluster.connect,
    name: () => 'node-1',
    timeoutMs: 60_000,
    log: () => undefined,
    pauseMs: 1,
    ...changes,
  })

describe('draining a Node', () => {
  test('cordons the Node before evicting its pods', async () => {
    cluster.pods = [
      pod('web'),
      pod('log', { controller: { kind: 'DaemonSet', name: 'log' } }),
      pod('alone', { controller: null }),
    ]
    expect(await drainer().drain(signal)).toBe(true)
    expect(cluster.calls).toEqual(['cordon', 'evict web'])
    await drainer().uncordon()
    expect(cluster.calls).toEqual(['cordon', 'evict web', 'uncordon'])
    expect(cluster.node).toMatchObject({ isCordoned: false, mark: null })
    expect(cluster.open).toBe(0)
  })

  test('retries an eviction that a PodDisruptionBudget blocks, and does not evict pods that are already terminating', async () => {
    cluster.pods = [pod('web'), pod('old', { isTerminating: true })]
    cluster.blockedEvictions.set('web', 3)
    await drainer().drain(signal)
    expect(cluster.calls).toEqual(['cordon', 'evict web'])
  })

  /** Replaces each evicted pod on the same Node. It stops after a few, so that a drain that chases them fails fast. */
  function pinPods(): void {
    cluster.afterEviction = (name) => {
      if (name.length < 8) cluster.pods.push(pod(`${name}+`))
    }
  }

  test('neither evicts nor awaits the replacement of a pod that is pinned to the Node', async () => {
    cluster.pods = [pod('web')]
    pinPods()
    expect(await drainer().drain(signal)).toBe(true)
    expect(cluster.calls).toEqual(['cordon', 'evict web'])
  })

  test('lists the pods once more if a restarted daemon repeats the drain', async () => {
    cluster.pods = [pod('web')]
    pinPods()
    await drainer().drain(signal)
    await drainer().drain(signal)
    expect(cluster.calls).toEqual(['cordon', 'evict web', 'evict web+'])
  })

  test('also evicts a pod that arrived while someone had uncordoned the Node', async () => {
    cluster.pods = [pod('web')]
    cluster.afterEviction = (name) => {
      if (name !== 'web') return
      cluster.node = { version: 9, isCordoned: false, mark: null }
      cluster.pods.push(pod('late'))
    }
    await drainer().drain(signal)
    expect(cluster.calls).toEqual(['cordon', 'evict web', 'cordon', 'evict late'])
  })

  test('does not claim to interrupt a Job that a PodDisruptionBudget protects', async () => {
    cluster.pods = [pod('import-x7k2p', { controller: { kind: 'Job', name: 'import' } })]
    cluster.blockedEvictions.set('import-x7k2p', Number.POSITIVE_INFINITY)
    const log = vi.fn()
    await expect(drainer({ timeoutMs: 5, log }).drain(signal)).rejects.toThrow('violate the budget')
    expect(log.mock.calls.filter(([level]) => level === 'warn')).toEqual([])
  })

  test('fails on timeout with an error that says which pods could not be evicted and why', async () => {
    cluster.pods = [pod('a'), pod('b'), pod('c'), pod('d'), pod('e')]
    for (const { metadata } of cluster.pods)
      cluster.blockedEvictions.set(metadata.name, Number.POSITIVE_INFINITY)
    const draining = drainer({ timeoutMs: 5 }).drain(signal)
    await expect(draining).rejects.toThrow(DrainError)
    await expect(draining).rejects.toThrow(/default\/d and 1 more could not be evicted .*violate the budget/)
  })

  test('keeps a last replica through an unanswered query, shows why, and evicts it once it is no longer needed', async () => {
    cluster.pods = [pod('web', { isReady: true }), pod('other', { isReady: true })]
    const answers: Awaited<ReturnType<DrainGuard['evictionHolds']>>[] = [
      { state: 'known', value: [{ uid: 'web', app: 'default/web', cause: 'last-replica' }] },
      { state: 'unknown', reason: 'timeout' },
    ]
    const guard: DrainGuard = {
      prepare: async () => null,
      evictionHolds: async () => answers.shift() ?? { state: 'known', value: [] },
      setStatusNote: (note) => note !== null && cluster.calls.push(note),
    }
    await drainer({ guard }).drain(signal)
    expect(cluster.calls).toEqual([
      'cordon',
      'the drain waits up to 5 min for another ready replica of default/web',
      'evict other',
      'the drain waits up to 5 min for Kubernetes to report the status of the apps',
      'evict web',
    ])
  })

  test.each([
    ['until they have moved', 60_000, ['the drain waits for till', 'the drain waits for till']],
    ['until the timeout', 1e-9, ['the drain has timed out while it waits for till']],
  ])('evicts no pod while it waits for volumes, %s', async (_, timeoutMs, notes) => {
    cluster.pods = [pod('web')]
    const waits = ['waits for till', 'waits for till']
    const guard: DrainGuard = {
      prepare: async () => waits.shift() ?? null,
      evictionHolds: async () => ({ state: 'known', value: [] }),
      setStatusNote: (note) => note !== null && cluster.calls.push(note),
    }
    // The tiny timeout also applies to the eviction.
    await Promise.allSettled([drainer({ guard, timeoutMs }).drain(signal)])
    expect(cluster.calls.slice(0, notes.length + 1)).toEqual(['cordon', ...notes])
    expect(cluster.calls).toContain('evict web')
  })

  test('ends only once the volumes have followed their evicted pods', async () => {
    cluster.pods = [pod('web')]
    const waits = [null, 'waits for till']
    const guard: DrainGuard = {
      prepare: async () => waits.shift() ?? null,
      evictionHolds: async () => ({ state: 'known', value: [] }),
      setStatusNote: (note) => note !== null && cluster.calls.push(note),
    }

    await drainer({ guard }).drain(signal)

    expect(cluster.calls).toEqual(['cordon', 'evict web', 'the drain waits for till'])
  })

  test('names a running Job whose pod it evicts, in the status and once in the log', async () => {
    cluster.pods = [pod('import-x7k2p', { controller: { kind: 'Job', name: 'import' } }), pod('web')]
    const notes: (string | null)[] = []
    const logged: unknown[] = []
    await drainer({
      guard: {
        prepare: async () => null,
        evictionHolds: async () => ({ state: 'known', value: [] }),
        setStatusNote: (note) => notes.push(note),
      },
      log: (level, _, fields) => level === 'warn' && logged.push(fields?.message),
    }).drain(signal)

    const warning = 'interrupts the Job default/import, which fails if it has no retries left'
    expect(notes.at(-1)).toBe(`the drain ${warning}`)
    expect(logged).toEqual([warning])
  })

  test('cordons the Node but evicts no pods if the drain timeout is zero', async () => {
    cluster.pods = [pod('web')]
    expect(await drainer({ timeoutMs: 0 }).drain(signal)).toBe(true)
    expect(cluster.calls).toEqual(['cordon'])
  })

  test('continues after a brief API server outage', async () => {
    cluster.failingRequests = 3
    expect(await drainer().drain(signal)).toBe(true)
    expect(cluster.open).toBe(0)
  })

  test('leaves the Node cordoned afterwards if a user cordoned the Node just as the drain began', async () => {
    cluster.beforeNextPatch = () => {
      cluster.node = { version: 9, isCordoned: true, mark: null }
    }
    expect(await drainer().drain(signal)).toBe(true)
    await drainer().uncordon()
    expect(cluster.calls).toEqual([])
    expect(cluster.node).toMatchObject({ isCordoned: true, mark: null })
  })

  test('stops immediately when aborted', async () => {
    cluster.pods = [pod('web')]
    cluster.blockedEvictions.set('web', Number.POSITIVE_INFINITY)
    const controller = new AbortController()
    const draining = drainer().drain(controller.signal)
    controller.abort(new Error('another order'))
    await expect(draining).rejects.toThrow()
  })

  test('is skipped if the machine has no Node object, no kubelet or no running k3s', async () => {
    cluster.node = null
    expect(await drainer().drain(signal)).toBe(false)
    expect(await drainer({ connect: async () => null }).drain(signal)).toBe(false)
    expect(await drainer({ name: () => null }).drain(signal)).toBe(false)
    await drainer().uncordon()
  })

  test('fails with KubernetesApiError at the uncordon step if the lookup of the Node’s name fails', async () => {
    const unknown = drainer({
      name: () => {
        throw unreachableError()
      },
    })
    await expect(unknown.uncordon()).rejects.toThrow(KubernetesApiError)
  })
})

describe('the selection of pods to evict in a Node drain', () => {
  const word = fc.string({ minLength: 1, maxLength: 12 })
  const document = fc.record(
    {
      metadata: fc.record(
        {
          name: word,
          namespace: word,
          uid: word,
          deletionTimestamp: fc.option(word),
          annotations: fc.option(
            fc.dictionary(fc.oneof(word, fc.constant('kubernetes.io/config.mirror')), word),
          ),
          ownerReferences: fc.option(
            fc.array(
              fc.record(
                {
                  kind: fc.oneof(word, fc.constantFrom('DaemonSet', 'ReplicaSet', 'StatefulSet', 'Job')),
                  controller: fc.option(fc.boolean()),
                },
                { requiredKeys: ['kind'] },
              ),
            ),
          ),
        },
        { requiredKeys: ['name', 'namespace', 'uid'] },
      ),
      status: fc.option(
        fc.record(
          { phase: fc.option(fc.constantFrom('Running', 'Pending', 'Succeeded', 'Failed', 'Unknown')) },
          { requiredKeys: [] },
        ),
      ),
    },
    { requiredKeys: ['metadata'] },
  )

  test('skips finished pods, mirror pods, DaemonSet pods and pods without a controller', async () => {
    await fc.assert(
      fc.property(fc.array(document), (items) => {
        const pods = podSchema.array().parse(items)
        for (const [i, each] of pods.entries()) {
          const { metadata, status } = items[i] ?? { metadata: { name: '' } }
          const owner = metadata.ownerReferences?.find(({ controller }) => controller === true)
          const isMirror = 'kubernetes.io/config.mirror' in (metadata.annotations ?? {})
          const isFinished = status?.phase === 'Succeeded' || status?.phase === 'Failed'
          const isEvicted = owner !== undefined && owner.kind !== 'DaemonSet' && !isMirror && !isFinished
          expect(isDrainable(each)).toBe(isEvicted)
        }
      }),
    )
  })
})

test('a drain gives up with the API server’s error after a minute without an answer', async () => {
  const { api } = await apiServer(answering({ 'GET /api/v1/nodes/ada': 503 }))
  let elapsedMs = 0
  using _now = vi.spyOn(performance, 'now').mockImplementation(() => elapsedMs)
  const options = {
    connect: async () => api,
    name: () => 'ada',
    timeoutMs: 0,
    pauseMs: 0,
    log: () => undefined,
  }
  const drained = nodeDrainer(options).drain(new AbortController().signal, () => {
    elapsedMs += 20_000
  })
  await expect(drained).rejects.toMatchObject({
    name: 'DrainError',
    message: expect.stringContaining('HTTP status 503'),
  })
  expect(elapsedMs).toBe(60_000)
})
