import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest'
import type { ServingResult, ServingSpec } from '../../../src/core/serving/types.ts'
import {
  type Baseline,
  failedOutcome,
  PASSED,
  unknownOutcome,
  type WorkloadPod,
} from '../../../src/core/serving/verdict.ts'
import { watchEntryPoint } from '../../../src/host/serving/entry-point-watch.ts'
import type { NodeScan } from '../../../src/host/serving/node-scan.ts'
import { uniformPodNetwork } from '../../../src/host/serving/pod-probes.ts'
import { probeEntryPoint, probeVolumes } from '../../../src/host/serving/probes.ts'
import { type CheckedMachine, RolloutChecks } from '../../../src/host/serving/rollout-checks.ts'
import { isSandboxImage } from '../../../src/host/serving/serving.ts'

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
const HEALTHY: NodeScan = {
  skipAnnotation: '',
  testPod: { state: 'running', container: 'live', reason: '' },
  service: null,
  dns: null,
  peers: [],
  entryPoint: { host: '127.0.0.1', port: 80, nodePort: 30_080, balancer: null },
  volumes: [],
  pods: [TILL],
}
const till = (changes: Partial<WorkloadPod>): Partial<NodeScan> => ({ pods: [{ ...TILL, ...changes }] })
const NO_PODS = { testPod: { state: 'failing', reason: 'no runc' } } as const

/** Starts the serving checks before or after a change. If `state` is null, Kubernetes does not respond. */
function start(order: Partial<ServingSpec>, state: Partial<NodeScan> | null, stored: Baseline | null = null) {
  const results: ServingResult[] = []
  const machine = {
    hasKubernetes: (): boolean => true,
    sandboxImage: (): string | null => 'pause',
    isReady: (): boolean => true,
    scanNode: async (pod): Promise<NodeScan | null> =>
      state === null && pod !== null ? Promise.reject(new Error('timeout')) : { ...HEALTHY, ...state },
    runningContainers: async () => new Map([['live', '7']]),
    probeFromPod: async () => uniformPodNetwork(PASSED),
    probeEntryPoint: async () => PASSED,
    probeFromLan: vi.fn(async (_: number) => PASSED),
    probeVolumes,
    probeInbound: async () => PASSED,
    prerequisites: async () => ({ gateway: false, nameServer: true }),
    uncordon: vi.fn(async () => undefined),
    saveBaseline: vi.fn(async (_: Baseline) => undefined),
    withoutSecrets: (text) => text,
    report: (event) => event.kind === 'serving.result' && results.push(event.result),
    log: () => undefined,
  } satisfies CheckedMachine
  const checks = new RolloutChecks(machine, stored)
  const times = { baselineTimeoutMs: 45_000, deadlineMs: 600_000 }
  checks.apply({ change: 'a', phase: 'after', isTrial: true, revision: 0, ...times, ...order })
  const round = async (): Promise<ServingResult | undefined> => {
    vi.advanceTimersByTime(await checks.reconcile())
    return results.at(-1)
  }
  return { machine, checks, round }
}

/** Runs the serving checks before a change, and again after a simulated reboot. Returns the second result. */
async function change(
  before: Partial<NodeScan> | null,
  after: Partial<NodeScan> | null,
  { losesLastRequest = false, isTrial = true } = {},
) {
  const first = start({ phase: 'before', isTrial }, before)
  while (first.checks.awaitsBaseline) await first.round()
  const { machine, round } = start({ isTrial }, after, first.machine.saveBaseline.mock.lastCall?.[0])
  if (losesLastRequest) {
    await round()
    machine.scanNode = () => Promise.reject(new Error('timeout'))
  }
  return { ...(await round()), isUncordoned: machine.uncordon.mock.calls.length > 0 }
}

describe('if Kubernetes was unreachable during a machine’s pre-rollout health checks,', () => {
  test.each([
    ['no pod starts', NO_PODS],
    ['an app is not ready', till({ isReady: false })],
    ['Kubernetes does not answer', null],
  ] as const)('the new OS image is still rejected if %s after the upgrade', async (_, after) => {
    expect((await change(null, after)).failure).toContain('its result before the change is unknown')
  })

  test('serving checks that fail after a guarded command count as skipped, because there is no earlier result to compare', async () => {
    expect(await change(null, NO_PODS, { isTrial: false })).toMatchObject({
      failure: null,
      skipped:
        'pod, service, cross-node, packet-size, dns, same-node, inbound, egress (unknown before the change: Kubernetes does not answer: timeout)',
    })
  })
})

