import { describe, expect, it } from 'vitest'
import { planDrainPass } from '../../../../src/core/rollouts/drain-pass.ts'
import { evictionHoldsOn } from '../../../../src/core/status/apps/disruption.ts'
import { CORDONED_ANNOTATION } from '../../../../src/host/distribution/kubernetes/nodes/drain.ts'
import { findUnderReplicatedApps } from '../../../../src/host/observe/health/under-replicated-apps.ts'
import {
  apiOf,
  appsOf,
  indexOf,
  kubernetesNode,
  type Lists,
  localVolume,
  members,
  named,
  pod,
  specWithClaim,
  UNREADY,
  waiting,
  workload,
} from './kubernetes.ts'

const UNSCHEDULABLE = { conditions: [{ type: 'PodScheduled', status: 'False' }] }

const cordoned = (name: string, by: 'muster' | 'owner') => ({
  ...kubernetesNode(name),
  metadata: { name, annotations: by === 'muster' ? { [CORDONED_ANNOTATION]: 'for a reboot' } : {} },
  spec: { unschedulable: true },
})

describe('between two machines, a rollout', () => {
  const lacking = (lists: Lists) => findUnderReplicatedApps(apiOf(lists), members(), async () => [])
  const app = (name: string, count: number) => ({
    ...workload(name, count),
    status: { observedGeneration: 1, desiredNumberScheduled: count },
  })

  it('finds the workloads that lack ready pods, and those whose missing pod is starting', async () => {
    const found = await lacking({
      deployments: [app('whole', 1), app('slow', 2), app('broken', 2), app('off', 0), workload('new')],
      statefulsets: [app('database', 1)],
      daemonsets: [app('logs', 3), app('nowhere', 0)],
      pods: [
        ...['whole', 'slow', 'broken'].map((name) => pod(name, 'rack-1')),
        pod('slow', 'rack-2', { status: UNREADY }),
        pod('broken', 'rack-2', { status: waiting('ErrImagePull') }),
      ],
    })
    expect(found.short).toEqual(['shop/slow', 'shop/broken', 'shop/database', 'shop/logs'])
    expect(found.starting).toEqual(['shop/slow'])
  })

  const budget = (currentHealthy: number, expectedPods: number, spec: object = {}) => ({
    metadata: named('db'),
    spec: { minAvailable: 1, selector: { matchLabels: { app: 'db' } }, ...spec },
    status: { desiredHealthy: 1, currentHealthy, expectedPods },
  })
  const READY = pod('db', 'rack-1', { kind: 'Cluster' })
  const STARTING = pod('db', 'rack-2', { kind: 'Cluster', status: UNREADY })
  const FAILED = pod('db', 'rack-3', { kind: 'Cluster', status: { phase: 'Failed' } })
  const JOB = pod('db', 'rack-2', { kind: 'Job', status: UNREADY })
  const ended = (kind: string) =>
    pod('db', 'rack-3', { kind, spec: { restartPolicy: 'Never' }, status: { phase: 'Succeeded' } })
  const JOB_SELECTOR = { selector: { matchLabels: { 'batch.kubernetes.io/job-name': 'db' } } }

  it.each([
    ['a pod that is not ready', budget(1, 2), [READY, STARTING]],
    ['a pod that is not ready, beside a failed pod', budget(1, 3), [READY, STARTING, FAILED]],
    ['fewer pods than its controller wants', budget(1, 2, { minAvailable: '50%' }), [READY, FAILED]],
  ])('waits for a PodDisruptionBudget with %s', async (_, unmet, pods) => {
    const found = await lacking({ poddisruptionbudgets: [unmet], pods })
    expect(found).toMatchObject({ short: ['shop/db'], emptyBudgets: [] })
  })

  it.each([
    ['only ready pods', budget(1, 1), [READY]],
    ['a ready pod and a failed pod', budget(1, 2), [READY, FAILED]],
    ['a Job that has succeeded', budget(0, 1), [ended('Job')]],
    ['a Job that is starting again', budget(0, 2), [ended('Job'), JOB]],
    ['a finished pod of a workflow', budget(0, 1), [ended('Workflow')]],
    ['a Job that was deleted', budget(0, 0, JOB_SELECTOR), []],
    ['no selector', budget(0, 0, { selector: null }), []],
  ])('does not wait for a PodDisruptionBudget with %s', async (_, met, pods) => {
    expect((await lacking({ poddisruptionbudgets: [met], pods })).short).toEqual([])
  })

  it.each([
    ['no pod', []],
    ['only a failed pod', [FAILED]],
  ])('waits a limited time for a PodDisruptionBudget with %s', async (_, pods) => {
    const found = await lacking({ poddisruptionbudgets: [budget(0, pods.length)], pods })
    expect(found).toMatchObject({ short: ['shop/db'], emptyBudgets: ['shop/db'] })
  })
})

