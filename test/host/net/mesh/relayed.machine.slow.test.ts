import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { describe, expect, vi } from 'vitest'
import type { MeshHost, MeshLab } from './lab.ts'
import { identity, it } from './meshes.ts'

/** A generous timeout. It is not a performance requirement. */
const WAIT = { timeout: 120_000, interval: 50 }

describe('two machines with UDP blocked between them', () => {
  it('use a relayed path, and switch to a direct path once UDP is allowed', async ({ lab }) => {
    const [a, b] = await pair(lab)
    await blockUdp(a)
    start(a, b)
    await path(a, b, 'relayed')
    await path(b, a, 'relayed')
    expect(await a.pings(b.mesh)).toBe(true)
    await allowUdp(a)
    await path(a, b, 'direct')
    await path(b, a, 'direct')
    expect(await a.pings(b.mesh)).toBe(true)
  })

  it('keep a TCP connection over the mesh open while switching to a relayed path, and back once UDP is allowed', async ({
    lab,
  }) => {
    const [a, b] = await pair(lab)
    start(a, b)
    await path(a, b, 'direct')
    await path(b, a, 'direct')
    const session = await echoSession(a, b)
    const expectProgress = async (): Promise<void> => {
      const before = session.count()
      await vi.waitFor(() => expect(session.count()).toBeGreaterThan(before + 20), WAIT)
    }
    try {
      await expectProgress()
      await blockUdp(b)
      await path(a, b, 'relayed')
      await path(b, a, 'relayed')
      await expectProgress()
      await allowUdp(b)
      await path(a, b, 'direct')
      await path(b, a, 'direct')
      await expectProgress()
    } finally {
      session.end()
    }
  })

  it('reconnect after one daemon is killed and restarted', async ({ lab }) => {
    const [a, b] = await pair(lab)
    await blockUdp(a)
    start(a, b)
    await path(a, b, 'relayed')
    await a.kill()
    startOne(a, [b])
    await path(a, b, 'relayed')
    await vi.waitFor(async () => expect(await a.pings(b.mesh)).toBe(true), WAIT)
  })

  it('lose their relayed connection once one machine removes the other from its peer list', async ({
    lab,
  }) => {
    const [a, b] = await pair(lab)
    await blockUdp(a)
    start(a, b)
    await path(b, a, 'relayed')
    a.apply([])
    await path(b, a, 'none')
    expect(await b.pings(a.mesh)).toBe(false)
  })
})

describe.for([
  ['IPv4', 'lan'],
  ['IPv6', 'lan6'],
] as const)('two machines that reach their mesh relay over %s', ([, by]) => {
  /** @param prepare changes the first host before its daemon starts */
  const connectViaRelay = async (
    lab: MeshLab,
    prepare: (host: MeshHost) => Promise<void>,
  ): Promise<[MeshHost, MeshHost, MeshHost]> => {
    const [a, b] = await pair(lab)
    await prepare(a)
    const relay = lab.host(3, await identity())
    for (const host of [a, b]) {
      const other = host === a ? b : a
      await host.exec(`nft 'table inet wall { chain in { type filter hook input priority 0;
        ip saddr ${other.lan} drop; ip6 saddr ${other.lan6} drop; }; }'`)
    }
    startOne(relay, [])
    for (const [host, other] of [
      [a, b],
      [b, a],
    ] as const) {
      host.start()
      host.join([relay], by)
      host.apply([other.peer()])
    }
    await path(a, b, 'relayed')
    await path(b, a, 'relayed')
    return [a, b, relay]
  }
  /** Pings with a packet of the full mesh MTU: 1,392 bytes of payload and 28 bytes of headers. */
  const isFullAnswered = (from: MeshHost, to: MeshHost): Promise<boolean> =>
    from.exec(`ping -c 1 -W 1 -s 1392 ${to.mesh}`).then(
      () => true,
      () => false,
    )

  it('can exchange packets of the full mesh MTU even if the underlying link has an MTU of only 1400', async ({
    lab,
  }) => {
    const [a, b, relay] = await connectViaRelay(lab, async (host) => {
      await host.exec(`nft 'add table inet line; add chain inet line in { type filter hook input priority 0; }'
          nft add rule inet line in iifname eth0 meta l4proto udp meta length gt 1400 drop`)
    })
    // Set the path MTU, as an ICMP message from a router would.
    await relay.exec(`ip route replace ${b[by]} dev eth0 mtu 1400`)
    await b.exec('ip link set eth0 mtu 1400')
    // Until UDP relaying starts, traffic uses TCP, which carries packets of any size.
    await vi.waitFor(() => {
      expect([a, b].map((host) => host.facts().peers[0]?.relay?.udp)).toEqual([true, true])
    }, WAIT)
    const routeTo = (from: MeshHost, to: MeshHost): Promise<string> => from.exec(`ip route get ${to.mesh}`)
    await vi.waitFor(async () => expect(await routeTo(b, a)).toContain('mtu'), WAIT)
    await vi.waitFor(async () => expect(await isFullAnswered(a, b)).toBe(true), WAIT)
    await vi.waitFor(async () => expect(await isFullAnswered(b, a)).toBe(true), WAIT)
    expect(await routeTo(a, b)).not.toContain('mtu')
  })
})