describe('a failure to save a machine’s pre-upgrade health check results', () => {
  test('delays the OS upgrade until the results are saved, and the status shows the reason for the delay', async () => {
    const { machine, checks, round } = start({ phase: 'before' }, {})
    machine.saveBaseline.mockRejectedValueOnce(new Error('ENOSPC'))
    expect((await round())?.failure).toBe('the serving checks cannot save their baseline: ENOSPC')
    expect(checks.awaitsBaseline).toBe(true)
    await round()
    expect(checks.awaitsBaseline).toBe(false)
  })

  test('does not delay an OS rollback or a guarded command', async () => {
    const { machine, checks, round } = start({ phase: 'before', isTrial: false }, {})
    machine.saveBaseline.mockRejectedValue(new Error('ENOSPC'))
    await round()
    expect(checks.awaitsBaseline).toBe(false)
  })
})

describe('without saved pre-upgrade health check results,', () => {
  test('a working OS image passes the health checks', async () => {
    expect(await start({}, {}).round()).toMatchObject({ failure: null, skipped: null })
  })

  test('a new OS image still fails the health checks if no pod starts within ten minutes', async () => {
    const { round } = start({}, NO_PODS)
    vi.advanceTimersByTime(600_000)
    expect(await round()).toMatchObject({ failure: expect.stringContaining('no runc'), isOverdue: true })
  })

  test('the app readiness check is skipped after an app has been unready for five minutes', async () => {
    const { round } = start({}, till({ isReady: false }))
    expect((await round())?.failure).toContain('default/till')
    vi.advanceTimersByTime(300_000)
    expect(await round()).toMatchObject({
      failure: null,
      skipped: 'workloads (unknown before the change: no baseline was recorded)',
    })
  })

  test('a machine that has no built-in containerd waits until it is ready before reporting the serving checks as skipped', async () => {
    const { machine, round } = start({}, {})
    machine.sandboxImage = () => null
    machine.isReady = () => false
    expect(await round()).toBeUndefined()
    machine.isReady = () => true
    expect(await round()).toMatchObject({
      failure: null,
      skipped: expect.stringContaining('volumes, workloads (no built-in containerd)'),
    })
  })
})

test.each([
  ['may', 'docker.io/rancher/mirrored-pause:3.10', true],
  ['may', 'registry.example.org:5000/pause:3.11', true],
  ['may not', 'registry.example.org:5000/shell:3.10', false],
  ['may not', 'registry.example.org:5001/pause:3.10', false],
  ['may not', 'example.org/rancher/mirrored-pause:3.10', false],
  ['may not', 'busybox', false],
])(
  'an agent’s health check pod %s use the image %s, given that only default pause images and the server’s own registry.example.org:5000/pause are allowed',
  (_, image, isAllowed) => {
    expect(isSandboxImage(image, 'registry.example.org:5000/pause:3.10', null)).toBe(isAllowed)
  },
)

test('a machine’s serving checks ask other servers to probe the machine’s NodePort over the LAN', async () => {
  const { machine, round } = start({ phase: 'before' }, {})
  await round()
  expect(machine.probeFromLan).toHaveBeenCalledWith(30_080)
})

