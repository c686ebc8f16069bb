import { afterEach, expect, it, vi } from 'vitest'
import { waitForStage } from '../../src/cli/status/wait.ts'
import { NoDaemonError } from '../../src/host/api/errors.ts'
import { readyStatus } from '../host/api/fixtures.ts'

afterEach(() => vi.useRealTimers())

it('`status --wait ready` takes a server of 0.8.0 with a shared address as ready only after five seconds without a restart', async () => {
  vi.useFakeTimers({ fakeNodeBuiltins: true })
  const began = Date.now()
  const ready = readyStatus()
  const status = async () => {
    const elapsedMs = Date.now() - began
    if (elapsedMs >= 2_000 && elapsedMs < 3_000) throw new NoDaemonError('no daemon answers', 'start it')
    return { ...ready, cluster: { ...ready.cluster, address: { address: '192.168.0.10', holder: 'rack-2' } } }
  }
  const io = { timeout: () => new AbortController().signal, now: () => new Date() }

  const waiting = waitForStage({ status }, 'ready', 60_000, io)
  const endedAt = waiting.then(() => Date.now())
  await vi.advanceTimersByTimeAsync(20_000)
  expect((await endedAt) - began).toBe(8_000)
})
