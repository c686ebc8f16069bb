import { expect, it, vi } from 'vitest'
import { fullImageName, hasSpaceForImages } from '../../../src/core/status/apps/images.ts'
import { listRisks } from '../../../src/core/status/apps/risks.ts'
import {
  nextPull,
  PULL_POD_NAME,
  postponePull,
  type TriedPulls,
} from '../../../src/features/placement/core/image-pulls.ts'
import { endPull } from '../../../src/features/placement/pull-images.ts'
import {
  indexOf,
  kubernetesNode,
  pod,
  specWithClaim,
  waiting,
  workload,
} from '../../host/observe/health/kubernetes.ts'

function nodeWith(name: string, ...images: string[]) {
  const node = kubernetesNode(name)
  return {
    ...node,
    status: { ...node.status, images: ['pause', ...images].map((image) => ({ names: [image] })) },
  }
}
const tillWith = (imagePullPolicy: string, more = {}) => ({
  deployments: [workload('till')],
  pods: [pod('till', 'rack-1', { spec: { containers: [{ image: 'till:3', imagePullPolicy }], ...more } })],
  nodes: [nodeWith('rack-1'), nodeWith('rack-2', 'docker.io/library/till:3'), nodeWith('rack-3')],
})
const TILL = tillWith('IfNotPresent')

it('muster pre-pulls an app’s container image onto a machine that lacks the image, and tries again an hour later if the image is still missing', async () => {
  const index = await indexOf(TILL)
  let tried: TriedPulls = new Map()
  const machines = [0, 1, 59, 60].map((minutes) => {
    const next = nextPull(tried, index, true, minutes * 60_000)
    tried = next.tried
    return next.action.kind === 'begin' ? next.action.missing.machine : null
  })
  expect(machines).toEqual(['rack-3', null, null, 'rack-3'])
})

it('a machine whose disk was too full for an image is checked again after a minute, and other machines get the image meanwhile', async () => {
  const index = await indexOf({
    ...TILL,
    nodes: ['rack-1', 'rack-2', 'rack-3'].map((name) => nodeWith(name)),
  })
  let tried: TriedPulls = new Map()
  const machines = [0, 3, 59, 60].map((seconds) => {
    const next = nextPull(tried, index, true, seconds * 1_000)
    tried = next.tried
    if (next.action.kind !== 'begin') return null
    const { missing } = next.action
    if (missing.machine === 'rack-2') tried = postponePull(tried, missing, seconds * 1_000)
    return missing.machine
  })
  expect(machines).toEqual(['rack-2', 'rack-3', null, 'rack-2'])
})

const crowdedNode = nodeWith('rack-3', ...Array.from({ length: 49 }, (_, n) => `large-${n}`))

it.each([
  ['pre-pulls an app’s image onto other machines by default', TILL, 'begin', 'images are missing on rack-3'],
  [
    'reports which machines lack an app’s image, but pulls nothing, if the imagePullPolicy is Never',
    tillWith('Never'),
    'none',
    'images are missing on rack-3',
  ],
  [
    'suggests IfNotPresent, and pre-pulls no image, if an app’s imagePullPolicy is Always',
    tillWith('Always'),
    'none',
    'set `imagePullPolicy: IfNotPresent`',
  ],
  [
    'does not pre-pull the image of an app that has a volume',
    tillWith('IfNotPresent', specWithClaim('data')),
    'none',
    undefined,
  ],
  [
    'pre-pulls an app’s image, without reporting the image as missing, if a Node’s `status.images` is truncated',
    { ...TILL, nodes: [nodeWith('rack-1'), crowdedNode] },
    'begin',
    undefined,
  ],
])('to prepare for failover, muster %s', async (_, lists, kind, why) => {
  const index = await indexOf(lists)
  expect(nextPull(new Map(), index, true, 0).action.kind).toBe(kind)
  expect(listRisks(index)[1]).toBe(why && `shop/till cannot move without the registry: ${why}`)
})

it.each([
  ['waits if the pod is in ContainerCreating', waiting('ContainerCreating'), true, [], 'wait'],
  ['ends the attempt if the pod has failed', { phase: 'Failed' }, true, [], 'end'],
  ['ends the attempt if the pod reports ErrImagePull', waiting('ErrImagePull'), true, [], 'end'],
  ['gives up if the pod’s machine is unreachable', waiting('ContainerCreating'), true, ['rack-3'], 'end'],
  ['ends the attempt if a rollout is in progress', waiting('ContainerCreating'), false, [], 'end'],
])(
  'while a helper pod pre-pulls a container image, muster %s',
  async (_, status, mayPull, unreachable, kind) => {
    const pulling = pod('pull', 'rack-3', { status, metadata: { name: PULL_POD_NAME, ownerReferences: [] } })
    const index = await indexOf({ ...TILL, pods: [...TILL.pods, pulling] }, ...unreachable)
    expect(nextPull(new Map(), index, mayPull, 0).action.kind).toBe(kind)
  },
)

it('container images are pre-pulled until their own disk is 80 % full, however full other disks are', () => {
  const disks = [{ path: '/boot', used: 0.9 }]
  expect([0.79, 0.8].map((imageDiskUsed) => hasSpaceForImages({ imageDiskUsed, disks }))).toEqual([
    true,
    false,
  ])
})

it('container images are pre-pulled onto a machine that names no image disk only if none of its disks is 80 % full', () => {
  expect([0.79, 0.8].map((used) => hasSpaceForImages({ disks: [{ path: '/', used }] }))).toEqual([
    true,
    false,
  ])
})

it.each([
  ['nginx', 'docker.io/library/nginx:latest'],
  ['docker.io/nginx:1.27', 'docker.io/library/nginx:1.27'],
  ['index.docker.io/shop/till:3', 'docker.io/shop/till:3'],
  ['shop/till:3@sha256:5c2f', 'docker.io/shop/till@sha256:5c2f'],
  ['registry:5000/till', 'registry:5000/till:latest'],
  ['localhost/till:3', 'localhost/till:3'],
])('the image name %s is normalised to %s, as in containerd', (image, name) => {
  expect(fullImageName(image)).toBe(name)
})

it('the pod of a failed pre-pull is deleted without a grace period, and its error is logged', async () => {
  const request = vi.fn(async (..._request: unknown[]) => '{}')
  const log = vi.fn()
  const failed = {
    namespace: 'shop',
    name: PULL_POD_NAME,
    uid: '1',
    machine: 'rack-3',
    images: [],
    failure: 'not found',
  }
  await endPull({ request }, failed as never, log)

  expect(request.mock.calls).toMatchObject([
    ['DELETE', `/api/v1/namespaces/shop/pods/${PULL_POD_NAME}`, { gracePeriodSeconds: 0 }],
  ])
  expect(log).toHaveBeenCalledWith(
    'warn',
    'image.not-pulled',
    expect.objectContaining({ message: 'not found' }),
  )
})
