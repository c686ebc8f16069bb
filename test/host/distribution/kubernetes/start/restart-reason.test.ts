import { expect, it } from 'vitest'
import {
  type LastStart,
  readLastStartWithCa,
  recordStart,
} from '../../../../../src/host/distribution/kubernetes/start/last-start.ts'
import { restartReason } from '../../../../../src/host/distribution/kubernetes/start/restart-reason.ts'
import { testDirectory } from '../../../../directories.ts'
import { CA_HASH, k3sOrder, MACHINE } from '../../k3s/fixtures.ts'

const STARTED: LastStart = {
  role: 'agent',
  name: 'ada',
  revision: 1,
  digest: '0'.repeat(64),
  k3s: 'v1.33.10+k3s1',
  target: '10.86.0.2',
  artefacts: [],
  before: [],
}

function temporary(): string {
  const directory = testDirectory()
  return directory
}

it('an agent restarts k3s after a restore changes the cluster CA', async () => {
  const state = temporary()
  const reason = (clusterId: string): string | null => {
    const wanted = {
      machine: MACHINE,
      target: STARTED.target,
      version: null,
      started: STARTED,
      equivalentDigests: [],
    }
    const now = {
      hasLog: false,
      sinceReadyMs: 0,
      isCutOff: false,
      hasStalePods: false,
      isReachable: () => true,
    }
    const found = { ...readLastStartWithCa(state), ...now }
    return restartReason(k3sOrder({ role: 'agent', clusterId }), wanted, null, found)
  }
  expect(reason(CA_HASH)).toBeNull()
  await recordStart(state, k3sOrder({ role: 'agent', clusterId: CA_HASH }), STARTED)
  expect(reason(CA_HASH)).toBeNull()
  expect(reason('d'.repeat(64))).toMatch(/different CA/)
})

it.each([
  [
    'restarts k3s if the agent has never been ready',
    Number.POSITIVE_INFINITY,
    'it connects through another server now',
  ],
  ['does not restart k3s if the agent was ready only 15 s ago', 15_000, null],
  ['restarts k3s if the agent was last ready 60 s ago', 60_000, 'it connects through another server now'],
])('when an agent is assigned a different server, muster %s', (_what, sinceReadyMs, reason) => {
  const wanted = {
    machine: MACHINE,
    target: '10.86.0.3',
    version: null,
    started: STARTED,
    equivalentDigests: [],
  }
  const found = {
    lastStart: STARTED,
    authority: null,
    hasLog: false,
    isCutOff: false,
    hasStalePods: false,
    isReachable: () => true,
  }
  const program = { path: '/usr/bin/k3s', version: STARTED.k3s, fileIdentity: '' }
  const order = k3sOrder({ role: 'agent', revision: STARTED.revision })
  expect(restartReason(order, wanted, program, { ...found, sinceReadyMs })).toBe(reason)
})

it.each([
  ['restarts while it joins', 'join', 'it connects through another server now'],
  ['keeps running once it has joined', 'run', null],
] as const)(
  'when another server goes down, an unready server with an external database %s',
  (_, action, reason) => {
    const started = { ...STARTED, role: 'server' } as const
    const wanted = { machine: MACHINE, target: '10.86.0.3', version: null, started, equivalentDigests: [] }
    const found = {
      lastStart: started,
      authority: null,
      hasLog: false,
      sinceReadyMs: 60_000,
      isCutOff: false,
      hasStalePods: false,
      isReachable: () => true,
    }
    const program = { path: '/usr/bin/k3s', version: STARTED.k3s, fileIdentity: '' }
    const order = k3sOrder({ role: 'server', action, revision: STARTED.revision })
    expect(
      restartReason({ ...order, settings: { ...order.settings, external: true } }, wanted, program, found),
    ).toBe(reason)
  },
)
