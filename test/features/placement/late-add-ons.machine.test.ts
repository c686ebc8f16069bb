import { afterEach, expect, it, vi } from 'vitest'
import { startSpreadingAddOns } from '../../../src/features/placement/spread-add-ons.ts'
import type { FeatureContext } from '../../../src/host/daemon/feature.ts'
import { KubernetesApiError } from '../../../src/host/distribution/kubernetes/api.ts'

const SERVERS = ['a', 'b', 'c'].map((name) => ({ name, isServer: true, taints: [] }))
const CHART = {
  metadata: { name: 'traefik', annotations: { 'objectset.rio.cattle.io/owner-name': 'traefik' } },
}

const api = vi.hoisted(() => ({ nodes: vi.fn(), request: vi.fn() }))
vi.mock('../../../src/host/distribution/control-plane.ts', () => ({
  leadsControlPlane: () => true,
  withLocalApi: (_: unknown, use: (client: typeof api) => unknown) => use(api),
}))

afterEach(() => void vi.useRealTimers())

function startLeader(chartAppearsAtMs: number) {
  vi.useFakeTimers({ fakeNodeBuiltins: true })
  const start = performance.now()
  api.nodes.mockReset().mockResolvedValue(SERVERS)
  api.request.mockImplementation(async (method: string, path: string) => {
    if (method === 'POST') return '{}'
    if (path.endsWith('/helmcharts/traefik') && performance.now() - start >= chartAppearsAtMs)
      return JSON.stringify(CHART)
    throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'not found', 404)
  })

  const log = vi.fn()
  const loop = startSpreadingAddOns({
    clock: { monotonic: () => performance.now() },
    settings: () => ({ distribution: 'k3s', failoverAfterMs: 5_000 }),
    distribution: () => ({ index: 1 }),
    status: () => ({}),
    members: () => SERVERS,
    log,
  } as unknown as FeatureContext)
  return { log, loop }
}

it('the leader spreads Traefik within a minute if k3s creates its chart after the first check', async () => {
  const { log, loop } = startLeader(25_000)
  await vi.advanceTimersByTimeAsync(60_000)
  await loop.stop()

  expect(log).toHaveBeenCalledWith('info', 'add-on.spread', { name: 'traefik', replicas: 2 })
})

it('the leader of an unchanged cluster checks the add-ons only every five minutes', async () => {
  const { loop } = startLeader(Infinity)
  await vi.advanceTimersByTimeAsync(10 * 60_000)
  api.nodes.mockClear()
  await vi.advanceTimersByTimeAsync(30 * 60_000)
  await loop.stop()

  expect(api.nodes).toHaveBeenCalledTimes(6)
})
