import { gzipSync } from 'node:zlib'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import type { Context } from '../../../src/cli/framework/context.ts'
import type { Readiness } from '../../../src/features/apps/api.ts'
import { waitUntilAppReady } from '../../../src/features/apps/cli/wait-ready.ts'
import { computeReadiness, readClusterForReadiness } from '../../../src/features/apps/readiness.ts'
import { readyStatus } from '../../host/api/fixtures.ts'
import {
  apiOf,
  ingress,
  type Lists,
  named,
  pod,
  sandboxFailure,
  service,
  specWithClaim,
  waiting,
  workload,
} from '../../host/observe/health/kubernetes.ts'

const TILL = { ...workload('till'), status: { replicas: 1, updatedReplicas: 1 } }
const RUNNING = pod('till', 'rack-1')

/** Returns why an app is not ready. Its manifest has one object of this kind, named shop/till. */
async function reasons(lists: Lists, kind = 'Deployment'): Promise<string> {
  const cluster = await readClusterForReadiness(
    apiOf({ deployments: [TILL], pods: [RUNNING], ...lists }),
    readyStatus(),
    Date.now(),
  )
  const { blockers } = computeReadiness(
    [{ group: kind === 'Deployment' ? 'apps' : '', kind, namespace: 'shop', name: 'till' }],
    cluster,
  )
  return blockers.map(({ reason }) => reason).join('\n')
}

describe('the readiness check of an app', () => {
  it('ignores the workloads of other apps', async () => {
    expect(await reasons({ deployments: [TILL, workload('other')] })).toBe('')
  })

  it('names the sandbox error of an updated pod while the previous pod still serves', async () => {
    const deployments = [{ ...TILL, status: { replicas: 2, updatedReplicas: 1 } }]
    const pods = [RUNNING, pod('till', 'rack-2', { status: waiting('ContainerCreating') })]
    const events = [sandboxFailure('till-rack-2')]
    expect(await reasons({ deployments, pods, events })).toContain('sandbox cannot be created on rack-2')
  })

  const CRASHING = waiting('CrashLoopBackOff', {
    lastState: { terminated: { exitCode: 1, reason: 'Error' } },
  })
  const PENDING = { ...waiting('ErrImagePull'), phase: 'Pending' }
  const updated = (status?: object) =>
    pod('till', 'rack-2', {
      status,
      metadata: { ownerReferences: [{ kind: 'ReplicaSet', name: 'till-2', controller: true }] },
    })

  it.for<[string, object[], Readiness['crashingRevision']]>([
    ['its only revision', [pod('till', 'rack-1', { status: CRASHING })], 'only'],
    ['the previous revision', [pod('till', 'rack-1', { status: CRASHING }), updated(PENDING)], 'previous'],
    ['the updated revision', [RUNNING, updated(CRASHING)], undefined],
    ['no revision', [RUNNING, updated(PENDING)], undefined],
  ])('tells a rollback whose pods crash, if those of %s do', async ([, pods, expected]) => {
    const cluster = await readClusterForReadiness(
      apiOf({ deployments: [TILL], pods }),
      readyStatus(),
      Date.now(),
    )
    const till = { group: 'apps', kind: 'Deployment', namespace: 'shop', name: 'till' }
    expect(computeReadiness([till], cluster).crashingRevision).toBe(expected)
  })

  it('measures how long the app has been ready since the last container restart or plan change, whichever is later', async () => {
    const at = (second: number): string => `2001-01-01T00:00:${second}Z`
    const status = {
      conditions: [{ type: 'Ready', status: 'True', lastTransitionTime: at(10) }],
      containerStatuses: [{ state: { running: { startedAt: at(30) } } }],
    }
    const leases = [{ metadata: { name: 'rack-1' }, spec: { renewTime: at(50) } }]
    const api = apiOf({ deployments: [TILL], pods: [pod('till', 'rack-1', { status })], leases })
    const cluster = await readClusterForReadiness(api, readyStatus(), Date.now())
    const till = { group: 'apps', kind: 'Deployment', namespace: 'shop', name: 'till' }
    expect([60_000, 5_000].map((ms) => computeReadiness([till], cluster, ms).steadyMs)).toEqual([
      20_000, 5_000,
    ])
  })

  it('reports a Deployment as not ready while only pods of its previous revision are running', async () => {
    const unseen = { ...TILL, metadata: { ...TILL.metadata, generation: 2 } }
    expect(await reasons({ deployments: [unseen] })).toContain('updated pods are not ready')
    const deployments = [{ ...TILL, status: { replicas: 2, updatedReplicas: 1 } }]
    const pods = [RUNNING, pod('till', 'rack-2', { status: waiting('ErrImagePull') })]
    expect(await reasons({ deployments, pods })).toContain('cannot pull the image shop/till:3')
  })

  it('reports the app as not ready if a pod uses an unbound PVC, even a PVC that is not in the app’s manifest', async () => {
    const pods = [pod('till', null, { spec: specWithClaim('data'), status: {} })]
    expect(await reasons({ pods, persistentvolumeclaims: [{ metadata: named('data') }] })).toContain(
      'shop/data: it has no volume',
    )
  })

  it.for([
    ['Deployment', { deployments: [] }, 'it does not exist'],
    ['Job', { jobs: [{ metadata: named('till') }] }, 'it has not completed'],
    ['Service', { services: [service('till', { type: 'LoadBalancer' })] }, 'no address'],
    ['Ingress', { ingresses: [ingress('till', 'nginx')] }, 'no Ingress controller for the class nginx'],
  ] as const)('says why the app’s %s is not ready yet', async ([kind, lists, reason]) => {
    expect(await reasons(lists, kind)).toContain(reason)
  })

  it.for([
    ['gives a definite result for a Helm release that has only a core API object', 'v1', false],
    ['returns "unknown" for a Helm release that has only a custom resource', 'postgresql.cnpg.io/v1', true],
  ] as const)('%s (apiVersion %s)', async ([, apiVersion, isUnknown]) => {
    const manifest = JSON.stringify({ apiVersion, kind: 'Cluster', metadata: { name: 'db' } })
    const release = btoa(gzipSync(JSON.stringify({ manifest })).toString('base64'))
    const metadata = { ...named('till'), annotations: { 'muster.dev/chart-digest': 'a' } }
    const lists = apiOf({ helmcharts: [{ metadata }], secrets: [{ metadata, data: { release } }] })
    const request: typeof lists.request = async (method, path) =>
      path.endsWith('/v1') ? '{"resources": []}' : lists.request(method, path)
    const chart = { group: 'helm.cattle.io', kind: 'HelmChart', namespace: 'shop', name: 'till' }
    expect(
      computeReadiness([chart], await readClusterForReadiness({ request }, readyStatus(), 0)),
    ).toMatchObject({
      isUnknown,
      isUnreadable: false,
    })
    const failing: typeof request = (method, path) =>
      path.includes('/secrets') ? Promise.reject(new Error('timed out')) : request(method, path)
    expect(
      computeReadiness([chart], await readClusterForReadiness({ request: failing }, readyStatus(), 0))
        .isUnreadable,
    ).toBe(true)
  })

  it('reports an unready Deployment that belongs to the app’s Helm release, and ignores an unrelated Deployment', async () => {
    const annotations = { 'meta.helm.sh/release-name': 'till', 'meta.helm.sh/release-namespace': 'shop' }
    const deployments = [{ ...TILL, metadata: { ...named('db'), annotations } }, workload('other')]
    expect(await reasons({ deployments, helmcharts: [{ metadata: named('till') }] }, 'HelmChart')).toBe(
      'Deployment shop/db: it has no pods yet\nHelmChart shop/till: Helm has not deployed its release',
    )
  })
})

