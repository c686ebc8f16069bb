import { expect, it, onTestFinished, vi } from 'vitest'
import { RecoveryProgress } from '../../../src/features/recovery/cli/progress.ts'

const MINUTE = 60_000

it('`snapshot recover` does not count the time spent restoring a volume towards its timeout for apps to start', async () => {
  vi.useFakeTimers({ now: 0, fakeNodeBuiltins: true })
  onTestFinished(() => void vi.useRealTimers())
  const minute = () => Math.floor(Date.now() / MINUTE)
  const routes = {
    recoveryProgress: async () => ({
      state: 'done',
      waiting: minute() < 31 ? [{ what: 'the app', why: 'it is starting' }] : [],
    }),
    localVolumes: async () =>
      minute() === 1
        ? { ok: false, message: 'the API server is busy' }
        : {
            ok: true,
            volumes: minute() < 30 ? [{ claim: 'shop/till', order: { progress: 'downloading' } }] : [],
          },
  }
  const timeout = (ms: number) => {
    const expired = new AbortController()
    setTimeout(() => expired.abort(), ms)
    return expired.signal
  }
  const client = { routes: () => routes, status: async () => ({ distribution: { kind: 'k3s' } }) }
  const context = { io: { timeout }, printNote: () => undefined }
  const broken = new RecoveryProgress(client as never, context as never, 10 * MINUTE).untilRecovered()
  await vi.advanceTimersByTimeAsync(32 * MINUTE)
  expect(await broken).toEqual([])
})
