/** Tests the lab's NAT routers, without muster. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { createLab, type Lab } from '../../lab/machines/lab.ts'
import type { MusterProgram } from '../../lab/machines/program.ts'
import { CHANGED_PORT } from '../../lab/machines/router.ts'
import { createSites, type LabSites } from '../../lab/machines/sites.ts'
import { until } from '../../lab/machines/until.ts'

const IDLE: MusterProgram = { argv: ['sh', '-c', 'exec sleep 1000'], bundle: null }

/**
 * A server that replies with the client's observed address. Over UDP, it replies first from port 7001, which the
 * client has not contacted, and then from port 7000. Over TCP, it also reports the number of datagrams received.
 */
const ECHO_SERVER = `
const [own, other] = [0, 1].map((more) => require('dgram').createSocket('udp4').bind(7000 + more))
let heard = 0
own.on('message', (_, { address, port }) => {
  heard += 1
  const seen = address + ':' + port
  other.send(seen, port, address, () => own.send(seen, port, address))
})
for (const port of [443, 7946]) require('net').createServer((socket) => {
  const seen = socket.remoteAddress.replace('::ffff:', '') + ':' + socket.remotePort
  // Datagrams that came before this connection are read before it is answered.
  setImmediate(() => setImmediate(() => socket.end(JSON.stringify({ seen, heard }))))
  socket.on('error', () => undefined)
}).listen(port)
`

/** A client that asks from UDP port 51871, then over TCP. The UDP replies arrive before the TCP replies. */
const ECHO_CLIENT = `
const [port, ...mirrors] = process.argv.slice(1)
const socket = require('dgram').createSocket('udp4').bind(51871)
const udp = {}
socket.on('message', (seen, from) => { udp[from.address + ':' + from.port] = String(seen) })
const ask = async (host) => {
  await new Promise((done) => socket.send('x', 7000, host, done))
  const answer = await new Promise((done, fail) => {
    let text = ''
    require('net').connect(Number(port), host).on('data', (data) => { text += data }).on('end', () => done(text)).on('error', fail)
  })
  return JSON.parse(answer)
}
socket.on('listening', async () => {
  const tcp = await Promise.all(mirrors.map(ask))
  setImmediate(() => setImmediate(() => { console.log(JSON.stringify({ udp, tcp })); process.exit() }))
})
`

interface ObservedAddresses {
  /** Maps the source address of each UDP reply to the client address that the server observed. */
  readonly udp: Readonly<Record<string, string>>
  readonly tcp: readonly { readonly seen: string; readonly heard: number }[]
}

const ipOf = (address = ''): string => address.split(':')[0] ?? ''