describe('a machine’s health check after a rollout step', () => {
  test('reports both errors if a test pod fails to start and a later request to Kubernetes times out', async () => {
    expect((await change({}, NO_PODS, { losesLastRequest: true })).failure).toBe(
      'the pod check fails: a new pod does not start: no runc; now Kubernetes does not answer: timeout',
    )
  })

  test.each([
    ['no pod starts', NO_PODS, 'the pod check fails: a new pod does not start: no runc'],
    [
      'a previously ready app does not become ready again',
      till({ isReady: false }),
      'default/till is not ready again',
    ],
    [
      'an app’s pod is still marked as ready but its container is gone',
      till({ container: 'gone' }),
      'its container is not running',
    ],
    ['Kubernetes does not answer', null, 'Kubernetes does not answer'],
  ])('fails if %s', async (_, after, failure) => {
    expect((await change({}, after)).failure).toContain(failure)
  })

  test.each([
    [
      'an unready app was already unready before the step',
      till({ isReady: false }),
      till({ isReady: false }),
    ],
    ['an app has moved to another machine', {}, { pods: [] }],
    [
      'an app that is known to start slowly is running but not ready yet',
      till({ startupMs: 900_000 }),
      till({ isReady: false }),
    ],
  ])('passes if %s', async (_, before, after) => {
    expect(await change(before, after)).toMatchObject({ failure: null, skipped: null })
  })

  test.each([
    [
      'the serving checks that already failed before the step',
      'pod (failed before the change too: a new pod does not start: no runc); service, cross-node, packet-size, dns, same-node, inbound, egress (failed before the change too)',
      NO_PODS,
      NO_PODS,
    ],
    [
      'the checks that need a test pod, if the Node has no room for one',
      'pod, service, cross-node, packet-size, dns, same-node, inbound, egress (the Node is full)',
      {},
      { testPod: { state: 'full', reason: '' } },
    ],
    [
      'the "ingress" and "lan" checks, if no Ingress controller is ready',
      'ingress, lan (no ready Ingress controller)',
      {},
      { entryPoint: null },
    ],
    [
      'all serving checks, if the Node is annotated with muster.dev/skip-checks=all',
      'all (the Node has muster.dev/skip-checks)',
      {},
      { ...NO_PODS, skipAnnotation: 'all' },
    ],
    [
      'the checks that need a test pod, if the Node is annotated with muster.dev/skip-checks=pod',
      'pod, service, cross-node, packet-size, dns, same-node, inbound, egress (the Node has muster.dev/skip-checks)',
      {},
      { ...NO_PODS, skipAnnotation: 'pod' },
    ],
  ] as const)('passes but skips %s', async (_, skipped, before, after) => {
    expect(await change(before, after)).toMatchObject({ failure: null, skipped })
  })

  test('passes if Kubernetes was down before the step and works afterwards', async () => {
    expect((await change(null, {})).failure).toBeNull()
  })

  test('uncordons the Node if an unavailable admission webhook blocks the test pod, so that evicted pods can return', async () => {
    const testPod = { state: 'refused', reason: 'failed calling webhook' } as const
    expect(await change({}, { ...till({ isScheduled: false, isReady: false }), testPod })).toMatchObject({
      isUncordoned: true,
    })
  })

  test('uncordons the Node for an evicted pod that is still pending, provided that new pods can start on the machine', async () => {
    const evicted = till({ isScheduled: false, isReady: false, container: null })
    expect(await change({}, { ...evicted, ...NO_PODS })).toMatchObject({ isUncordoned: false })
    expect(await change({}, evicted)).toMatchObject({ isUncordoned: true })
  })
})

test.each([
  ['is not reported as down if at most two probes in a row fail', '..xx.xx.xx.', []],
  ['is not reported as recovered after only two successful probes in a row', 'xxx..x..x', ['refused']],
  [
    'is reported as down after three failed probes, and as up after three successful probes',
    'xxx...',
    ['refused', null],
  ],
])('the Ingress controller %s', async (_, rounds, expected) => {
  const [left, changes] = [[...rounds], [] as (string | null)[]]
  const round = watchEntryPoint({
    find: async () => HEALTHY.entryPoint,
    probe: async () => (left.shift() === 'x' ? failedOutcome('refused') : PASSED),
    onChange: (failure) => changes.push(failure),
  })
  while (left.length > 0) await round()
  expect(changes).toEqual(expected)
})

test('a new OS image fails its health check if the directory of a volume is missing after the reboot', async () => {
  const { failure } = await change({ volumes: ['/tmp'] }, { volumes: ['/tmp', '/unmounted/till'] })
  expect(failure).toMatch(/^the volumes check fails: .*\/unmounted\/till/)
})

test.each([
  [
    'is rejected for failing the packet-size check, which 0.4.0 did not have',
    'packet-size',
    'the packet-size check fails: timeout',
  ],
  ['is accepted despite failing the egress check, which 0.4.0 did not have', 'egress', null],
])('if muster 0.4.0 saved the pre-upgrade health results, a new OS image %s', async (_, check, failure) => {
  const outcomes = { pod: PASSED, service: PASSED, dns: PASSED, workloads: PASSED }
  const { machine, round } = start({}, {}, { change: 'a', image: 'pause', outcomes, workloads: [] })
  machine.probeFromPod = async () => ({ ...uniformPodNetwork(PASSED), [check]: failedOutcome('timeout') })
  expect(await round()).toMatchObject({ failure })
})

