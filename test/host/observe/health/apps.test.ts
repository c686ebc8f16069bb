import { describe, expect, it } from 'vitest'
import { defaultKubernetesSettings } from '../../../../src/core/kubernetes/settings.ts'
import { evaluateApps } from '../../../../src/core/status/apps/app-health.ts'
import { listOomKills, listPressures } from '../../../../src/core/status/apps/pressure.ts'
import { listRisks } from '../../../../src/core/status/apps/risks.ts'
import { sharedAddressRisks, unreachableAppWarnings } from '../../../../src/core/status/apps/unreachable.ts'
import { WorkloadIndex } from '../../../../src/core/status/apps/workloads.ts'
import { isAppUp } from '../../../../src/core/status/health.ts'
import { readVolumes, readWorkloads } from '../../../../src/host/observe/health/read-workloads.ts'
import { readyStatus } from '../../api/fixtures.ts'
import {
  ago,
  apiOf,
  appsOf,
  indexOf,
  ingress,
  kubernetesNode,
  type Lists,
  localVolume,
  members,
  named,
  pod,
  sandboxFailure,
  service,
  specWithClaim,
  UNREACHABLE,
  UNREADY,
  waiting,
  workload,
} from './kubernetes.ts'

const appHealth = async (lists: Lists, ...unreachable: string[]) => {
  const apps = await appsOf({ deployments: [workload('till')], ...lists }, ...unreachable)
  return apps.find(({ name }) => name === 'till')
}
const reasonFor = async (...pods: object[]) => (await appHealth({ pods }))?.why
const podOnRack1 = (status: object, age = 3_600) => pod('till', 'rack-1', { status, age })

const SYSTEM = { namespace: 'kube-system' }
const TRAEFIK = workload('traefik', 1, { ...SYSTEM, image: 'rancher/mirrored-library-traefik:3.7.1' })
const classOf = (name: string, controller: string) => ({ metadata: { name }, spec: { controller } })
const SHOP = {
  deployments: [TRAEFIK, workload('till'), workload('stock')],
  pods: [pod('traefik', 'rack-1', SYSTEM), pod('till', 'rack-2'), pod('stock', 'rack-2')],
  services: [service('till'), service('stock')],
  ingresses: [ingress('till', 'traefik')],
  ingressclasses: [classOf('traefik', 'traefik.io/ingress-controller')],
}

describe('the reported health of an app', () => {
  it('takes the number of ready replicas from the pods, not from the status of the Deployment, StatefulSet or DaemonSet', async () => {
    const apps = await appsOf({
      deployments: [workload('till', 2), workload('off', 0), workload('till-db')],
      statefulsets: [workload('db')],
      daemonsets: [{ ...workload('agent'), status: { desiredNumberScheduled: 3, numberReady: 3 } }],
      pods: [
        pod('till', 'rack-1'),
        pod('till', 'rack-2'),
        pod('till-db', 'rack-1', { metadata: { deletionTimestamp: ago(0) } }),
        pod('db', 'rack-1', { kind: 'StatefulSet' }),
        pod('agent', 'rack-1', { kind: 'DaemonSet' }),
      ],
    })
    expect(apps.map(({ kind, name, ready, wanted }) => [kind, name, ready, wanted])).toEqual([
      ['Deployment', 'till-db', 0, 1],
      ['DaemonSet', 'agent', 1, 3],
      ['Deployment', 'till', 2, 2],
      ['Deployment', 'off', 0, 0],
      ['StatefulSet', 'db', 1, 1],
    ])
  })

  it('is "starting" if the app’s only pod has been terminating for seconds, but not after more than ten minutes', async () => {
    for (const seconds of [5, 700]) {
      const pods = [pod('till', 'rack-1', { metadata: { deletionTimestamp: ago(seconds) } })]
      const why = expect.stringContaining('on rack-1 is terminating')
      expect(await appHealth({ pods })).toMatchObject({ why, isStarting: seconds === 5 })
    }
  })

  it('explains why no pod is ready, such as a failed image pull, a crash loop or an unschedulable pod', async () => {
    expect(await reasonFor()).toBe('it has no pods yet')
    expect(await reasonFor(podOnRack1(waiting('ContainerCreating')))).toBe('it is starting on rack-1')
    expect(
      await reasonFor(podOnRack1(waiting('ContainerCreating'), 5), podOnRack1(waiting('ImagePullBackOff'))),
    ).toBe('cannot get its image shop/till:3 (ImagePullBackOff)')
    const crashed = waiting('CrashLoopBackOff', { lastState: { terminated: { exitCode: 3 } } })
    expect(await reasonFor(podOnRack1(crashed))).toContain('it keeps exiting with code 3')
    const conditions = [{ type: 'PodScheduled', status: 'False', message: '0/3 nodes are available' }]
    expect(await reasonFor(pod('till', null, { status: { conditions } }))).toBe(
      'no machine can run it: 0/3 nodes are available',
    )
  })

  it('is "starting" for a recently created app whose pod is not ready, but not for an hour-old app in a crash loop', async () => {
    const isStarting = async (pods: object[], age = 3_600, ...unreachable: string[]) =>
      (await appHealth({ deployments: [workload('till', 1, { age })], pods }, ...unreachable))?.isStarting
    expect(await isStarting([])).toBe(true)
    expect(await isStarting([podOnRack1(waiting('ContainerCreating'), 90)])).toBe(true)
    expect(await isStarting([podOnRack1(UNREADY, 90)])).toBe(true)
    expect(await isStarting([podOnRack1(waiting('CrashLoopBackOff'), 90)], 90)).toBe(true)
    expect(await isStarting([podOnRack1(waiting('CrashLoopBackOff'), 90)])).toBe(false)
    expect(await isStarting([podOnRack1(UNREADY)])).toBe(false)
    expect(await isStarting([pod('till', 'rack-1')], 90, 'rack-1')).toBe(false)
  })
})

