/** The probes are simulated, because each unanswered one takes 3 s. The slow mesh tests use a real link. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { PathMtu } from '../../../../src/host/net/mesh/path-mtu.ts'
import { eventually } from '../../../eventually.ts'
import { fakePrograms } from '../fake-programs.ts'

const link = vi.hoisted(() => ({ bytesMax: 0, lostProbes: 0, probes: 0, routes: '' }))
vi.mock('../../../../src/host/net/reachability.ts', () => ({
  isUdpRefused: async (_address: string, _port: number, bytes = 6) => {
    link.probes += 1
    return link.probes > link.lostProbes && bytes <= link.bytesMax
  },
}))
vi.mock('../../../../src/host/net/mesh/pod-routes.ts', async (original) => ({
  ...(await original<object>()),
  readKernelRoutes: () => link.routes,
}))

beforeEach(() => {
  Object.assign(link, { bytesMax: 1_300, lostProbes: 0, probes: 0, routes: '' })
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
})
afterEach(() => void vi.useRealTimers())

const LOWER_MTU = 'ip route replace 10.86.0.2/32 dev muster0 mtu 1280'
const HOST_ROUTE = 'muster0\t0200560A\t00000000\t0005\t0\t0\t0\tFFFFFFFF\n'
const POD_ROUTE = 'muster0\t00012A0A\t0200560A\t0003\t0\t0\t0\t00FFFFFF\n'

function startPath() {
  const events: string[] = []
  // A path reads its routes again when `ip` has exited, which may be during the next test.
  const { routes } = link
  const mtu = new PathMtu('10.86.0.2', {
    interfaceName: 'muster0',
    routes: () => routes,
    uplinks: () => '',
    log: (_, event) => events.push(event),
  })
  const poll = async (afterMs = 0, endpoint = '192.0.2.2:51871'): Promise<void> => {
    await vi.advanceTimersByTimeAsync(afterMs)
    mtu.observeRoute({ by: 'direct', endpoint, via: null, why: '', obstacle: null }, 0)
    await vi.advanceTimersByTimeAsync(0)
  }
  return { poll, events }
}

it('the path MTU is lowered even if the first two probes are lost', async () => {
  const calls = fakePrograms({ ip: '' })
  link.lostProbes = 2
  await startPath().poll()
  await eventually(() => expect(calls()).toEqual([LOWER_MTU]))
})

it('the path MTU to a peer that answers no probe stays as it is, and is probed again after five minutes', async () => {
  const calls = fakePrograms({ ip: '' })
  link.lostProbes = 3
  const { poll } = startPath()
  await poll()
  await poll(299_000)
  expect([link.probes, calls()]).toEqual([3, []])

  await poll(1_000)
  await eventually(() => expect(calls()).toEqual([LOWER_MTU]))
})

it.each(['Cannot allocate memory', 'Operation not permitted'])(
  'lowering the path MTU is retried after `ip` has failed with "%s"',
  { timeout: 30_000 },
  async (error) => {
    const calls = fakePrograms({ ip: `[ -e "$0.ran" ] || { : >"$0.ran"; echo ${error} >&2; exit 2; }` })
    const { poll, events } = startPath()
    await poll()
    await eventually(() => expect(events).toContain('mesh.path.untried'))

    await poll(30_000)
    await eventually(() => expect(calls()).toEqual([LOWER_MTU, LOWER_MTU]))
  },
)

it('a lowered path MTU survives a restart, and is raised for the peer and its pods on a better path', async () => {
  const calls = fakePrograms({ ip: '' })
  link.routes = HOST_ROUTE + POD_ROUTE
  const podRoute = 'ip route change 10.42.1.0/24 via 10.86.0.2 dev muster0'
  const { poll } = startPath()
  await poll()
  await poll()
  await eventually(() => expect(calls()).toEqual([`${podRoute} mtu 1280`]))
  expect(link.probes).toBe(0)

  link.bytesMax = 1_500
  await poll(0, '198.51.100.2:51871')
  await eventually(() => expect(link.probes).toBe(2))
  expect(calls().slice(1)).toEqual(['ip route delete 10.86.0.2/32 dev muster0', podRoute])
})
