/** Checks which claims fail over together, and to which machines. */
import { describe, expect, it } from 'vitest'
import { parseQuantity } from '../../../src/core/kubernetes/quantity.ts'
import { findFailoverGroups } from '../../../src/features/volumes/core/failover-groups.ts'
import { judgeStandbys } from '../../../src/features/volumes/core/pairing-actions.ts'
import { FAILOVER_ANNOTATION, parseBackupPolicy } from '../../../src/features/volumes/core/policy.ts'
import type { LocalVolume } from '../../../src/features/volumes/core/record.ts'
import { readPodsAndNodes } from '../../../src/features/volumes/kubernetes/failover-groups.ts'
import { defined } from '../../defined.ts'
import { factsOf } from './pairing-fixtures.ts'

const HOSTNAME = 'kubernetes.io/hostname'

const volume = (name: string, machine = 'a', failover = 'true'): LocalVolume => ({
  name: `pv-${name}`,
  claim: `default/${name}`,
  machine,
  path: `/data/${name}`,
  object: {},
  policy: parseBackupPolicy({ [FAILOVER_ANNOTATION]: failover }),
  record: null,
})

const node = (name: string, { spec = {}, status = {}, labels = {} } = {}) => ({
  metadata: { name, labels: { [HOSTNAME]: name, ...labels } },
  spec,
  status: {
    conditions: [{ type: 'Ready', status: 'True' }],
    allocatable: { cpu: '2', memory: '4Gi', pods: '110' },
    nodeInfo: { architecture: 'amd64' },
    ...status,
  },
})

const mounts = (...claims: string[]) =>
  claims.map((name) => ({ name, persistentVolumeClaim: { claimName: name } }))
const container = (fields: object = {}) => ({ name: 'app', image: 'till:1', ...fields })
const requesting = (requests: object) => ({ containers: [container({ resources: { requests } })] })

const pod = (name: string, spec: object = {}, metadata: object = {}, status: object = {}) => ({
  metadata: {
    name,
    namespace: 'default',
    labels: { app: name },
    ownerReferences: [{ kind: 'ReplicaSet', name, controller: true }],
    ...metadata,
  },
  spec: { nodeName: 'a', containers: [container()], volumes: mounts('till'), ...spec },
  status,
})
const neighbour = (spec: object = {}, metadata: object = {}, status: object = {}) =>
  pod('web', { nodeName: 'b', volumes: [], ...spec }, metadata, status)

const affinity = (kind: string, app: string, term: object = {}) => ({
  affinity: {
    [kind]: {
      requiredDuringSchedulingIgnoredDuringExecution: [
        { labelSelector: { matchLabels: { app } }, topologyKey: HOSTNAME, ...term },
      ],
    },
  },
})

const workload = (spec: object, fields: object = {}) => ({
  metadata: { name: 'till', namespace: 'default' },
  spec: { template: { spec: { containers: [container()], ...spec } }, ...fields },
})

type Objects = Readonly<Record<string, readonly object[]>>

async function read(objects: Objects, volumes = [volume('till')]) {
  const lists: Objects = { nodes: [node('a'), node('b'), node('c')], pods: [pod('till')], ...objects }
  const request = async (_: string, path: string): Promise<string> =>
    JSON.stringify({ items: lists[/(\w+)\?/.exec(path)?.[1] ?? ''] ?? [] })
  const { pods, nodes } = await readPodsAndNodes({ request }, volumes)
  const disk = (path: string) => ({ exists: path !== '/dev/ttyUSB0' })
  const facts = factsOf({ volumes, pods, nodes, pairings: [], disks: { b: disk } })

  return findFailoverGroups(volumes, pods, nodes).map((group) => {
    const { usable, obstacle } = group.obstacle
      ? { usable: [], obstacle: group.obstacle }
      : judgeStandbys(group, facts)
    return { ...group, candidates: usable, obstacle }
  })
}
const readOne = async (...input: Parameters<typeof read>) => defined((await read(...input))[0])
const withB = (fields: Parameters<typeof node>[1]): Objects => ({
  nodes: [node('a'), node('b', fields), node('c')],
})

it.for([
  [{}, false, false],
  [{ [FAILOVER_ANNOTATION]: 'True' }, true, false],
  [{ [FAILOVER_ANNOTATION]: 'false' }, false, false],
  [{ [FAILOVER_ANNOTATION]: 'yes' }, false, true],
  [{ [FAILOVER_ANNOTATION]: 'true', 'muster.dev/backup': 'none' }, true, false],
] as const)('reads failover from the annotations %j', ([annotations, hasFailover, isMistake]) => {
  expect(parseBackupPolicy(annotations)).toMatchObject({
    hasFailover,
    annotationError: isMistake ? expect.stringContaining(FAILOVER_ANNOTATION) : null,
  })
})

it.for([
  ['500m', 0.5],
  ['1.5Ki', 1_536],
  ['2G', 2e9],
  ['1e3', 1_000],
  ['1E', 1e18],
  ['much', null],
] as const)('parses the quantity %s', ([text, value]) => {
  expect(parseQuantity(text)).toBe(value)
})

