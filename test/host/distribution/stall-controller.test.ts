import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { millis } from '../../../src/core/base/ids.ts'
import { StallController } from '../../../src/host/distribution/failover/stall-controller.ts'

beforeEach(() => void vi.useFakeTimers({ now: 0, fakeNodeBuiltins: true }))
afterEach(() => void vi.useRealTimers())

/** Sets up a leader with the servers `a` and `b`, and records its writes. */
function setUp() {
  const cluster = { working: ['a', 'b'], ready: 'True' }
  const writes: string[] = []
  const controller = new StallController({
    log: () => undefined,
    onTainted: () => undefined,
    withApiOf: (server, use) =>
      use({
        async request(method, path) {
          if (!cluster.working.includes(server)) throw new Error('no answer in time')
          if (method !== 'GET') writes.push(`${server} ${path}`)
          const status = { conditions: [{ type: 'Ready', status: cluster.ready }] }
          return JSON.stringify({ metadata: { name: 'c', resourceVersion: '1' }, status })
        },
      }),
  })
  onTestFinished(() => void controller.stop())

  const report = async (names: string[], seconds: number, validSeconds = seconds + 1): Promise<void> => {
    const stalled = names.map((name) => ({ name, hasMissedFailure: false }))
    const until = millis(performance.now() + validSeconds * 1_000)
    controller.apply({ lost: [], stalled, servers: ['a', 'b'], until })
    await vi.advanceTimersByTimeAsync(seconds * 1_000)
  }
  return { cluster, writes, report }
}

it('a stalled machine is tainted within five seconds, through a server that works', async () => {
  const { cluster, writes, report } = setUp()
  cluster.working = ['b']
  await report(['c'], 5)
  expect(writes).toEqual(['b /api/v1/nodes/c'])
})

it('a machine that reports a stall during an etcd election is not tainted', async () => {
  const { cluster, writes, report } = setUp()
  cluster.working = []
  await report(['c'], 10)
  cluster.working = ['a', 'b']
  await report(['c'], 4)
  await report([], 10)
  expect(writes).toEqual([])
})

it('a leader whose decision has expired changes nothing', async () => {
  const { writes, report } = setUp()
  await report(['c'], 60, 3)
  expect(writes).toEqual([])
})

it('a Node that Kubernetes has marked as not ready is left to Kubernetes', async () => {
  const { cluster, writes, report } = setUp()
  cluster.ready = 'Unknown'
  await report(['c'], 60)
  expect(writes).toEqual([])
})