describe('a pod on an unreachable machine', () => {
  const pods = [pod('till', 'rack-1')]
  const tainted = [kubernetesNode('rack-1', 'Unknown', [{ ...UNREACHABLE, timeAdded: ago(70) }])]
  const lease = (age: number) => [{ metadata: { name: 'rack-1' }, spec: { renewTime: ago(age) } }]

  it('counts as down even while Kubernetes still reports it as ready', async () => {
    expect(await appHealth({ pods, leases: lease(31) }, 'rack-1')).toMatchObject({
      ready: 0,
      why: 'on rack-1, which is unreachable',
    })
  })

  it('counts as up if the kubelet still renews its Node lease, which shows that only muster has stopped', async () => {
    expect(await appHealth({ pods, leases: lease(8) }, 'rack-1')).toMatchObject({ ready: 1, why: null })
  })

  it('is shown with the time left until rescheduling, but only if the pod’s toleration has a time limit', async () => {
    const why = async (options = {}) =>
      (await appHealth({ nodes: tainted, pods: [pod('till', 'rack-1', options)] }, 'rack-1'))?.why
    expect(await why()).toBe('on rack-1, which is unreachable; Kubernetes starts it elsewhere in 4 min')
    expect(await why({ spec: { tolerations: [{ operator: 'Exists' }] } })).toContain(
      'its toleration keeps it there',
    )
    expect(await why({ spec: { tolerations: [] } })).toBe('on rack-1, which is unreachable')
    const [db] = await appsOf(
      {
        nodes: tainted,
        statefulsets: [workload('db')],
        pods: [pod('db', 'rack-1', { kind: 'StatefulSet' })],
      },
      'rack-1',
    )
    expect(db?.why).toContain('a StatefulSet waits until that machine is back')
  })

  it('is not shown as the cause of an app outage once a replacement pod exists', async () => {
    const old = pod('till', 'rack-1', { metadata: { deletionTimestamp: ago(5) } })
    const fresh = pod('till', 'rack-2', { status: waiting('ErrImagePull') })
    expect((await appHealth({ pods: [old, fresh] }, 'rack-1'))?.why).toContain('cannot get its image')
  })
})

it('an app is not up if its update is stuck, although its previous pods serve', async () => {
  const deployments = [{ ...workload('till'), status: { replicas: 2, readyReplicas: 1, updatedReplicas: 1 } }]
  const healthWith = async (status: object) => {
    const app = await appHealth({
      deployments,
      pods: [pod('till', 'rack-1'), pod('till', 'rack-2', { status, age: 5 })],
    })
    return { isUp: app && isAppUp(app), why: app?.why }
  }

  expect(await healthWith(UNREADY)).toEqual({ isUp: true, why: null })
  expect(await healthWith(waiting('ErrImagePull'))).toEqual({
    isUp: false,
    why: expect.stringMatching(/^its update is stuck: cannot get its image/),
  })
})