describe('failover groups', () => {
  it('cost no request without an annotated claim', async () => {
    const request = (): Promise<string> => Promise.reject(new Error('unexpected request'))

    expect(await readPodsAndNodes({ request }, [])).toEqual({ pods: [], nodes: [] })
  })

  it('join the claims that share pods, also through another claim', async () => {
    const pods = [pod('one', { volumes: mounts('z', 'x') }), pod('two', { volumes: mounts('z', 'w') })]

    const groups = await read({ pods }, [volume('w'), volume('x'), volume('y'), volume('z')])

    expect(groups.map(({ volumes }) => volumes.map(({ name }) => name))).toEqual([
      ['pv-w', 'pv-x', 'pv-z'],
      ['pv-y'],
    ])
    expect(groups).toMatchObject([
      { machine: 'a', candidates: ['b', 'c'], hasPods: true, hasRunningPod: true },
      { candidates: ['b', 'c'], hasPods: false, hasRunningPod: false },
    ])
  })

  it('prefer a machine that has the images', async () => {
    const nodes = [
      node('a'),
      node('b'),
      node('c', { status: { images: [{ names: ['docker.io/library/till:1'] }] } }),
    ]

    expect((await readOne({ nodes })).candidates).toEqual(['c', 'b'])
  })

  it('keep their candidates while the machine is dead and the pod is being replaced', async () => {
    const dead = node('a', {
      spec: { unschedulable: true, taints: [{ key: 'muster.dev/lost', effect: 'NoSchedule' }] },
      status: { conditions: [] },
    })
    const spec = {
      ...requesting({ cpu: '1500m' }),
      ...affinity('podAntiAffinity', 'till', { topologyKey: 'zone' }),
    }
    const terminating = pod('till', spec, { deletionTimestamp: '2027-01-01T00:00:00Z' })
    const pending = pod('till', { ...spec, nodeName: undefined })
    const nodes = [dead, node('b')].map((n) => ({
      ...n,
      metadata: { ...n.metadata, labels: { zone: 'shop' } },
    }))

    for (const pods of [[terminating], [terminating, pending], [pending]]) {
      expect(await readOne({ nodes, pods })).toMatchObject({
        candidates: ['b'],
        hasRunningPod: false,
        isCordoned: true,
      })
    }
  })

  it('use the template of a StatefulSet that has no pod', async () => {
    const volumeClaimTemplates = ['data', 'log'].map((name) => ({ metadata: { name } }))
    const statefulsets = [workload({ nodeSelector: { [HOSTNAME]: 'c' } }, { volumeClaimTemplates })]
    const volumes = ['data-till-0', 'data-till-1', 'log-till-0'].map((name) => volume(name))

    expect(await read({ pods: [], statefulsets }, volumes)).toMatchObject([
      { volumes: [{ name: 'pv-data-till-0' }, { name: 'pv-log-till-0' }], candidates: ['c'], hasPods: false },
      { obstacle: { message: expect.stringContaining('also uses default/log-till-1') } },
    ])
  })
})

