import { expect, it, onTestFinished, vi } from 'vitest'
import {
  HolePunching,
  type PunchingResult,
} from '../../../../../src/host/net/mesh/nat-traversal/hole-punching.ts'
import type { TunnelMessage } from '../../../../../src/host/net/mesh/nat-traversal/tunnel-frames.ts'
import { eventually } from '../../../../eventually.ts'

type Router = 'none' | 'port-restricted' | 'symmetric' | 'blocks UDP'

const TUNNEL = 'tunnel'

/** Models a machine's NAT router and the endpoint to which its WireGuard sends. */
class Side {
  readonly name: string
  readonly router: Router
  endpoint = TUNNEL
  /** The NAT mappings: for each destination, the source port that also accepts replies from it. */
  readonly #sentTo = new Map<string, string>()

  constructor(name: string, router: Router) {
    this.name = name
    this.router = router
  }

  /** The public endpoint, as reported by directly connected members. */
  get outside(): string {
    return `${this.name}:1`
  }

  /** Returns the source address and port after NAT. */
  mappedAddress(to: string): string {
    const known = this.#sentTo.get(to)
    const port = this.router === 'symmetric' ? this.#sentTo.size + 2 : 1
    const as = known ?? `${this.name}:${port}`
    this.#sentTo.set(to, as)
    return as
  }

  allowsInbound(from: string, at: string): boolean {
    if (this.router === 'blocks UDP') return false
    return this.router === 'none' ? at === this.outside : this.#sentTo.get(from) === at
  }
}

async function search(
  routers: readonly [Router, Router],
  probeMs = 0,
): Promise<{ found: readonly PunchingResult[]; ends: string[] }> {
  const sides = [new Side('a', routers[0]), new Side('b', routers[1])] as const
  const found = [Promise.withResolvers<PunchingResult>(), Promise.withResolvers<PunchingResult>()] as const
  const make = (index: 0 | 1): HolePunching => {
    const [own, other] = [sides[index], sides[index === 0 ? 1 : 0]]
    const send = (to: string): void => {
      if (own.router === 'blocks UDP') return
      const from = own.mappedAddress(to)
      if (to.startsWith(other.name) && other.allowsInbound(from, to)) other.endpoint = from
    }
    return new HolePunching(
      {
        endpoint: TUNNEL,
        isOpen: true,
        send: (message: TunnelMessage) => {
          if (message.kind === 'turn' || message.kind === 'over')
            queueMicrotask(() => searches[index === 0 ? 1 : 0].handleMessage(message))
        },
        startBuffering: async () => undefined,
        release: () => undefined,
      },
      {
        probe: async (endpoints, back) => {
          await new Promise((resolve) => setTimeout(resolve, probeMs))
          for (const endpoint of endpoints) send(endpoint)
          own.endpoint = back
        },
        answer: async () => send(own.endpoint),
        endpoint: async () => own.endpoint,
      },
      () => [other.outside],
      found[index].resolve,
    )
  }
  const searches = [make(0), make(1)] as const
  searches[0].begin()
  const results = await Promise.all(found.map(({ promise }) => promise))
  for (const each of searches) each.stop()
  return { found: results, ends: sides.map(({ endpoint }) => endpoint) }
}

it.for<[Router, Router]>([
  ['none', 'none'],
  ['none', 'port-restricted'],
  ['port-restricted', 'none'],
  ['port-restricted', 'port-restricted'],
  ['none', 'symmetric'],
  ['symmetric', 'none'],
])(
  'hole punching directly connects a machine with NAT type "%s" to a peer with NAT type "%s"',
  async (routers) => {
    const { found, ends } = await search(routers)
    expect(found.map(({ direct }) => direct)).toEqual([true, true])
    expect(ends.map((end) => end.split(':')[0])).toEqual(['b', 'a'])
  },
)

