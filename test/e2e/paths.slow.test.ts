import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { createSites, type LabSites } from '../../lab/machines/sites.ts'
import { type LabView, nodeOf, pathBetween } from '../../lab/machines/view.ts'
import {
  type Cluster,
  createCluster,
  startAll,
  statusOf,
  untilReady,
  untilSeen,
  untilView,
} from './cluster.ts'

/** The indexes of the machines behind NAT, named after their site's type of router. */
const [FULL_CONE, DOUBLE, SYMMETRIC, TCP_ONLY] = [3, 4, 5, 6] as const

describe('machines behind NAT routers', () => {
  let sites: LabSites
  let cluster: Cluster
  beforeAll(async () => {
    sites = await createSites([
      { nat: null, machines: [1, 2] },
      { nat: 'full-cone', machines: [FULL_CONE] },
      { nat: 'port-restricted', carrier: 'port-restricted', machines: [DOUBLE] },
      { nat: 'symmetric', machines: [SYMMETRIC] },
      { nat: 'port-restricted', egress: 'tcp', machines: [TCP_ONLY] },
    ])
    const discovery = { peers: [sites.addressOf(1), sites.addressOf(2)] }
    cluster = await createCluster({ name: 'paths', hosts: 6, topology: sites, discovery })
    await startAll(cluster.lab.hosts)
    await untilReady(cluster.lab.hosts)
  })
  afterAll(() => cluster?.lab.destroy())

  it('connect directly to each other if their NAT types permit a direct path, and through a relay otherwise', async () => {
    const view = await untilView(
      cluster.lab.hosts,
      'each pair has the best path that there is',
      (now) =>
        [
          [1, FULL_CONE],
          [1, SYMMETRIC],
          [FULL_CONE, DOUBLE],
          [FULL_CONE, SYMMETRIC],
        ].every(([from = 0, to = 0]) => pathBetween(now, from, to)?.path === 'direct') &&
        pathBetween(now, DOUBLE, SYMMETRIC)?.relay?.obstacle === 'symmetric-nat' &&
        pathBetween(now, DOUBLE, SYMMETRIC)?.relay?.udp === true &&
        pathBetween(now, 1, TCP_ONLY)?.relay?.obstacle === 'blocked',
    )
    expect(pathBetween(view, DOUBLE, SYMMETRIC)?.relay?.via).toMatch(/./)
    expect(pathBetween(view, 1, TCP_ONLY)?.relay?.via).toBeNull()
    expect(pathBetween(view, 1, 2)?.rttMs).toBeGreaterThan(0)
  })

  it('keep their connections through a NAT table flush, a public address change and a relay failure', async () => {
    const { host, lab } = cluster
    const direct = await startEchoSession(host(FULL_CONE), host(DOUBLE))
    const relayed = await startEchoSession(host(SYMMETRIC), host(DOUBLE))
    const relayIn = (view: LabView) =>
      lab.hosts.find(({ name }) => name === pathBetween(view, DOUBLE, SYMMETRIC)?.relay?.via)
    const relay = relayIn(
      await untilView(lab.hosts, 'a machine relays', (view) => relayIn(view) !== undefined),
    )
    if (relay === undefined) throw new Error('no machine relays')
    await Promise.all([sites.flushConntrack(1), sites.readdress(2), lab.powerOff(relay)])
    await expectProgress(direct, 'the direct conversation goes on')
    await expectProgress(relayed, 'the relayed conversation goes on')
    await lab.powerOn(relay)
    await relay.startDaemon()
  })

  it('send relayed mesh traffic over TCP while UDP to the relays is blocked, and over UDP again afterwards', async () => {
    const { host, lab } = cluster
    const relayed = await startEchoSession(host(SYMMETRIC), host(DOUBLE))
    const isByUdp = (view: LabView): boolean | undefined => pathBetween(view, DOUBLE, SYMMETRIC)?.relay?.udp
    await untilView(lab.hosts, 'UDP is relayed', (view) => isByUdp(view) === true)
    const input = 'table inet wall { chain in { type filter hook input priority 0; udp dport 7946 drop; }; }'
    for (const each of [host(1), host(2)])
      expect(await each.exec(['nft', '-f', '-'], { input })).toMatchObject({ exitCode: 0 })
    await untilView(lab.hosts, 'the UDP relay is lost', (view) => isByUdp(view) === false)
    await expectProgress(relayed, 'the conversation goes on over TCP')
    for (const each of [host(1), host(2)]) await each.exec(['nft', 'delete', 'table', 'inet', 'wall'])
    await untilView(lab.hosts, 'UDP is relayed again', (view) => isByUdp(view) === true)
    await expectProgress(relayed, 'the conversation goes on by UDP')
  })

  it('keep a TCP connection through the mesh open when one machine moves behind another router', async () => {
    const { host } = cluster
    const session = await startEchoSession(host(FULL_CONE), host(DOUBLE))
    await sites.move(DOUBLE, 1)
    await expectProgress(session, 'the conversation goes on')
    await untilView(
      cluster.lab.hosts,
      'the path is direct',
      (view) => pathBetween(view, FULL_CONE, DOUBLE)?.path === 'direct',
    )
  })

  /** A TCP connection through the mesh that counts the numbers echoed in order. */
  interface EchoSession {
    count(): Promise<number>
  }

  let lastPort = 7_000
  const startEchoSession = async (from: LabHost, to: LabHost): Promise<EchoSession> => {
    const port = ++lastPort
    const { self } = await statusOf(to)
    const address = nodeOf(await statusOf(from), self.id)?.address
    const file = `/run/talk-${port}`
    to.spawn([process.execPath, '-e', `require('net').createServer((s) => s.pipe(s)).listen(${port})`])
    await untilSeen([to], 'it listens', async () =>
      (await to.exec(['ss', '-ltn'])).stdout.includes(`:${port}`),
    )
    const client = `const s = require('net').connect(${port}, '${address}'); let n = 0; let back = 0; let text = ''
      setInterval(() => s.write(++n + '\\n'), 100)
      s.on('data', (data) => {
        const lines = (text + data).split('\\n')
        text = lines.pop()
        for (const line of lines) if (Number(line) === back + 1) back += 1
        require('fs').writeFileSync('${file}', String(back))
      })
      s.on('close', () => process.exit(1))`
    from.spawn([process.execPath, '-e', client])
    const count = async (): Promise<number> => Number((await from.exec(['cat', file])).stdout)
    await untilSeen([from, to], 'data flows', async () => (await count()) > 0)
    return { count }
  }
  const expectProgress = async (session: EchoSession, what: string): Promise<void> => {
    const before = await session.count()
    await untilSeen(cluster.lab.hosts, what, async () => (await session.count()) > before + 20)
  }
})