it('the MTU of the route to a directly connected mesh peer drops to 1280 when the link starts to lose large packets', async ({
  lab,
}) => {
  const [a, b] = await pair(lab)
  start(a, b)
  await path(a, b, 'direct')
  const sendFull = (): Promise<string> => a.exec(`ping -c 1 -W 1 -s 1392 ${b.mesh}`)
  await vi.waitFor(sendFull, WAIT)
  // muster's MTU probe goes to a closed port, which increments this counter.
  await vi.waitFor(
    async () => expect(await b.exec('nstat -az UdpNoPorts')).toMatch(/Ports +([2-9]|\d\d)/),
    WAIT,
  )
  await b.exec(`nft 'add table inet line; add chain inet line in { type filter hook input priority 0; }'
    nft add rule inet line in iifname eth0 meta l4proto udp meta length gt 1400 drop`)
  await expect(sendFull()).rejects.toThrow()
  await vi.waitFor(sendFull, WAIT)
  expect(await a.exec(`ip route get ${b.mesh}`)).toContain('mtu 1280')
})

/**
 * Sends ten numbers per second over one TCP connection through the mesh. `to` echoes them, and the result counts
 * those that return in order.
 */
async function echoSession(from: MeshHost, to: MeshHost): Promise<{ count(): number; end(): void }> {
  const server = `require('net').createServer((s) => s.pipe(s)).listen(9, '${to.mesh}', () => console.log('on'))`
  const client = `const s = require('net').connect(9, '${to.mesh}'); let n = 0; let text = ''
    setInterval(() => s.write(++n + '\\n'), 100)
    s.on('data', (data) => { text += data; const lines = text.split('\\n'); text = lines.pop(); console.log(lines.join('\\n')) })
    s.on('close', () => process.exit(1))`
  const run = (host: MeshHost, script: string) =>
    spawn('ip', ['netns', 'exec', host.namespace, process.execPath, '-e', script], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
  const serverProcess = run(to, server)
  await once(serverProcess.stdout, 'data')
  const clientProcess = run(from, client)
  let count = 0
  createInterface({ input: clientProcess.stdout }).on('line', (line) => {
    if (Number(line) === count + 1) count += 1
  })
  return {
    count: () => count,
    end: () => {
      clientProcess.kill()
      serverProcess.kill()
    },
  }
}

async function pair(lab: MeshLab): Promise<[MeshHost, MeshHost]> {
  return [lab.host(1, await identity()), lab.host(2, await identity())]
}

function start(...hosts: readonly MeshHost[]): void {
  for (const host of hosts)
    startOne(
      host,
      hosts.filter((other) => other !== host),
    )
}

function startOne(host: MeshHost, others: readonly MeshHost[]): void {
  host.start()
  host.join(others)
  host.apply(others.map((other) => other.peer()))
}

const blockUdp = (host: MeshHost): Promise<string> =>
  host.exec(`nft 'add table inet wall; add chain inet wall in { type filter hook input priority 0; }'
    nft add rule inet wall in iifname eth0 meta l4proto udp drop`)

const allowUdp = (host: MeshHost): Promise<string> => host.exec('nft delete table inet wall')

const path = (from: MeshHost, to: MeshHost, kind: string): Promise<void> =>
  vi.waitFor(() => expect(from.facts().peers.find(({ id }) => id === to.peer().id)?.path).toBe(kind), WAIT)