test.each([
  ['inbound', 'other servers cannot reach its pods', { probeInbound: async () => failedOutcome('') }],
  [
    'service',
    'the check can no longer run, for example without nsenter',
    { probeFromPod: async () => uniformPodNetwork(unknownOutcome('')) },
  ],
  ['system', 'no DNS server is configured any more', { prerequisites: async () => ({ nameServer: false }) }],
])('a machine fails the "%s" health check after an OS upgrade if %s', async (check, _, defect) => {
  const before = start({ phase: 'before' }, {})
  await before.round()
  const { machine, round } = start({}, {}, before.machine.saveBaseline.mock.lastCall?.[0])
  Object.assign(machine, defect)
  expect((await round())?.failure).toContain(`the ${check} check fails`)
})

test('muster repeats a pre-upgrade serving check whose first result is inconclusive', async () => {
  const { machine, checks, round } = start({ phase: 'before' }, {})
  machine.probeFromLan.mockResolvedValueOnce(unknownOutcome('no server answers'))
  while (checks.awaitsBaseline) await round()
  expect(machine.saveBaseline.mock.lastCall?.[0].outcomes.lan).toEqual(PASSED)
})

const WITHOUT_KUBERNETES = { hasKubernetes: () => false, sandboxImage: (): null => null }

test.each([
  ['Kubernetes', WITHOUT_KUBERNETES],
  ['a built-in containerd', { sandboxImage: (): null => null }],
  ['a Node', { scanNode: async () => null }],
])('a machine without %s accepts a new OS image only once its network is back', async (_, traits) => {
  const before = start({ phase: 'before' }, {})
  Object.assign(before.machine, traits, { prerequisites: async () => ({ address: true }) })
  await before.round()

  const { machine, round } = start({}, {}, before.machine.saveBaseline.mock.lastCall?.[0])
  Object.assign(machine, traits)
  expect((await round())?.failure).toMatch(/^the system check fails: .* IPv4 address/)
  machine.prerequisites = before.machine.prerequisites
  expect((await round())?.failure).toBeNull()
})

test.each([
  ['a new image, if its Node skips the check', { isTrial: true }, { skipAnnotation: 'system' }],
  ['a command, which it cannot check with pods', { isTrial: false }, {}],
])('a machine with its own container runtime may lose its gateway by %s', async (_, order, survey) => {
  const before = start({ ...order, phase: 'before' }, survey)
  Object.assign(before.machine, { sandboxImage: () => null, prerequisites: async () => ({ gateway: true }) })
  await before.round()

  const { machine, round } = start(order, survey, before.machine.saveBaseline.mock.lastCall?.[0])
  machine.sandboxImage = () => null
  expect((await round())?.failure).toBeNull()
})

test('a machine without Kubernetes accepts an upgrade from 0.8.0, which saved no baseline', async () => {
  const { machine, round } = start({}, {})
  Object.assign(machine, WITHOUT_KUBERNETES)
  expect(await round()).toMatchObject({ failure: null, skipped: null })
})

test('a machine with its own container runtime reports its lost network, although Kubernetes is then unreachable too', async () => {
  const before = start({ phase: 'before' }, {})
  Object.assign(before.machine, { sandboxImage: () => null, prerequisites: async () => ({ gateway: true }) })
  await before.round()

  const { machine, round } = start({}, {}, before.machine.saveBaseline.mock.lastCall?.[0])
  machine.scanNode = () => Promise.reject(new Error('timeout'))
  expect((await round())?.failure).toMatch(/^the system check fails: .*gateway/)
})

test('the pause image from before the reboot is used while containerd has no configuration yet', async () => {
  const { machine, round } = start(
    {},
    {},
    { change: 'a', image: 'pause:3.6', outcomes: { pod: PASSED }, workloads: [] },
  )
  machine.sandboxImage = () => null
  const survey = vi.spyOn(machine, 'scanNode')
  expect(await round()).toMatchObject({ failure: null })
  expect(survey.mock.calls).toEqual([[{ id: expect.any(String), image: 'pause:3.6' }], [null]])
})

test('the Ingress controller gets twelve probes instead of three while its load balancer pod is starting', async () => {
  const changes: (string | null)[] = []
  const round = watchEntryPoint({
    find: async () => ({ host: '127.0.0.1', port: 80, nodePort: 30_080, balancer: { host: null } }),
    probe: (entryPoint) => probeEntryPoint(entryPoint, null),
    onChange: (failure) => changes.push(failure),
  })
  for (let count = 0; count < 11; count++) await round()
  expect(changes).toEqual([])
  await round()
  expect(changes).toEqual(['the load balancer pod (svclb) is not ready'])
})
