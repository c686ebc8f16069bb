import { setImmediate as nextTurn } from 'node:timers/promises'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { backOffMs } from '../../../src/core/base/back-off.ts'
import { type Controller, ControllerLoop } from '../../../src/host/base/controller-loop.ts'

const HOUR_MS = 3_600_000

describe.each([
  ['its own', false],
  ['a shared', true],
])('a periodic reconciliation loop that uses %s timer', (_, isCoalesced) => {
  const loops: ControllerLoop[] = []
  afterEach(() => Promise.allSettled(loops.splice(0).map((loop) => loop.stop())))

  /** Starts a loop in which each reconciliation runs until the test resolves or rejects its promise. */
  function start(more: Partial<Controller> = {}, ready: Promise<void> = Promise.resolve()) {
    const passes: (PromiseWithResolvers<number> & { readonly woken: AbortSignal })[] = []
    const reconcile = (woken: AbortSignal): Promise<number> => {
      const pass = { ...Promise.withResolvers<number>(), woken }
      passes.push(pass)
      return pass.promise
    }
    const loop = new ControllerLoop(ready.then(() => ({ reconcile, isCoalesced, ...more })))
    loops.push(loop)
    loop.stopped.addEventListener('abort', () => setImmediate(() => passes.at(-1)?.resolve(0)))
    const pass = (number: number) => vi.waitUntil(() => passes[number - 1], { interval: 1, timeout: 120_000 })
    return { loop, passes, pass }
  }

  it('starts the next reconciliation when its interval has elapsed, or earlier on request', async () => {
    const { loop, passes, pass } = start()
    ;(await pass(1)).resolve(1)
    ;(await pass(2)).resolve(HOUR_MS)
    await nextTurn()
    expect(passes).toHaveLength(2)
    loop.wake()
    expect((await pass(3)).woken.aborted).toBe(false)
  })

  it('runs exactly one more reconciliation if wake() is called several times during a reconciliation', async () => {
    const { loop, passes, pass } = start()
    const first = await pass(1)
    loop.wake()
    loop.wake()
    await nextTurn()
    expect([first.woken.aborted, passes.length]).toEqual([true, 1])
    first.resolve(HOUR_MS)
    ;(await pass(2)).resolve(HOUR_MS)
    await nextTurn()
    expect(passes).toHaveLength(2)
  })

  it('retries a failed reconciliation, and resets the count of consecutive failures after a success or a call to wake()', async () => {
    const counts: number[] = []
    const onError = (_: unknown, failures: number): number => (counts.push(failures) === 3 ? HOUR_MS : 0)
    const { loop, passes, pass } = start({ onError })
    ;(await pass(1)).reject(new Error('no'))
    ;(await pass(2)).reject(new Error('no'))
    ;(await pass(3)).resolve(0)
    ;(await pass(4)).reject(new Error('no'))
    await nextTurn()
    expect(passes).toHaveLength(4)
    loop.wake()
    ;(await pass(5)).reject(new Error('no'))
    await pass(6)
    expect(counts).toEqual([1, 2, 1, 1])
  })

  it('does not count an error from an interrupted reconciliation as a failure', async () => {
    const onError = vi.fn(() => HOUR_MS)
    const { loop, pass } = start({ onError })
    const first = await pass(1)
    loop.wake()
    first.reject(first.woken.reason)
    await pass(2)
    expect(onError).not.toHaveBeenCalled()
  })

  it('rethrows a reconciliation’s error from stop() if the loop has no error handler', async () => {
    const { loop, pass } = start()
    ;(await pass(1)).reject(new Error('a bug'))
    await expect(loop.stop()).rejects.toThrow('a bug')
  })

  it('returns from stop() only after the running reconciliation has ended, and starts no further reconciliation', async () => {
    const { loop, passes, pass } = start()
    const first = await pass(1)
    const ended = vi.fn()
    void first.promise.then(ended)
    await loop.stop()
    expect(ended).toHaveBeenCalled()
    loop.wake()
    await nextTurn()
    expect([first.woken.aborted, passes.length]).toEqual([true, 1])
  })

  it('stops immediately if no reconciliation is running', async () => {
    const { loop, passes, pass } = start()
    ;(await pass(1)).resolve(HOUR_MS)
    await nextTurn()
    await loop.stop()
    expect(passes).toHaveLength(1)
  })

  it('runs no reconciliation if stop() is called before the loop’s start-up has finished', async () => {
    const ready = Promise.withResolvers<void>()
    const { loop, passes } = start({}, ready.promise)
    const stopped = loop.stop()
    ready.resolve()
    await stopped
    expect(passes).toEqual([])
  })
})

it('the retry back-off doubles with each failure, up to its limit', () => {
  const pauses = [1, 2, 3, 4, 5_000].map((failures) => backOffMs(failures, 500, 3_000))
  expect(pauses).toEqual([500, 1_000, 2_000, 3_000, 3_000])
})