describe('a machine', () => {
  const TAINT = { spec: { taints: [{ key: 'gpu', effect: 'NoSchedule' }] } }
  const HOST_PORT = { containers: [container({ ports: [{ containerPort: 1, hostPort: 80 }] })] }
  const NOT_B = {
    nodeSelectorTerms: [{ matchExpressions: [{ key: HOSTNAME, operator: 'NotIn', values: ['b'] }] }],
  }
  const withDevice = (fields: object): Objects => ({
    pods: [
      pod('till', {
        volumes: [...mounts('till'), { name: 'usb', hostPath: { path: '/dev/ttyUSB0', ...fields } }],
      }),
    ],
  })
  const init = (cpu: string, restartPolicy?: string) =>
    container({ restartPolicy, resources: { limits: { cpu } } })

  it.for<[string, Objects]>([
    ['is not ready', withB({ status: { conditions: [] } })],
    ['is cordoned', withB({ spec: { unschedulable: true } })],
    ['has a taint', withB(TAINT)],
    ['is marked as failed', withB({ spec: { taints: [{ key: 'muster.dev/lost', effect: 'NoSchedule' }] } })],
    ['has another architecture', withB({ status: { nodeInfo: { architecture: 'arm64' } } })],
    [
      'has too many pods',
      { ...withB({ status: { allocatable: { pods: '1' } } }), pods: [pod('till'), neighbour()] },
    ],
    ['lacks a label', { pods: [pod('till'), pod('report', { nodeSelector: { [HOSTNAME]: 'c' } })] }],
    [
      'fails the node affinity',
      {
        pods: [
          pod('till', {
            affinity: { nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: NOT_B } },
          }),
        ],
      },
    ],
    [
      'lacks memory',
      { pods: [pod('till', requesting({ memory: '2Gi' })), neighbour(requesting({ memory: '2049Mi' }))] },
    ],
    [
      'lacks CPU for an init container beside a sidecar',
      {
        pods: [
          pod('till', { initContainers: [init('1', 'Always'), init('0.6')] }),
          neighbour(requesting({ cpu: '0.5' })),
        ],
      },
    ],
    ['lacks a device', withDevice({})],
    ['lacks a device that has a type', withDevice({ type: 'CharDevice' })],
    ['uses the host port', { pods: [pod('till', HOST_PORT), neighbour(HOST_PORT)] }],
    [
      'runs a pod that the app avoids',
      { pods: [pod('till', affinity('podAntiAffinity', 'web')), neighbour()] },
    ],
    [
      'runs a pod that avoids the app',
      { pods: [pod('till'), neighbour(affinity('podAntiAffinity', 'till'))] },
    ],
    [
      'runs a pod that the app may avoid',
      {
        pods: [
          pod(
            'till',
            affinity('podAntiAffinity', 'web', { namespaceSelector: { matchLabels: { team: 'x' } } }),
          ),
          neighbour({}, { namespace: 'other' }),
        ],
      },
    ],
    [
      'lacks a pod that the app needs',
      { pods: [pod('till', affinity('podAffinity', 'web')), neighbour({ nodeName: 'c' })] },
    ],
    [
      'lacks an image that is never pulled',
      {
        nodes: [
          node('a'),
          node('b'),
          node('c', { status: { images: [{ names: ['docker.io/library/till:1'] }] } }),
        ],
        pods: [pod('till', { containers: [container({ imagePullPolicy: 'Never' })] })],
      },
    ],
  ])('is no candidate if it %s', async ([, objects]) => {
    expect(await readOne(objects)).toMatchObject({ candidates: ['c'], obstacle: null })
  })

  it.for<[string, Objects]>([
    [
      'the pod tolerates its taint',
      { ...withB(TAINT), pods: [pod('till', { tolerations: [{ key: 'gpu', operator: 'Exists' }] })] },
    ],
    [
      'the requests just fit',
      { pods: [pod('till', requesting({ cpu: '1100m' })), neighbour(requesting({ cpu: '0.9' }))] },
    ],
    [
      'its other pod has finished',
      { pods: [pod('till', HOST_PORT), neighbour(HOST_PORT, {}, { phase: 'Succeeded' })] },
    ],
    [
      'the avoided pod is in another namespace',
      { pods: [pod('till', affinity('podAntiAffinity', 'web')), neighbour({}, { namespace: 'other' })] },
    ],
    ['the needed pod moves too', { pods: [pod('till', affinity('podAffinity', 'report')), pod('report')] }],
    [
      'the pod reads /etc/localtime',
      {
        pods: [
          pod('till', { volumes: [...mounts('till'), { name: 'tz', hostPath: { path: '/etc/localtime' } }] }),
        ],
      },
    ],
  ])('is a candidate if %s', async ([, objects]) => {
    expect((await readOne(objects)).candidates).toEqual(['b', 'c'])
  })
})

describe('no failover is possible if', () => {
  const TWO_CLAIMS = { pods: [pod('till', { volumes: mounts('till', 'log') })] }
  const withHostPath = (hostPath: object, volumeMounts: object[]): Objects => ({
    pods: [
      pod('till', {
        containers: [container({ volumeMounts })],
        volumes: [...mounts('till'), { name: 'x', hostPath }],
      }),
    ],
  })

  it.for<[string, Objects, LocalVolume?]>([
    ['default/log, which does not fail over', TWO_CLAIMS, volume('log', 'a', 'false')],
    ['default/log, which is not a local volume', TWO_CLAIMS],
    ['are on different machines', TWO_CLAIMS, volume('log', 'b')],
    ['has no controller', { pods: [pod('till', {}, { ownerReferences: [] })] }],
    [
      'belongs to a DaemonSet',
      { pods: [pod('till', {}, { ownerReferences: [{ kind: 'DaemonSet', name: 'x', controller: true }] })] },
    ],
    [
      'the Deployment default/till is pinned to a',
      { deployments: [workload({ nodeName: 'a', volumes: mounts('till') })] },
    ],
    ['uses the scheduler mine', { pods: [pod('till', { schedulerName: 'mine' })] }],
    [
      'uses topologySpreadConstraints',
      { pods: [pod('till', { topologySpreadConstraints: [{ whenUnsatisfiable: 'DoNotSchedule' }] })] },
    ],
    ['has the volume "x"', withHostPath({ path: '/srv' }, [{ name: 'x' }])],
    ['b has too little example.com/gpu', { pods: [pod('till', requesting({ 'example.com/gpu': 1 }))] }],
    ['no other machine can take the volume', { nodes: [node('a')] }],
  ])('the obstacle says "%s" (%#)', async ([message, objects, otherVolume]) => {
    const group = await readOne(objects, [volume('till'), ...(otherVolume ? [otherVolume] : [])])

    expect(group).toMatchObject({ candidates: [], obstacle: { message: expect.stringContaining(message) } })
  })
})
