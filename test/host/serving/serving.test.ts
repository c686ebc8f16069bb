import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest'
import type { ServingResult } from '../../../src/core/serving/state.ts'
import { type Baseline, failed, PASSED, type WorkloadPod } from '../../../src/core/serving/verdict.ts'
import { watchEntryPoint } from '../../../src/host/serving/entry-point-watch.ts'
import { wholePodNetwork } from '../../../src/host/serving/probes.ts'
import { type CheckedMachine, RolloutChecks } from '../../../src/host/serving/rollout-checks.ts'
import type { Survey } from '../../../src/host/serving/survey.ts'

beforeEach(() => void vi.useFakeTimers({ toFake: ['performance'] }))
afterEach(() => void vi.useRealTimers())

const TILL: WorkloadPod = {
  owner: 'default/till',
  isScheduled: true,
  isReady: true,
  container: 'live',
  startupMs: 1_000,
  reason: 'not ready',
}
const HEALTHY: Survey = {
  skipAnnotation: '',
  testPod: { state: 'running', container: 'live', reason: '' },
  service: null,
  dns: null,
  peers: [],
  entryPoint: { host: '127.0.0.1', port: 80, balancer: null },
  pods: [TILL],
}
const till = (changes: Partial<WorkloadPod>): Partial<Survey> => ({ pods: [{ ...TILL, ...changes }] })
const NO_PODS = { testPod: { state: 'failing', reason: 'no runc' } } as const

/** Runs both phases with a reboot in between. Null stands for a Kubernetes that does not answer. */
async function change(
  before: Partial<Survey> | null,
  after: Partial<Survey> | null,
  losesLastRequest = false,
) {
  let stored: Baseline | null = null
  const results: ServingResult[] = []
  const uncordon = vi.fn(async () => undefined)
  for (const [phase, state] of [
    ['before', before],
    ['after', after],
  ] as const) {
    const machine: CheckedMachine = {
      sandboxImage: () => 'pause',
      survey: async (pod) =>
        state === null && pod !== null ? Promise.reject(new Error('timeout')) : { ...HEALTHY, ...state },
      runningContainers: async () => new Map([['live', '7']]),
      probeFromPod: async () => wholePodNetwork(PASSED),
      probeEntryPoint: async () => PASSED,
      probeFromLan: async () => PASSED,
      uncordon,
      saveBaseline: async (baseline) => {
        stored = baseline
      },
      withoutSecrets: (text) => text,
      report: (event) => event.kind === 'serving.result' && results.push(event.result),
      log: () => undefined,
    }
    const checks = new RolloutChecks(machine, stored)
    checks.apply({ change: 'a', phase, revision: 0, baselineMs: 45_000, deadlineMs: 600_000 })
    do vi.advanceTimersByTime(await checks.reconcile())
    while (checks.awaitsBaseline)
    if (phase === 'after' && losesLastRequest) {
      machine.survey = () => Promise.reject(new Error('timeout'))
      await checks.reconcile()
    }
  }
  return { ...results.at(-1), isUncordoned: uncordon.mock.calls.length > 0 }
}

describe('a change', () => {
  test('keeps the cause of its failure when a later request to Kubernetes is lost', async () => {
    expect((await change({}, NO_PODS, true)).failure).toBe(
      'the pod check fails: a new pod does not start: no runc; now Kubernetes does not answer: timeout',
    )
  })

  test.each([
    ['no pod starts', NO_PODS, 'the pod check fails: a new pod does not start: no runc'],
    ['an app is not ready again', till({ isReady: false }), 'default/till is not ready again'],
    [
      'an app was only ready in the previous boot',
      till({ container: 'gone' }),
      'its container is not running',
    ],
    ['Kubernetes does not answer', null, 'Kubernetes does not answer'],
  ])('fails if %s', async (_, after, failure) => {
    expect((await change({}, after)).failure).toContain(failure)
  })

  test.each([
    ['an app was broken before', till({ isReady: false }), till({ isReady: false })],
    ['an app has moved away', {}, { pods: [] }],
    ['a slow app runs, but is not ready yet', till({ startupMs: 900_000 }), till({ isReady: false })],
  ])('passes if %s', async (_, before, after) => {
    expect(await change(before, after)).toMatchObject({ failure: null, skipped: null })
  })

  test.each([
    ['pod, service, cross-node, dns (failed before the change too)', NO_PODS, NO_PODS],
    ['pod, service, cross-node, dns (the Node is full)', {}, { testPod: { state: 'full', reason: '' } }],
    ['ingress, lan (no ready Ingress controller)', {}, { entryPoint: null }],
    ['all (the Node has muster.dev/skip-checks)', {}, { ...NO_PODS, skipAnnotation: 'all' }],
    [
      'pod, service, cross-node, dns (the Node has muster.dev/skip-checks)',
      {},
      { ...NO_PODS, skipAnnotation: 'pod' },
    ],
  ] as const)('passes, and reports that it skipped %s', async (skipped, before, after) => {
    expect(await change(before, after)).toMatchObject({ failure: null, skipped })
  })

  test('can repair a machine whose Kubernetes does not answer', async () => {
    expect((await change(null, {})).failure).toBeNull()
  })

  test('lets an evicted pod return if the test pod is refused, because it may be an admission webhook', async () => {
    const testPod = { state: 'refused', reason: 'failed calling webhook' } as const
    expect(await change({}, { ...till({ isScheduled: false, isReady: false }), testPod })).toMatchObject({
      isUncordoned: true,
    })
  })

  test('lets an evicted pod return only once the other checks pass', async () => {
    const evicted = till({ isScheduled: false, isReady: false, container: null })
    expect(await change({}, { ...evicted, ...NO_PODS })).toMatchObject({ isUncordoned: false })
    expect(await change({}, evicted)).toMatchObject({ isUncordoned: true })
  })
})

test.each([
  ['..xx.xx.xx.', []],
  ['xxx..x..x', ['refused']],
  ['xxx...', ['refused', null]],
])('the continuous check reports the rounds %s as %j', async (rounds, expected) => {
  const [left, changes] = [[...rounds], [] as (string | null)[]]
  const round = watchEntryPoint({
    find: async () => HEALTHY.entryPoint,
    probe: async () => (left.shift() === 'x' ? failed('refused') : PASSED),
    onChange: (failure) => changes.push(failure),
  })
  while (left.length > 0) await round()
  expect(changes).toEqual(expected)
})