it.for<[Router, Router]>([
  ['port-restricted', 'symmetric'],
  ['symmetric', 'symmetric'],
  ['none', 'blocks UDP'],
  ['blocks UDP', 'port-restricted'],
])(
  'mesh traffic falls back to a TCP tunnel between a machine with NAT type "%s" and a peer with NAT type "%s"',
  async (routers) => {
    const { found, ends } = await search(routers)
    expect(found.map(({ direct, heard }) => [direct, heard])).toEqual([
      [false, false],
      [false, false],
    ])
    expect(ends).toEqual([TUNNEL, TUNNEL])
  },
)

it('hole punching finds a direct path between overloaded machines that respond with a delay of 1.5 s', async () => {
  vi.useFakeTimers()
  onTestFinished(() => void vi.useRealTimers())
  const searching = search(['port-restricted', 'port-restricted'], 1_500)
  await vi.advanceTimersByTimeAsync(20_000)
  expect((await searching).found.map(({ direct }) => direct)).toEqual([true, true])
})

it('a machine sends only one probe and one reply if a peer repeats the same hole punching request 1,000 times', async () => {
  const sent: TunnelMessage[] = []
  const probe = vi.fn(async () => undefined)
  const search = new HolePunching(
    {
      endpoint: TUNNEL,
      isOpen: true,
      send: (message) => sent.push(message),
      startBuffering: async () => undefined,
      release: vi.fn(),
    },
    { probe, answer: async () => undefined, endpoint: async () => TUNNEL },
    () => [],
    () => undefined,
  )
  for (const turn of [1, 3]) {
    for (let i = 0; i < 1_000; i++) search.handleMessage({ kind: 'turn', turn, heard: false })
    await eventually(() => expect(sent.at(-1)).toMatchObject({ turn: turn + 1 }))
  }
  search.stop()
  expect(sent).toHaveLength(2)
  expect(probe).toHaveBeenCalledTimes(2)
})

/** Starts an attempt with a peer that never answers. */
function beginAlone(probe: (endpoints: readonly string[], back: string) => Promise<void>) {
  vi.useFakeTimers()
  onTestFinished(() => void vi.useRealTimers())
  const tunnel = { endpoint: TUNNEL, isOpen: true, send: vi.fn(), startBuffering: vi.fn(), release: vi.fn() }
  const onOver = vi.fn()
  const wireguard = { probe, answer: async () => undefined, endpoint: async () => TUNNEL }
  const punching = new HolePunching(tunnel, wireguard, () => [], onOver)
  punching.begin()
  return { punching, tunnel, onOver }
}

it('hole punching returns to the tunnel and delivers the buffered datagrams if the peer does not answer for 2 s', async () => {
  const probe = vi.fn(async () => undefined)
  const { punching, tunnel, onOver } = beginAlone(probe)
  await vi.advanceTimersByTimeAsync(1_999)
  expect(punching.isInProgress).toBe(true)

  probe.mockClear()
  await vi.advanceTimersByTimeAsync(1)
  expect(probe).toHaveBeenCalledExactlyOnceWith([], TUNNEL)
  expect(tunnel.release).toHaveBeenCalledExactlyOnceWith(true)
  expect(onOver).toHaveBeenCalledExactlyOnceWith({ direct: false, heard: false })
  expect(punching.isInProgress).toBe(false)
})

it('hole punching stops buffering if `wg` fails, and can start again', async () => {
  const probe = vi.fn(async () => undefined).mockRejectedValueOnce(new Error('wg failed'))
  const { punching, tunnel } = beginAlone(probe)
  await vi.advanceTimersByTimeAsync(1_000)
  expect(punching.isInProgress).toBe(false)
  expect(tunnel.release).toHaveBeenCalledOnce()

  punching.begin()
  await vi.advanceTimersByTimeAsync(0)
  expect(tunnel.send).toHaveBeenCalledExactlyOnceWith({ kind: 'turn', turn: 1, heard: false })
})