describe('the drain of rack-1', () => {
  const HERE = pod('till', 'rack-1')
  const STARTING = pod('till', 'rack-2', { status: UNREADY })
  const YOUNGER = pod('till', 'rack-2', { age: 60 })
  const drained = [cordoned('rack-2', 'muster')]

  async function passAfter(seconds: number, lists: Lists, inMaintenance: string[] = []) {
    const index = await indexOf({ deployments: [workload('till', 2)], ...lists })
    const value = evictionHoldsOn('rack-1', index, inMaintenance)
    return planDrainPass(
      { state: 'known', value },
      { machine: 'rack-1', waitedMs: 1_000 * seconds, timeoutMs: 1 },
    )
  }

  it.each<[number, string, Lists, string[]?]>([
    [0, 'another machine has a ready replica', { pods: [HERE, YOUNGER] }],
    [0, 'the app wants only one replica', { pods: [HERE], deployments: [workload('till')] }],
    [
      0,
      'the other replica is on a machine that an owner cordoned',
      { pods: [HERE, YOUNGER], nodes: [kubernetesNode('rack-1'), cordoned('rack-2', 'owner')] },
    ],
    [
      300,
      'an owner cordoned the other replica’s machine, and muster drains it',
      { pods: [HERE, YOUNGER], nodes: [cordoned('rack-2', 'owner')] },
      ['rack-2'],
    ],
    [300, 'the other replica is starting', { pods: [HERE, STARTING] }],
    [300, 'the other replica has not been created yet', { pods: [HERE] }],
    [300, 'a younger replica is on another drained machine', { pods: [HERE, YOUNGER], nodes: drained }],
    [
      30,
      'an older replica is on another drained machine',
      { pods: [HERE, pod('till', 'rack-2', { age: 9_000 })], nodes: drained },
    ],
    [
      30,
      'the other replica cannot be scheduled',
      { pods: [HERE, pod('till', null, { status: UNSCHEDULABLE })] },
    ],
    [
      300,
      'the other replica cannot be scheduled during another drain',
      { pods: [HERE, pod('till', null, { status: UNSCHEDULABLE })], nodes: drained },
    ],
  ])('evicts a ready pod after %i s if %s', async (seconds, _, lists, inMaintenance) => {
    for (const waited of [0, 29, 30, 299, 300])
      expect((await passAfter(waited, lists, inMaintenance)).mayEvict('till-rack-1')).toBe(waited >= seconds)
  })

  it('keeps the last replica if Kubernetes still reports a pod on a lost machine as ready', async () => {
    const index = await indexOf({ deployments: [workload('till', 2)], pods: [HERE, YOUNGER] }, 'rack-2')
    expect(evictionHoldsOn('rack-1', index, [])).toMatchObject([
      { uid: 'till-rack-1', cause: 'last-replica' },
    ])
  })

  it('evicts only one of two replicas that are both on the machine', async () => {
    const pods = [HERE, pod('till', 'rack-1', { age: 60, metadata: { uid: 'second' } })]
    expect(['till-rack-1', 'second'].filter((await passAfter(0, { pods })).mayEvict)).toEqual(['second'])
  })

  it('names the app while it waits, and when it stops waiting', async () => {
    const pods = [HERE, STARTING]
    expect((await passAfter(0, { pods })).waitReason).toBe(
      'waits up to 5 min for another ready replica of shop/till',
    )
    expect((await passAfter(300, { pods })).warnings).toEqual([
      'stopped waiting for another ready replica of shop/till',
    ])
  })

  it('evicts nothing while the apps’ state is unknown, until a longer drain timeout has passed', () => {
    const passAt = (waitedMs: number) =>
      planDrainPass({ state: 'unknown', reason: '' }, { machine: 'rack-1', waitedMs, timeoutMs: 600_000 })
    expect([599_000, 600_000].map((ms) => passAt(ms).mayEvict('any'))).toEqual([false, true])
    expect(passAt(600_000).warnings).toEqual([
      'stopped waiting for Kubernetes to report the status of the apps',
    ])
  })

  const requires = (term: object) => ({
    affinity: {
      nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms: [term] } },
    },
  })
  const gpu = (operator: string, values?: string[]) =>
    requires({ matchExpressions: [{ key: 'gpu', operator, values }] })

  it.each<[boolean, object, object[]?]>([
    [true, gpu('In', ['2'])],
    [true, gpu('Exists')],
    [true, gpu('Gt', ['1'])],
    [false, gpu('NotIn', ['3'])],
    [true, requires({ matchFields: [{ key: 'metadata.name', operator: 'In', values: ['rack-1'] }] })],
    [true, {}, [{ key: 'CriticalAddonsOnly', effect: 'NoExecute' }]],
    [false, { tolerations: [{ operator: 'Exists' }] }, [{ key: 'CriticalAddonsOnly', effect: 'NoExecute' }]],
  ])('warns about an owner’s cordon (%s) for a pod with %j', async (warns, spec, taints = []) => {
    const { warnings } = await passAfter(0, {
      deployments: [{ ...workload('till'), spec: { template: { spec } } }],
      pods: [HERE],
      nodes: [
        { ...cordoned('rack-1', 'owner'), metadata: { name: 'rack-1', labels: { gpu: '2' } } },
        kubernetesNode('rack-2', 'True', taints),
      ],
    })
    expect(warnings.join().includes('kubectl uncordon rack-1')).toBe(warns)
  })

  it('warns before it evicts a pod that an owner’s cordon keeps from its volume, and the status then names the fix', async () => {
    const spec = specWithClaim('data')
    const lists = {
      deployments: [workload('till')],
      pods: [pod('till', 'rack-1', { spec })],
      persistentvolumes: [localVolume('data', 'rack-1')],
      nodes: [cordoned('rack-1', 'owner'), kubernetesNode('rack-2')],
    }
    const { warnings, mayEvict } = await passAfter(0, lists)
    expect(warnings).toEqual([
      'evicts shop/till, which cannot return until you run `kubectl uncordon rack-1`',
    ])
    expect(mayEvict('till-rack-1')).toBe(false)
    expect((await passAfter(0, { ...lists, nodes: [cordoned('rack-1', 'muster')] })).warnings).toEqual([])
    const [app] = await appsOf({ ...lists, pods: [pod('till', null, { spec, status: UNSCHEDULABLE })] })
    expect(app?.why).toBe('it needs rack-1, which is cordoned: run `kubectl uncordon rack-1`')
  })
})