describe('the health check for apps with volumes', () => {
  const spec = specWithClaim('data')
  const unplaced = { conditions: [{ type: 'PodScheduled', status: 'False', message: '0/3 nodes' }] }

  it('explains that an app is down because its local volume is on an unreachable or removed machine', async () => {
    const why = async (own: object, home: string) =>
      (await appHealth({ pods: [own], persistentvolumes: [localVolume('data', home)] }, 'rack-2'))?.why
    const evicted = pod('till', null, { spec, status: unplaced })
    expect(await why(pod('till', 'rack-2', { spec }), 'rack-2')).toBe(
      'its volume is on rack-2, which is unreachable; if it is lost, use `muster volume restore`',
    )
    expect(await why(evicted, 'rack-2')).toBe(
      'its volume is on rack-2, which is unreachable; if it is lost, use `muster volume restore`',
    )
    expect(await why(evicted, 'rack-9')).toBe(
      'its volume is on rack-9, which is not in the cluster; if it is lost, use `muster volume restore`',
    )
  })

  it.for([
    ['is not ready in Kubernetes', [kubernetesNode('rack-2', 'Unknown')]],
    ['has no Node in Kubernetes', []],
  ] as const)(
    'does not recommend a restore if the volume’s machine responds, but %s',
    async ([state, nodes]) => {
      const pods = [pod('till', 'rack-2', { spec, status: UNREADY })]
      expect(
        (await appHealth({ pods, nodes, persistentvolumes: [localVolume('data', 'rack-2')] }))?.why,
      ).toBe(
        `its volume is on rack-2, which ${state}; the machine responds and keeps the data: run \`muster doctor\` there`,
      )
    },
  )

  it('explains that an app is down because the directory of its local volume is missing', async () => {
    const failed = (message: string, age: number) => ({
      involvedObject: { uid: 'till-rack-1' },
      reason: 'FailedMount',
      message,
      lastTimestamp: ago(age),
    })
    const app = await appHealth({
      pods: [pod('till', 'rack-1', { spec, status: waiting('ContainerCreating'), age: 20 })],
      events: [
        failed(
          'MountVolume.NewMounter initialization failed for volume "pvc-1" : path "/v/1" does not exist',
          9,
        ),
        failed('Unable to attach or mount volumes: timed out waiting for the condition', 1),
      ],
    })
    expect(app).toMatchObject({
      why: 'the directory of its volume is gone from rack-1: /v/1',
      isStarting: false,
    })
  })

  it('reports no machine for an NFS volume, and no PersistentVolumeClaim for a Released volume', async () => {
    const own = localVolume('data', 'rack-1')
    const shared = { ...own, spec: { claimRef: own.spec.claimRef, nfs: {} } }
    const volumes = await readVolumes(
      apiOf({ persistentvolumes: [own, shared, { ...own, status: { phase: 'Released' } }] }),
    )
    expect(volumes.map(({ claim, machine }) => [claim, machine])).toEqual([
      ['shop/data', 'rack-1'],
      ['shop/data', null],
      [null, 'rack-1'],
    ])
  })
})

describe('an app behind an Ingress', () => {
  const down = async (lists: Lists) =>
    (await appsOf(lists, 'rack-1')).filter((app) => !isAppUp(app)).map(({ name }) => name)

  it('counts as down when the only Ingress controller is down', async () => {
    expect(await down(SHOP)).toEqual(['traefik', 'till'])
    expect(await down({ ...SHOP, ingresses: [ingress('till')] })).toEqual(['traefik', 'till'])
    expect(await appHealth(SHOP, 'rack-1')).toMatchObject({
      ready: 1,
      why: 'its Ingress does not answer, because kube-system/traefik is down',
    })
  })

  it('counts as up despite a failed Ingress controller pod if another replica or another controller serves the app', async () => {
    expect(await down({ ...SHOP, pods: [...SHOP.pods, pod('traefik', 'rack-3', SYSTEM)] })).toEqual([])
    const other = { ingresses: [ingress('till', 'own')], ingressclasses: [classOf('own', 'example.org/own')] }
    expect(await down({ ...SHOP, ...other })).toEqual(['traefik'])
  })
})

