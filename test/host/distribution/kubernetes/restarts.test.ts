/** Tests when muster restarts a k3s that runs but does not work. */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { KubernetesSpec } from '../../../../src/core/plan/specs.ts'
import { k3sDistro } from '../../../../src/host/distribution/k3s/k3s.ts'
import {
  agentPassword,
  extractTokenPassword,
  serverPassword,
} from '../../../../src/host/distribution/k3s/tokens.ts'
import { HUNG_AFTER_MS } from '../../../../src/host/distribution/kubernetes/hang-watch.ts'
import { KubernetesBackend } from '../../../../src/host/distribution/kubernetes/kubernetes.ts'
import { restartReason } from '../../../../src/host/distribution/kubernetes/start/restart-reason.ts'
import { TokenChoice } from '../../../../src/host/distribution/kubernetes/start/token-choice.ts'
import {
  type ClusterObservation,
  NOTHING_OBSERVED,
} from '../../../../src/host/distribution/reconciler/observation.ts'
import { LOG_SCAN_DELAY_MS } from '../../../../src/host/distribution/timing.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { CREDENTIALS, putScript, reconcilerFor } from '../faults.ts'
import { directoriesIn, k3sOrder, MACHINE, member, pathsIn } from '../k3s/fixtures.ts'

const root = useEmptyDirectory()
const paths = pathsIn(root)
const [OLD, NEW] = [new Uint8Array(32).fill(1), new Uint8Array(32).fill(2)]
const error = (message: string): string => `time="x" level=error msg="${message}"\n`

function runningK3s(order: KubernetesSpec, output = '') {
  putFile(paths.log, output)
  const now = vi.spyOn(performance, 'now').mockReturnValue(0)
  const reconciler = reconcilerFor(order)
  const binary = putScript(join(root, 'k3s'), 'echo k3s version v1.35.1+k3s1')
  const options = {
    root,
    binary,
    hooks: { before: [], after: [] },
    content: null,
    serviceManager: 'own' as const,
    drainTimeoutMs: 0,
    clusterName: 'shop',
    log: () => undefined,
    count: () => undefined,
  }
  const distro = k3sDistro({ ...directoriesIn(root), externalDatastore: () => null })
  const backend = new KubernetesBackend(options, distro, reconciler)
  onTestFinished(() => {
    now.mockRestore()
    backend.stop()
  })

  const wanted = {
    machine: MACHINE,
    target: null,
    version: null,
    started: { role: order.role, name: 'ada', revision: 1, digest: 'd'.repeat(64), target: null },
    equivalentDigests: [],
    installedBinary: { path: binary, version: 'v1.35.1+k3s1', fileIdentity: 'before an OS upgrade' },
    isSubstitute: false,
  }
  /** Returns the reason for a restart after a poll at this time. */
  const pollAt = (ms: number, observed: Partial<ClusterObservation> = {}): Promise<string | null> => {
    now.mockReturnValue(ms)
    return backend.stopReason(order, wanted, { ...NOTHING_OBSERVED, ...observed })
  }
  return { backend, wanted, pollAt, problems: reconciler.problems }
}

const EXPIRED = error(
  'Failed to validate connection to cluster at https://127.0.0.1:6443: x509: certificate has expired: now is after then',
)
const UNANSWERED = { unready: 'api' } as const
const NO_ETCD = '{"level":"info","msg":"closed etcd server"}\n'

it.each([
  [
    'its etcd member was removed',
    error('the member has been permanently removed from the cluster'),
    'has removed its member',
  ],
  ['its etcd has stopped before it had any data', NO_ETCD, 'etcd could not start'],
  ['it still serves an expired certificate', EXPIRED, 'still serves the expired certificate'],
])('a k3s server is stopped if its log shows that %s', async (_, output, reason) => {
  const { backend, pollAt } = runningK3s(k3sOrder(), output)
  expect(await pollAt(0)).toBeNull()
  expect(await pollAt(LOG_SCAN_DELAY_MS)).toContain(reason)
  expect(backend.wasRemoved()).toBe(reason.includes('removed'))
})

it('a k3s server with an expired certificate only gets a warning while its etcd member votes', async () => {
  const { pollAt, problems } = runningK3s(k3sOrder(), EXPIRED)
  await pollAt(0)
  expect(await pollAt(LOG_SCAN_DELAY_MS, { memberState: 'voter' })).toBeNull()
  expect(problems).toMatchObject([{ code: 'k3s.clock', severity: 'warning' }])
})

