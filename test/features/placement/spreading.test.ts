import { expect, it } from 'vitest'
import { evaluateApps } from '../../../src/core/status/apps/app-health.ts'
import { listRisks } from '../../../src/core/status/apps/risks.ts'
import { NOT_SPREADING, spreadApps } from '../../../src/features/placement/core/spreading.ts'
import {
  ago,
  indexOf,
  kubernetesNode,
  type Lists,
  localVolume,
  pod,
  specWithClaim,
  UNREACHABLE,
  UNREADY,
  workload,
} from '../../host/observe/health/kubernetes.ts'

/** Builds a replica's pod. A higher `n` gives a younger pod. */
const replica = (app: string, n: number, on = 'rack-1', more: Parameters<typeof pod>[2] = {}) =>
  pod(app, on, {
    age: 1_000 - n,
    ...more,
    metadata: { name: `${app}-${n}`, uid: `${app}-${n}`, ...more.metadata },
  })
const pair = (app: string, more = {}) => [1, 2].map((n) => replica(app, n, 'rack-1', more))
const othersWith = (key: string) => [
  kubernetesNode('rack-1'),
  ...['rack-2', 'rack-3'].map((name) => kubernetesNode(name, 'True', [{ key, effect: 'NoSchedule' }])),
]
const noted = (why: string) => ({ metadata: { annotations: { 'muster.dev/not-spread': why } } })
const CROWDED = { deployments: [workload('shop', 2), workload('till', 2)], pods: pair('shop') }

class Leader {
  state = NOT_SPREADING
  now = 0

  /** Checks the pods every ten seconds, and returns the actions taken. */
  async observe(seconds: number, lists: Lists = {}, ...unreachable: string[]): Promise<string[]> {
    const index = await indexOf({ ...CROWDED, ...lists }, ...unreachable)
    const done: string[] = []
    for (const end = this.now + 1_000 * seconds; this.now < end; this.now += 10_000) {
      const { state, actions } = spreadApps(this.state, index, this.now)
      this.state = state
      done.push(...actions.map((action) => `${action.kind} ${action.pod.name}`))
    }
    return done
  }
}

it('muster evicts one of two app replicas that share a machine after a second machine has been reachable for a minute', async () => {
  const leader = new Leader()
  expect(await leader.observe(50)).toEqual([])
  expect(await leader.observe(10, {}, 'rack-2', 'rack-3')).toEqual([])
  expect(await leader.observe(60)).toEqual([])
  expect(await leader.observe(10)).toEqual(['evict shop-2'])
  expect(await leader.observe(600, { pods: [replica('shop', 1), replica('shop', 3, 'rack-2')] })).toEqual([])
})

it('when it spreads replicas across machines, muster moves on to the next app if an evicted pod’s replacement stays unready', async () => {
  const leader = new Leader()
  expect(await leader.observe(70, { pods: [...pair('shop'), ...pair('till')] })).toEqual(['evict shop-2'])
  const pods = [replica('shop', 1), replica('shop', 3, 'rack-2', { status: UNREADY }), ...pair('till')]
  expect(await leader.observe(110, { pods })).toEqual([])
  expect(new Set(await leader.observe(600, { pods }))).toEqual(new Set(['evict till-2']))
})

it('if a PodDisruptionBudget blocks an eviction that would spread an app’s replicas, muster continues with other apps and retries the eviction later', async () => {
  const pods = [...pair('shop', noted('refused')), ...pair('till')]
  expect(await new Leader().observe(140, { pods })).toEqual(['evict shop-2', 'evict till-2', 'evict shop-2'])
})

it('if an evicted replica is rescheduled onto the same machine, muster stops spreading that app until another Node becomes Ready', async () => {
  const leader = new Leader()
  await leader.observe(70)
  expect(await leader.observe(10, { pods: [replica('shop', 1), replica('shop', 3)] })).toEqual([
    'give-up shop-3',
  ])
  const pods = [replica('shop', 1), replica('shop', 3, 'rack-1', noted('came-back'))]
  expect(await new Leader().observe(3_600, { pods })).toEqual([])
  expect(listRisks(await indexOf({ ...CROWDED, pods }))[1]).toMatch(
    /^shop\/shop: .* came to the same machine/,
  )
  const status = { conditions: [{ type: 'Ready', status: 'True', lastTransitionTime: ago(5) }] }
  const nodes = [kubernetesNode('rack-1'), { ...kubernetesNode('rack-2'), status }]
  expect(await new Leader().observe(70, { pods, nodes })).toEqual(['evict shop-3'])
})

const selecting = {
  ...workload('shop'),
  spec: { replicas: 2, template: { spec: { nodeSelector: { scale: 'yes' } } } },
}

it.each<[string, Lists, string]>([
  [
    'the app has only one replica',
    { deployments: [workload('shop')], pods: [replica('shop', 1)] },
    'a second one',
  ],
  ['the app has fewer pods than its replica count', { deployments: [workload('shop', 3)] }, 'not ready'],
  [
    'the app has a local volume',
    {
      pods: pair('shop', { spec: specWithClaim('data') }),
      persistentvolumes: [localVolume('data', 'rack-1')],
    },
    'its volume',
  ],
  [
    'the app mounts a host path',
    { pods: pair('shop', { spec: { volumes: [{ name: 'v', hostPath: {} }] } }) },
    'does not move',
  ],
  [
    'the app tolerates unreachable Nodes',
    { pods: pair('shop', { spec: { tolerations: [UNREACHABLE] } }) },
    'does not move',
  ],
  [
    'the app is a StatefulSet',
    { deployments: [], statefulsets: [workload('shop', 2)], pods: pair('shop', { kind: 'StatefulSet' }) },
    'does not move',
  ],
  ['the app’s node selector matches no other Node', { deployments: [selecting] }, 'no other machine'],
  [
    'all other machines are cordoned',
    { nodes: othersWith('node.kubernetes.io/unschedulable') },
    'no other machine',
  ],
  ['all other machines have failed', { nodes: othersWith('muster.dev/lost') }, 'no other machine'],
])(
  'muster evicts no pod to spread an app across machines, and gives the reason in a hint, if %s',
  async (_, lists, hint) => {
    expect(await new Leader().observe(600, lists)).toEqual([])
    const apps = evaluateApps(await indexOf({ ...CROWDED, ...lists }), Date.now())
    expect(apps.find(({ name }) => name === 'shop')?.risk?.hint).toContain(hint)
  },
)

it('muster evicts no pod to spread an app’s replicas if all other Nodes have a taint that the app does not tolerate', async () => {
  expect(await new Leader().observe(600, { nodes: othersWith('witness') })).toEqual([])
})