describe('the test lab’s simulated multi-site network', () => {
  let sites: LabSites
  let lab: Lab
  const host = (index: number): LabHost => {
    const found = lab.hosts[index - 1]
    if (found === undefined) throw new Error(`no host ${index}`)
    return found
  }
  const probe = async (from: number, port = 7946, echoServers = [1, 2]): Promise<ObservedAddresses> => {
    const addresses = echoServers.map((index) => host(index).address)
    const { stdout, stderr } = await host(from).exec([
      process.execPath,
      '-e',
      ECHO_CLIENT,
      String(port),
      ...addresses,
    ])
    expect(stderr).toBe('')
    return JSON.parse(stdout) as ObservedAddresses
  }
  const connects = async (from: number, address: string, port = 7946): Promise<boolean> =>
    (await host(from).exec(['timeout', '2', 'bash', '-c', `exec 3<>/dev/tcp/${address}/${port}`]))
      .exitCode === 0

  beforeAll(async () => {
    sites = await createSites([
      { nat: null, machines: [1, 2] },
      { nat: 'full-cone', machines: [3] },
      { nat: 'port-restricted', machines: [4], forwards: [7946] },
      { nat: 'symmetric', machines: [5] },
      { nat: 'port-restricted', carrier: 'symmetric', machines: [6] },
      { nat: 'port-restricted', egress: 'tcp', machines: [7] },
      { nat: 'port-restricted', egress: 'https', machines: [8] },
      { nat: 'port-restricted', delayMs: 50, lossPercent: 30, machines: [9] },
      { nat: 'port-changing', machines: [10] },
    ])
    lab = await createLab({ name: 'sites', hosts: 10, config: 'x\n', program: IDLE, topology: sites })
    for (const index of [1, 2, 4]) host(index).spawn([process.execPath, '-e', ECHO_SERVER])
    await until('the echo servers answer', async () => {
      const listen = await Promise.all([1, 2, 4].map((index) => host(index).exec(['ss', '-ltn'])))
      return listen.every(({ stdout }) => stdout.includes(':7946') && stdout.includes(':443'))
    })
  })
  afterAll(() => lab?.destroy())

  it('gives machines at different sites the same private address', () => {
    expect([3, 4, 5, 6].map((index) => host(index).address)).toEqual(Array(4).fill('192.168.1.10'))
    expect(host(2).address).toBe('44.0.0.2')
  })

  it('has a full-cone NAT that uses one public port and lets in packets from any sender', async () => {
    const { udp, tcp } = await probe(3)
    const seen = `${sites.publicAddressOf(1)}:51871`
    expect(udp).toEqual(
      Object.fromEntries([1, 2].flatMap((n) => [7000, 7001].map((port) => [`44.0.0.${n}:${port}`, seen]))),
    )
    expect(tcp.map(({ seen }) => ipOf(seen))).toEqual(Array(2).fill(sites.publicAddressOf(1)))
  })

  it('has a port-restricted NAT that uses one public port for all destinations and lets in only replies', async () => {
    const seen = `${sites.publicAddressOf(2)}:51871`
    expect((await probe(4)).udp).toEqual({ '44.0.0.1:7000': seen, '44.0.0.2:7000': seen })
  })

  it('has a port-changing NAT that maps a source port to a different public port, which is the same for all destinations', async () => {
    const seen = `${sites.publicAddressOf(8)}:${CHANGED_PORT}`
    expect((await probe(10)).udp).toEqual({ '44.0.0.1:7000': seen, '44.0.0.2:7000': seen })
  })

  it('has a symmetric NAT that uses one public port per destination, also behind a carrier-grade NAT', async () => {
    for (const [machine, site] of [
      [5, 3],
      [6, 4],
    ] as const) {
      const { udp } = await probe(machine)
      expect(Object.keys(udp).sort()).toEqual(['44.0.0.1:7000', '44.0.0.2:7000'])
      expect(new Set(Object.values(udp)).size).toBe(2)
      expect(Object.values(udp).map(ipOf)).toEqual(Array(2).fill(sites.publicAddressOf(site)))
    }
  })

  it('can restrict outbound traffic to TCP, or to TCP port 443', async () => {
    const { heard: before = 0 } = (await probe(3, 7946, [1])).tcp[0] ?? {}
    expect(await probe(7)).toMatchObject({ udp: {}, tcp: [{ heard: before }, {}] })
    expect(await probe(8, 443)).toMatchObject({ udp: {}, tcp: [{ heard: before }, {}] })
    expect(await connects(8, host(1).address)).toBe(false)
  })

  it('lets connections from outside through a site’s NAT router only on forwarded ports', async () => {
    expect(await connects(1, sites.publicAddressOf(2))).toBe(true)
    expect(await connects(1, sites.publicAddressOf(2), 443)).toBe(false)
    expect(await connects(1, sites.publicAddressOf(1))).toBe(false)
  })

  it('can partition sites from each other', async () => {
    await lab.cut([host(1)], [host(3)])
    expect([await connects(3, host(1).address), await connects(3, host(2).address)]).toEqual([false, true])
    await lab.heal()
    expect(await connects(3, host(1).address)).toBe(true)
  })

  it('can add latency and packet loss', async () => {
    const [count, roundTripMs] = [100, 2 * 50]
    const argv = ['ping', '-q', '-c', String(count), '-i', '0.01', host(1).address]
    const { stdout } = await host(9).exec(argv)
    const [lost, shortest] = [/(\d+)% packet loss/, /rtt \S+ = ([\d.]+)/].map((part) =>
      Number(part.exec(stdout)?.[1]),
    )
    // With 30% loss in each direction, about half of the pings fail.
    expect(lost).toBeGreaterThan(20)
    expect(lost).toBeLessThan(80)
    // The delay can be off by 10 ms in each direction.
    expect(shortest).toBeGreaterThan(roundTripMs - 20)
    expect(shortest).toBeLessThan(roundTripMs + 100)
  })

  it('silently breaks connections when a router flushes its NAT table', async () => {
    const script = `const s = require('net').connect(7001, '${host(1).address}'); setInterval(() => s.write('x'), 20)`
    const count = `require('net').createServer(s => s.pipe(require('fs').createWriteStream('/run/heard'))).listen(7001)`
    const received = async (): Promise<number> =>
      Number((await host(1).exec(['sh', '-c', 'wc -c < /run/heard'])).stdout || 0)
    host(1).spawn([process.execPath, '-e', count])
    await until('it listens', async () => (await host(1).exec(['ss', '-ltn'])).stdout.includes(':7001'))
    host(3).spawn([process.execPath, '-e', script])
    await until('bytes arrive', async () => (await received()) > 3)
    await sites.flushConntrack(1)
    const before = await received()
    // A working connection would have delivered more data by now.
    await probe(3)
    expect(await received()).toBe(before)
  })

  it('can change a site’s public IP address', async () => {
    const before = sites.publicAddressOf(1)
    await sites.readdress(1)
    const after = sites.publicAddressOf(1)
    expect(after).not.toBe(before)
    expect((await probe(3)).udp['44.0.0.1:7000']).toBe(`${after}:51871`)
  })

  it('can move a running machine to another site', async () => {
    await sites.move(3, 3)
    expect(host(3).address).toBe('192.168.1.11')
    expect(ipOf((await probe(3)).udp['44.0.0.1:7000'])).toBe(sites.publicAddressOf(3))
  })
})