describe('the check for single points of failure', () => {
  it('lists, for each machine, the apps that run only on that machine', async () => {
    const index = await indexOf({
      ...SHOP,
      deployments: [
        ...SHOP.deployments,
        workload('web', 2),
        workload('twins', 2),
        workload('metrics-server', 1, SYSTEM),
      ],
      pods: [
        pod('traefik', 'rack-3', SYSTEM),
        pod('metrics-server', 'rack-1', SYSTEM),
        pod('till', 'rack-2'),
        pod('stock', 'rack-2', { spec: specWithClaim('data') }),
        ...['rack-1', 'rack-2'].map((on) => pod('web', on)),
        ...['rack-2', 'rack-2'].map((on) => pod('twins', on)),
      ],
      persistentvolumes: [localVolume('data', 'rack-2')],
    })
    expect(listRisks(index)).toEqual([
      'rack-3 alone runs the Ingress (traefik)',
      'rack-2 alone runs shop/stock with its volume, shop/till, shop/twins',
      expect.stringMatching(/^shop\/twins: muster spreads it/),
    ])
  })

  it('reports nothing if one of a cluster’s two machines has a NoSchedule taint, so that apps cannot be spread', async () => {
    const nodes = [
      kubernetesNode('rack-2'),
      kubernetesNode('rack-3', 'True', [{ key: 'witness', effect: 'NoSchedule' }]),
    ]
    expect(listRisks(await indexOf({ ...SHOP, nodes }))).toEqual([])
    expect(listRisks(await indexOf({ ...SHOP, nodes: [...nodes, kubernetesNode('rack-1')] }))).not.toEqual([])
  })

  it('reports nothing in a single-machine cluster', async () => {
    expect(listRisks(await indexOf({ ...SHOP, nodes: [kubernetesNode('rack-2')] }))).toEqual([])
  })
})

