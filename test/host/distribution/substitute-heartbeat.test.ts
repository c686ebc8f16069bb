import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { SubstituteHeartbeat } from '../../../src/host/distribution/failover/substitute-heartbeat.ts'
import { k3sExitReason } from '../../../src/host/distribution/k3s/exit-reason.ts'

const LOST = 'E1226 10:00:00.000000 7 controllermanager.go:413] "leaderelection lost/stopped"'
const PRESSURE = { type: 'DiskPressure', status: 'False' }

beforeEach(() => void vi.useFakeTimers({ now: 0, fakeNodeBuiltins: true }))
afterEach(() => void vi.useRealTimers())

/** Sets up the heartbeat of the server `a`, and records its writes. */
function setUp() {
  const cluster = { lease: '1', ready: 'True', reachable: ['a', 'b', 'c'], shouldRun: true }
  const writes: { second: number; server: string; path: string; body: unknown }[] = []
  const heartbeat = new SubstituteHeartbeat({
    log: () => undefined,
    target: () => (cluster.shouldRun ? { node: 'a', servers: ['b', 'c'] } : null),
    connect: async (server) => ({
      close: () => undefined,
      async request(method, path, body) {
        if (!cluster.reachable.includes(server)) throw new Error('no route to host')
        if (method !== 'GET') writes.push({ second: Date.now() / 1_000, server, path, body })
        return JSON.stringify({
          metadata: { name: 'a', resourceVersion: path.includes('/leases/') ? cluster.lease : '7' },
          status: { conditions: [PRESSURE, { type: 'Ready', status: cluster.ready }] },
        })
      },
    }),
  })
  onTestFinished(() => heartbeat.stop())
  const exitAndWait = async (output: string, seconds: number): Promise<void> => {
    heartbeat.onExit(k3sExitReason(output))
    await vi.advanceTimersByTimeAsync(seconds * 1_000)
  }
  /** Reports an unanswered poll every second. */
  const hangFor = async (seconds: number): Promise<void> => {
    for (let second = 0; second < seconds; second++) {
      heartbeat.onUnresponsive()
      await vi.advanceTimersByTimeAsync(1_000)
    }
  }
  return {
    cluster,
    writes,
    heartbeat,
    hangFor,
    exitAndWait,
    seconds: () => writes.map(({ second }) => second),
  }
}

it.each([
  LOST,
  'E1226 10:00:00.000000 7 server.go:326] "Leaderelection lost"',
  'time="x" level=fatal msg="leaderelection lost for k3s-etcd"',
])(
  'muster sends a Node heartbeat on the kubelet’s behalf if k3s exits after logging a lost leader election as `%s`',
  async (output) => {
    const { writes, exitAndWait } = setUp()
    await exitAndWait(output, 1)
    const conditions = [
      PRESSURE,
      { type: 'Ready', status: 'True', lastHeartbeatTime: '1970-01-01T00:00:00Z' },
    ]
    const body = { metadata: { resourceVersion: '7' }, status: { conditions } }
    expect(writes).toEqual([{ second: 0, server: 'b', path: '/api/v1/nodes/a/status', body }])
  },
)

it('while k3s restarts, muster retries the kubelet’s Node heartbeat through the other servers until one server answers', async () => {
  const { cluster, writes, exitAndWait } = setUp()
  cluster.reachable = []
  await exitAndWait(LOST, 5)
  cluster.reachable = ['c']
  await vi.advanceTimersByTimeAsync(2_000)
  expect(writes).toMatchObject([{ server: 'c' }])
})

it('each time k3s exits after a lost leader election, muster sends Node heartbeats until the kubelet is back', async () => {
  const { cluster, exitAndWait, seconds } = setUp()
  await exitAndWait(LOST, 15)
  cluster.lease = '2'
  await vi.advanceTimersByTimeAsync(185_000)
  await exitAndWait(LOST, 1)
  expect(seconds()).toEqual([0, 10, 200])
})

it('muster sends Node heartbeats on behalf of a stopped kubelet for at most two minutes, even if k3s keeps exiting', async () => {
  const { exitAndWait, seconds } = setUp()
  for (let exits = 0; exits < 4; exits++) await exitAndWait(LOST, 50)
  expect(seconds().at(-1)).toBe(110)
})

it('muster stops sending Node heartbeats on behalf of the kubelet if k3s exits for a reason other than a lost leader election', async () => {
  const { exitAndWait, seconds } = setUp()
  await exitAndWait(LOST, 5)
  await exitAndWait('panic: invalid database', 60)
  expect(seconds()).toEqual([0])
})

it('a planned restart keeps the Node ready until the kubelet is back, even if k3s needs a second attempt', async () => {
  const { cluster, heartbeat, exitAndWait, seconds } = setUp()
  heartbeat.onRestart()
  await exitAndWait('bootstrap data already found and encrypted with different token', 58)
  cluster.lease = '2'
  await vi.advanceTimersByTimeAsync(60_000)
  expect(seconds()).toEqual([0, 10, 20, 30, 40, 50])
})

it('a second planned restart is covered although the kubelet was back only for a moment', async () => {
  const { cluster, heartbeat, seconds } = setUp()
  heartbeat.onRestart()
  await vi.advanceTimersByTimeAsync(1_000)
  cluster.lease = '2'
  heartbeat.onRestart()
  await vi.advanceTimersByTimeAsync(15_000)
  expect(seconds()).toEqual([0, 1, 11])
})

it('planned restarts keep the Node of a k3s that never returns ready for at most two minutes', async () => {
  const { heartbeat, seconds } = setUp()
  for (let restarts = 0; restarts < 4; restarts++) {
    heartbeat.onRestart()
    await vi.advanceTimersByTimeAsync(50_000)
  }
  expect(seconds().at(-1)).toBe(110)
})

it.each(['False', 'Unknown'])(
  'while k3s restarts, muster sends no heartbeat for a Node whose Ready condition is %s',
  async (ready) => {
    const { cluster, writes, exitAndWait } = setUp()
    cluster.ready = ready
    await exitAndWait(LOST, 60)
    expect(writes).toEqual([])
  },
)

it('muster keeps the Node of a hung k3s ready until a restart should have finished, and no longer', async () => {
  const { hangFor, seconds } = setUp()
  await hangFor(900)
  expect(seconds()).toEqual(Array.from({ length: 33 }, (_, index) => index * 10))
})

it('the heartbeats for a hung k3s continue while it restarts, and end when the kubelet renews its Lease', async () => {
  const { cluster, hangFor, seconds } = setUp()
  await hangFor(1)
  await vi.advanceTimersByTimeAsync(24_000)
  cluster.lease = '2'
  await vi.advanceTimersByTimeAsync(60_000)
  expect(seconds()).toEqual([0, 10, 20])
})

it('the heartbeats for a hung k3s end when the machine should no longer run a kubelet', async () => {
  const { cluster, hangFor, seconds } = setUp()
  await hangFor(5)
  cluster.shouldRun = false
  await hangFor(60)
  expect(seconds()).toEqual([0])
})

it('the kubelet counts as absent only while a server answers this machine', async () => {
  const { cluster, heartbeat, hangFor } = setUp()
  await hangFor(400)
  expect(heartbeat.isKubeletAbsent).toBe(true)
  cluster.reachable = []
  await hangFor(31)
  expect(heartbeat.isKubeletAbsent).toBe(false)
})
