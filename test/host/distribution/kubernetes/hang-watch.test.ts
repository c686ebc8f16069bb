import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { KubernetesSpec } from '../../../../src/core/plan/specs.ts'
import type { Distro } from '../../../../src/host/distribution/kubernetes/distro.ts'
import { HangHandler } from '../../../../src/host/distribution/kubernetes/hang-handler.ts'
import {
  FROZEN_AFTER_MS,
  type HangSample,
  HangWatch,
  HUNG_AFTER_MS,
} from '../../../../src/host/distribution/kubernetes/hang-watch.ts'
import { readProcessActivity } from '../../../../src/host/distribution/kubernetes/process-activity.ts'
import { NOTHING_OBSERVED } from '../../../../src/host/distribution/reconciler/observation.ts'
import { defined } from '../../../defined.ts'

const WORKS: HangSample = { isUnresponsive: false, idleCpuTicks: null, unreachableMachines: [] }
const BUSY: HangSample = { ...WORKS, isUnresponsive: true }
const idle = (idleCpuTicks: number): HangSample => ({ ...BUSY, idleCpuTicks })
const withFailure = (sample: HangSample): HangSample => ({ ...sample, unreachableMachines: ['rack-4'] })

/** Feeds the watch one sample per interval, and returns its last verdict. */
function verdictAfter(intervalMs: number, ...samples: HangSample[]) {
  const watch = new HangWatch()
  return samples.map((sample, index) => watch.judge(sample, index * intervalMs)).at(-1)
}

it('k3s counts as hung after three minutes without any answer', () => {
  expect(verdictAfter(HUNG_AFTER_MS, WORKS, BUSY, BUSY)).toBe('hung')
  expect(verdictAfter(HUNG_AFTER_MS - 1, WORKS, BUSY, BUSY)).toBeNull()
  expect(verdictAfter(HUNG_AFTER_MS, BUSY, WORKS, BUSY)).toBeNull()
})

const API_READY = { ...NOTHING_OBSERVED, apiReady: true, memberState: 'voter' } as const
const UNANSWERED = { ...NOTHING_OBSERVED, unready: 'api' } as const

it.each([
  ['is restarted if it was ready before muster restarted', [UNANSWERED, UNANSWERED], true],
  [
    'is restarted if its API had responded, but its Node was never ready',
    [API_READY, NOTHING_OBSERVED, NOTHING_OBSERVED],
    true,
  ],
  ['is not restarted while it starts', [NOTHING_OBSERVED, NOTHING_OBSERVED], false],
  ['is not restarted while it starts again', [API_READY, 'exit', NOTHING_OBSERVED, NOTHING_OBSERVED], false],
  [
    'is not restarted while its etcd member responds',
    [API_READY, UNANSWERED, { ...UNANSWERED, memberState: 'voter' }],
    false,
  ],
] as const)('a server whose API does not respond for three minutes %s', async (_, polls, isRestarted) => {
  vi.useFakeTimers({ toFake: ['performance'] })
  onTestFinished(() => void vi.useRealTimers())
  const handler = new HangHandler({} as Distro, () => null, { log: () => undefined })
  const spec = { kind: 'k3s', role: 'server' } as KubernetesSpec

  let reason = null
  for (const observed of polls) {
    if (observed === 'exit') handler.reset()
    else reason = await handler.stopReason(spec, observed, null)
    vi.advanceTimersByTime(HUNG_AFTER_MS)
  }

  expect(reason !== null).toBe(isRestarted)
})

it('a frozen k3s is restarted early only if another machine has failed since it last responded', () => {
  expect(verdictAfter(FROZEN_AFTER_MS, WORKS, idle(7), withFailure(idle(7)))).toBe('frozen')
  expect(verdictAfter(FROZEN_AFTER_MS, WORKS, idle(7), idle(7), idle(7))).toBeNull()
  expect(verdictAfter(FROZEN_AFTER_MS, ...[WORKS, idle(7), idle(7)].map(withFailure))).toBeNull()
})

it.each([
  ['uses the CPU now and then', [idle(7), idle(8), idle(9)]],
  ['waits for the CPU or the disk', [BUSY, BUSY, BUSY]],
  ['waits for the disk now and then', [idle(7), BUSY, idle(7)]],
])('a slow k3s that %s is not restarted early, even if another machine fails', (_, samples) => {
  expect(verdictAfter(FROZEN_AFTER_MS, WORKS, ...samples.map(withFailure))).toBeNull()
})

it('a process counts as idle only once its busy child has been stopped too', async () => {
  const parent = spawn('sh', ['-c', '(while :; do :; done) & echo $!; wait'], { detached: true })
  const pid = defined(parent.pid)
  onTestFinished(() => void process.kill(-pid, 'SIGKILL'))
  const child = Number(String(await once(parent.stdout, 'data')))
  expect(await readProcessActivity(pid)).toEqual({ pids: [pid, child], idleCpuTicks: null })

  process.kill(child, 'SIGSTOP')
  await expect.poll(async () => (await readProcessActivity(pid)).idleCpuTicks).toBeTypeOf('number')
})