describe('the check that apps are reachable from outside the cluster', () => {
  const warningsOf = async (lists: Lists, args: string[] = [], address = '192.0.2.10', holder = 'rack-1') => {
    const { cluster, ...status } = readyStatus()
    const server = { ...defaultKubernetesSettings().server, args }
    const seen = { ...status, cluster: { ...cluster, address: { address, holder } } }
    const index = await indexOf(lists)
    return {
      unanswered: unreachableAppWarnings(index, seen, { server }, Date.now()),
      risks: sharedAddressRisks(index, seen, { server }),
    }
  }
  const findings = async (...args: Parameters<typeof warningsOf>) => (await warningsOf(...args)).unanswered
  const PORT = { ...SHOP, services: [service('till', { type: 'NodePort' })] }
  const one = (text: string) => [expect.stringContaining(text)]

  it('reports no problem for a NodePort Service if k3s runs with its default settings', async () => {
    expect(await findings(PORT)).toEqual([])
  })

  it('warns that an IPv6 shared address serves only the Kubernetes API', async () => {
    expect(await findings(SHOP, [], '2001:db8::10')).toEqual(
      one('an IPv6 address serves only Kubernetes’ API'),
    )
  })

  it('warns about a NodePort Service if kube-proxy is disabled or, in nftables mode, ignores the shared address', async () => {
    const nftables = ['--kube-proxy-arg', 'proxy-mode=nftables']
    const [hint = ''] = await findings(PORT, nftables)
    const [fix = ''] = /--kube-proxy-arg=[^`]+/.exec(hint) ?? []
    expect(hint).toContain('the NodePort shop/till at 192.0.2.10')
    expect(await findings(PORT, [...nftables, fix])).toEqual([])
    expect(await findings(SHOP, nftables)).toEqual([])
    expect(await warningsOf(PORT, ['--disable-kube-proxy'])).toEqual({ unanswered: [], risks: one('Cilium') })
  })

  it('warns about a NodePort with `externalTrafficPolicy: Local` unless every server runs one of the Service’s pods', async () => {
    const local = {
      ...SHOP,
      services: [service('till', { type: 'NodePort', externalTrafficPolicy: 'Local' })],
    }
    expect(await findings(local)).toEqual(one('rack-1 has the address, but none of its pods'))
    expect(await warningsOf(local, [], '192.0.2.10', 'rack-2')).toEqual({
      unanswered: [],
      risks: one('once that moves'),
    })
    expect(await findings({ ...local, pods: members().map(({ name }) => pod('till', name)) })).toEqual([])
  })

  it('does not warn about `externalTrafficPolicy: Local` behind k3s’ load balancer, which forwards the traffic', async () => {
    const label = 'svccontroller.k3s.cattle.io/svc'
    const labels = { [`${label}namespace`]: 'shop', [`${label}name`]: 'till' }
    const daemonsets = [
      { metadata: named('svclb-till', 'kube-system'), spec: { template: { metadata: { labels } } } },
    ]
    const services = [service('till', { type: 'LoadBalancer', externalTrafficPolicy: 'Local' })]
    expect(await warningsOf({ ...SHOP, daemonsets, services })).toEqual({ unanswered: [], risks: [] })
  })

  it('warns about an Ingress that has no controller, unless the Ingress was only just created', async () => {
    const bare = { ...SHOP, deployments: [workload('till')] }
    expect(await findings(bare)).toEqual(
      one('shop/till: the cluster has no controller for the class traefik'),
    )
    expect(await findings({ ...SHOP, ingresses: [ingress('till', 'nginx')] })).toEqual(one('the class nginx'))
    const classless = { ...bare, ingressclasses: [], ingresses: [ingress('till')] }
    expect(await findings(classless)).toEqual(one('the cluster has no Ingress controller'))
    expect(
      await findings({
        ...classless,
        ingresses: [{ ...ingress('till'), metadata: named('till', 'shop', 20) }],
      }),
    ).toEqual([])
  })

  it('warns about a LoadBalancer Service that has no external address', async () => {
    const type = { type: 'LoadBalancer' }
    const served = service('stock', type, { loadBalancer: { ingress: [{ ip: '192.0.2.11' }] } })
    expect(await findings({ ...SHOP, services: [service('till', type), served] })).toEqual(
      one('the LoadBalancer shop/till: no load balancer'),
    )
  })
})

describe('the app health check', () => {
  it('makes fewer than 60 Kubernetes API requests for 3,000 apps', async () => {
    const names = Array.from({ length: 3_000 }, (_, n) => `app${n}`)
    const api = apiOf({
      ...SHOP,
      deployments: [TRAEFIK, ...names.map((name) => workload(name))],
      pods: names.map((name, n) => pod(name, `rack-${n % 100}`)),
      services: names.map((name) => service(name)),
      ingresses: names.map((name) => ingress(name)),
    })
    const index = new WorkloadIndex(await readWorkloads(api, false), members(), Date.now())
    expect(evaluateApps(index, Date.now()).filter(({ isUnreachable }) => isUnreachable)).toHaveLength(3_000)
    expect(api.asked.length).toBeLessThan(60)
    expect(listRisks(index)).toHaveLength(4)
  })

  it('in brief mode, fetches the pod list from Kubernetes only if an app has no ready replica', async () => {
    const healthy = apiOf(SHOP)
    await readWorkloads(healthy, true)
    expect(healthy.asked).not.toContain('pods')
    const unhealthy = apiOf({ deployments: [{ ...workload('till'), status: {} }] })
    await readWorkloads(unhealthy, true)
    expect(unhealthy.asked).toContain('pods')
  })
})

it.each([
  ['is still reported as crashing 10 s after the restart', 10, 'Error', false],
  ['is reported as up 60 s after the restart', 60, 'Error', true],
  ['is reported as up 10 s after a restart that a reboot caused', 10, 'Unknown', true],
])(
  'an app with a restarted container %s, even if the machine’s clock is two hours behind',
  async (_, age, reason, expected) => {
    const at = (seconds: number) => ago(7_200 + seconds)
    const terminated = { reason, exitCode: 3, startedAt: at(age + 35), finishedAt: at(age + 10) }
    const container = {
      restartCount: 4,
      state: { running: { startedAt: at(age) } },
      lastState: { terminated },
    }
    const app = await appHealth({
      pods: [podOnRack1({ ...pod('till', null).status, containerStatuses: [container] })],
      leases: [{ metadata: { name: 'rack-1' }, spec: { renewTime: at(0) } }],
    })
    expect(app && isAppUp(app)).toBe(expected)
    expect(app).toMatchObject({
      restarts: 4,
      why: expected ? null : expect.stringMatching(/code 3.*restarted 4 times/),
    })
  },
)

it('the cluster status blames disk pressure for an app outage if the app’s pod was evicted from the machine with the app’s volume', async () => {
  const full = kubernetesNode('rack-1')
  full.status.conditions.push({ type: 'DiskPressure', status: 'True' })
  const lists = {
    nodes: [full],
    pods: [
      podOnRack1({ phase: 'Failed', reason: 'Evicted' }),
      pod('till', null, { status: {}, spec: specWithClaim('books') }),
    ],
    persistentvolumes: [localVolume('books', 'rack-1')],
  }
  expect(listPressures(await indexOf(lists))).toEqual([
    expect.stringMatching(/^rack-1 .*disk pressure.*5 min.*shop\/till-rack-1$/),
  ])
  expect((await appHealth(lists))?.why).toContain('rack-1, which is under disk pressure')
})

it('the status lists an evicted pod even after the pod is deleted, but does not list a pod that the kubelet refused to start', async () => {
  const full = kubernetesNode('rack-1')
  full.status.conditions.push({ type: 'MemoryPressure', status: 'True' })
  const events = [
    ['leak', 'The node was low on resource: memory.'],
    ['late', 'The node had condition: [MemoryPressure].'],
  ].map(([name, message]) => ({
    reason: 'Evicted',
    message,
    involvedObject: { namespace: 'shop', name },
    source: { host: 'rack-1' },
  }))
  expect(listPressures(await indexOf({ nodes: [full], events }))[0]).toMatch(/Evicted: shop\/leak$/)
})

it('the cluster status reports an OOM-killed pod for ten minutes, measured by the clock of the pod’s machine', async () => {
  const terminated = { reason: 'OOMKilled', finishedAt: '2020-01-01T00:00:00Z' }
  const pods = [podOnRack1({ containerStatuses: [{ lastState: { terminated } }] })]
  const linesAt = async (renewTime: string) =>
    listOomKills(await indexOf({ pods, leases: [{ metadata: { name: 'rack-1' }, spec: { renewTime } }] }))
  expect(await linesAt('2020-01-01T00:09:00Z')).toEqual(['rack-1: the kernel killed shop/till-rack-1'])
  expect(await linesAt('2020-01-01T00:11:00Z')).toEqual([])
})

it('if the k3s Job that installs Traefik fails, the status reports that Job instead of a missing Ingress controller', async () => {
  const job = pod('helm-install-traefik', 'rack-2', {
    ...SYSTEM,
    kind: 'Job',
    status: waiting('ErrImagePull'),
  })
  const index = await indexOf({ ingresses: [ingress('till')], pods: [job] })
  expect(unreachableAppWarnings(index, readyStatus(), null, Date.now())).toEqual([
    expect.stringMatching(/installing Traefik.* on rack-2: cannot get its image/),
  ])
})

it.each([
  [
    'is reported with its root cause',
    'False',
    /^its sandbox cannot be created on rack-1: .*429 Too Many Requests$/,
  ],
  ['is no longer reported once the sandbox exists', 'True', /^it is starting on rack-1$/],
])('a failure to create a pod’s sandbox %s', async (_, hasSandbox, why) => {
  const conditions = [{ type: 'PodReadyToStartContainers', status: hasSandbox }]
  const [app] = await appsOf({
    deployments: [workload('till')],
    pods: [pod('till', 'rack-1', { status: { ...waiting('ContainerCreating'), conditions } })],
    events: [sandboxFailure('till-rack-1')],
  })
  expect(app?.why).toMatch(why)
})

it('a new app whose detached pod uses up its quota after a failover counts as down, and the status names that pod', async () => {
  const message =
    'pods "till-c84b46f7d-x" is forbidden: exceeded quota: budget, requested: requests.memory=64Mi'
  const till = {
    ...workload('till', 1, { age: 60 }),
    status: { conditions: [{ type: 'ReplicaFailure', status: 'True', message }] },
  }
  const metadata = {
    ownerReferences: [],
    labels: { 'muster.dev/released': 'c84b46f7d' },
    annotations: { 'muster.dev/released': 'till-c84b46f7d' },
  }
  expect(
    await appsOf({ deployments: [till], pods: [pod('till', 'rack-2', { metadata })] }, 'rack-2'),
  ).toMatchObject([
    {
      ready: 0,
      isStarting: false,
      why: 'its old pod on rack-2 uses up the ResourceQuota budget: raise the quota, or run `kubectl -n shop delete pod --force till-rack-2`',
    },
  ])
})