it('a k3s server that has worked is restarted once it has not answered for three minutes', async () => {
  const { pollAt } = runningK3s(k3sOrder())
  await pollAt(0, { apiReady: true, memberState: 'voter' })
  expect([await pollAt(1, UNANSWERED), await pollAt(HUNG_AFTER_MS, UNANSWERED)]).toEqual([null, null])
  expect(await pollAt(HUNG_AFTER_MS + 1, UNANSWERED)).toContain('it hangs')
})

it('a k3s agent is not restarted for getting no answer while no server answers', async () => {
  const { pollAt } = runningK3s({ ...k3sOrder(), role: 'agent' })
  expect([await pollAt(0, UNANSWERED), await pollAt(2 * HUNG_AFTER_MS, UNANSWERED)]).toEqual([null, null])
})

it('k3s is restarted if the clock jumps past the expiry of its certificates', async () => {
  putFile(join(paths.server, 'tls/client-admin.crt'), CREDENTIALS.cert)
  const { pollAt } = runningK3s(k3sOrder())
  expect(await pollAt(0)).toBeNull()
  using _clock = vi.spyOn(Date, 'now').mockReturnValue(Date.now() + 400 * 24 * 3_600_000)
  expect(await pollAt(1)).toContain('a start renews them')
})

it('during a token rotation, a k3s agent tries the other token each time the servers refuse one', async () => {
  const order = k3sOrder({ role: 'agent', agentSecret: NEW, otherAgentSecret: OLD })
  const { pollAt } = runningK3s(order, error('401 Unauthorized'))
  await pollAt(0)
  const tried: string[] = []
  for (let polls = 1; polls <= 3; polls++) {
    expect(await pollAt(polls * LOG_SCAN_DELAY_MS)).toContain('tries the other one')
    tried.push(extractTokenPassword(readFileSync(paths.agentToken, 'utf8')))
  }
  expect(tried).toEqual([NEW, OLD, NEW].map((secret) => agentPassword(secret, 1)))
})

it.for(['run', 'reset'] as const)(
  'during a token rotation, a k3s server that exits because of its token gets the other token: %s',
  async (action) => {
    const { backend, wanted, pollAt } = runningK3s(k3sOrder({ action, secret: NEW, otherSecret: OLD }))
    await pollAt(0)
    putScript(
      wanted.installedBinary.path,
      'echo "Error: bootstrap data already found and encrypted with different token" >&2',
    )
    await backend.service.start({
      role: 'server',
      binary: wanted.installedBinary.path,
      args: [],
      oneTimeArgs: [],
      environment: {},
    })
    await expect.poll(() => backend.service.checkExit(0)).toBe(true)
    await pollAt(1)
    expect(extractTokenPassword(readFileSync(paths.serverToken, 'utf8'))).toBe(serverPassword(OLD, 1))
  },
)

it('a machine returns to the plan’s preferred token when the plan’s tokens change', () => {
  const tokens = new TokenChoice()
  tokens.specWithToken(k3sOrder({ secret: OLD, otherSecret: NEW }))
  tokens.switchToken()
  expect(tokens.specWithToken(k3sOrder({ secret: NEW, otherSecret: OLD })).secret).toBe(NEW)
})

it.each([
  ['agent', { restartToRegister: 'at-once' }, false, true],
  ['server that holds the disruption lock', { restartToRegister: 'under-lock' }, true, true],
  ['server that waits for the disruption lock', { restartToRegister: 'under-lock' }, false, false],
] as const)(
  'the deleted Node of a k3s %s leads to a restart or a warning',
  async (_, observed, mayRestart, restarts) => {
    const { pollAt, problems } = runningK3s(k3sOrder(mayRestart ? { mayRestart } : {}))
    expect((await pollAt(0, observed)) !== null).toBe(restarts)
    expect(problems.map(({ code }) => code)).toEqual(restarts ? [] : ['k3s.node-deleted'])
  },
)

it('a k3s binary that was replaced after its version was checked is not started', async () => {
  const order = k3sOrder({ self: member('ada', '127.0.0.1') })
  const { backend, wanted } = runningK3s(order)
  expect(await backend.start(order, wanted)).toBeNull()
})

it.each([
  ['agent is', 'agent', 'its pod network is lost'],
  ['server is not', 'server', null],
] as const)('a k3s %s restarted automatically if its pod network is lost', (_, role, reason) => {
  const order = k3sOrder({ role })
  const { wanted } = runningK3s(order)
  const started = { ...wanted.started, k3s: wanted.installedBinary.version, artefacts: [], before: [] }
  const found = {
    lastStart: started,
    authority: null,
    hasLog: true,
    sinceReadyMs: 0,
    hasStalePods: false,
    isReachable: () => true,
  }
  expect(restartReason(order, wanted, wanted.installedBinary, { ...found, isCutOff: true })).toBe(reason)
})