describe('muster app apply --wait', () => {
  const READY: Readiness = {
    name: 'till',
    sha256: 'a',
    failingCronJobs: [],
    steadyMs: 0,
    blockers: [],
    urls: ['http://till.example/'],
    restarts: 0,
    isUnknown: false,
  }

  /** Answers each poll with the next state, and then times out. Returns the URLs or the error, and stderr. */
  async function wait(...states: Readiness[]) {
    vi.useFakeTimers({ fakeNodeBuiltins: true })
    onTestFinished(() => void vi.useRealTimers())
    const over = new AbortController()
    const lines: string[] = []
    const write = (line: string) => lines.push(line.trimEnd())
    const routes = () => ({
      containerLog: async () => ['\x1b[31mno database'],
      async readiness() {
        if (states.length === 0) over.abort()
        return { apps: states.splice(0, 1) }
      },
    })
    const context = {
      connect: () => ({ routes }),
      printNote: write,
      io: { stderr: { write }, timeout: () => over.signal },
    }
    const result = waitUntilAppReady(READY, { timeout: '1m' }, context as unknown as Context).catch(String)
    await vi.runAllTimersAsync()
    return { result: await result, lines }
  }

  it('succeeds if the app is ready in several consecutive checks, but not if a container restarts between those checks', async () => {
    expect((await wait(READY, READY, READY, READY)).result).toEqual(READY.urls)
    expect((await wait(READY, READY, READY, { ...READY, restarts: 1 })).result).toContain(
      'has not stayed ready',
    )
  })

  it('fails if the app’s readiness cannot be determined, or if the app is changed during the wait', async () => {
    expect((await wait()).result).toContain('no server reports')
    expect((await wait(READY, { ...READY, sha256: 'b' })).result).toContain('somebody else changed till')
  })

  it('fails as soon as one of the app’s Jobs has failed', async () => {
    const failed = { ...READY, blockers: [{ reason: 'exit 3', isFinal: true }] }
    expect((await wait(failed, READY, READY, READY, READY)).result).toContain('a Job has failed: exit 3')
  })

  it('prints a crashed container’s exit reason and log only once, with terminal escape sequences removed', async () => {
    const crashed = { namespace: 'shop', pod: 'till', container: 'web', previous: false }
    const state = { ...READY, blockers: [{ reason: 'exit 3', crashed }] }
    expect((await wait(state, state)).lines.slice(1)).toEqual(['not yet: exit 3', '  | no database'])
  })
})
