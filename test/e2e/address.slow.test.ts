/** The client is a fourth machine outside the cluster. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { ADDRESS_LEASE_DURATION_MS, ADDRESS_PROMISE_DURATION_MS } from '../../src/core/base/timing.ts'
import {
  type Cluster,
  createCluster,
  startAll,
  untilAddressHolder,
  untilReady,
  untilSeen,
  untilView,
} from './cluster.ts'

const ADDRESS = '10.77.9.9'

let cluster: Cluster
let servers: readonly LabHost[]
let client: LabHost

beforeAll(async () => {
  cluster = await createCluster({ name: 'address', hosts: 3, more: { address: ADDRESS } })
  servers = [...cluster.lab.hosts]
  client = await cluster.lab.addHost()
  await startAll(servers)
  await untilReady(servers)
})
afterAll(() => cluster?.lab.destroy())

/** Pings ten times a second, and returns the longest gap between replies in milliseconds. */
async function longestGap(happens: () => Promise<void>, seconds: number, address = ADDRESS): Promise<number> {
  const asking = client.exec(['ping', '-D', '-i', '0.1', '-W', '1', '-w', String(seconds), address])
  await untilSeen(servers, 'the client is polling', async () => (await client.processes('ping')).length > 0)
  await happens()
  const { stdout } = await asking
  const times = [...stdout.matchAll(/^\[([\d.]+)\] \d+ bytes/gm)].map(([, at]) => 1_000 * Number(at))
  expect(times.length, stdout).toBeGreaterThan(10)
  return Math.max(...times.slice(1).map((at, i) => at - (times[i] ?? at)))
}

const addressesOf = async (host: LabHost): Promise<string> =>
  (await host.exec(['ip', '-oneline', 'address', 'show', 'dev', 'eth0'])).stdout

describe('the shared address', () => {
  it('is assigned only to the server that the status names, and answers pings', async () => {
    const holder = await untilAddressHolder(servers)
    for (const host of servers)
      expect((await addressesOf(host)).includes(`${ADDRESS}/32`)).toBe(host === holder)
    const { exitCode, stdout } = await client.exec(['ping', '-c', '1', '-W', '2', ADDRESS])
    expect(exitCode, stdout).toBe(0)
  })

  it('moves before its lease expires when the holder’s daemon stops', async () => {
    const holder = await untilAddressHolder(servers)
    const gapMs = await longestGap(() => holder.stop(), 8)
    const others = servers.filter((host) => host !== holder)
    const next = await untilAddressHolder(others, servers)
    const left = await addressesOf(holder)
    await holder.startDaemon()
    await untilReady(servers)
    console.log(`handed over: ${Math.round(gapMs)} ms without an answer`)
    expect(gapMs).toBeLessThan(ADDRESS_LEASE_DURATION_MS)
    expect(next).not.toBe(holder)
    expect(left).not.toContain(ADDRESS)
  })

  it('is reachable again within seconds after the server that holds the address loses power', async () => {
    const holder = await untilAddressHolder(servers)
    const gapMs = await longestGap(() => cluster.lab.powerOff(holder), 14)
    await cluster.lab.powerOn(holder)
    await holder.startDaemon()
    await untilReady(servers)
    console.log(`power cut: ${Math.round(gapMs)} ms without an answer`)
    expect(gapMs).toBeLessThan(2 * ADDRESS_PROMISE_DURATION_MS)
  })

  it('moves away from a machine whose daemon is frozen', async () => {
    const holder = await untilAddressHolder(servers)
    holder.pause()
    const others = servers.filter((host) => host !== holder)
    await untilSeen(
      others,
      'another holder',
      async () => (await untilAddressHolder(others, servers)) !== holder,
    )
    expect(await addressesOf(holder)).not.toContain(ADDRESS)
    holder.resume()
    await untilReady(servers)
  })
})

async function set(address: string): Promise<void> {
  const [host] = servers
  const answer = await host?.muster(['config', 'set', 'address', address, '--yes'])
  expect(answer?.exitCode, answer?.stderr).toBe(0)
}

describe('an IPv6 shared address', () => {
  it('moves before its lease expires when the holder’s daemon stops', async () => {
    for (const [i, host] of [...servers, client].entries())
      await host.exec(['ip', 'address', 'add', `fd77::${i + 1}/64`, 'dev', 'eth0', 'nodad'])
    await set('fd77::99')
    const holder = await untilAddressHolder(servers)
    await untilSeen(
      servers,
      'it answers',
      async () => (await client.exec(['ping', '-c', '1', 'fd77::99'])).exitCode === 0,
    )
    const gapMs = await longestGap(() => holder.stop(), 10, 'fd77::99')
    await holder.startDaemon()
    await untilReady(servers)
    await set(ADDRESS)
    await untilAddressHolder(servers)
    console.log(`IPv6, handed over: ${Math.round(gapMs)} ms without an answer`)
    expect(gapMs).toBeLessThan(ADDRESS_LEASE_DURATION_MS)
  })
})

describe('the status', () => {
  const untilProblem = (code: string, on: readonly LabHost[], isThere = true): Promise<unknown> =>
    untilView(on, `${code} is ${isThere ? 'there' : 'gone'}`, (view) =>
      [...view.values()].some(
        ({ problems }) => problems.some((problem) => problem.code === code) === isThere,
      ),
    )

  it('reports address.taken, and no server claims the shared address, if a host outside the cluster already uses that IP address', async () => {
    await set(client.address)
    await untilProblem('address.taken', servers)
    for (const host of servers) expect(await addressesOf(host)).not.toContain(`${client.address}/32`)
    await set(ADDRESS)
    await untilAddressHolder(servers)
    await untilProblem('address.taken', servers, false)
  })

  it('reports address.contested if a host outside the cluster starts to use the shared address that a server already holds', async () => {
    const holder = await untilAddressHolder(servers)
    const place = [`${ADDRESS}/32`, 'dev', 'eth0']
    await client.exec(['ip', 'address', 'add', ...place])
    await untilProblem('address.contested', [holder])
    expect(await untilAddressHolder(servers)).toBe(holder)
    await client.exec(['ip', 'address', 'delete', ...place])
    await untilProblem('address.contested', [holder], false)
  })

  it('reports address.own if the shared address is set to a server’s own LAN address', async () => {
    const [first] = servers
    if (first === undefined) throw new Error('no server')
    await set(first.address)
    await untilProblem('address.own', [first])
    await set(ADDRESS)
    await untilProblem('address.own', [first], false)
  })

  it('reports address.no-network if no server is in the subnet of the shared address', async () => {
    await set('198.51.100.7')
    await untilProblem('address.no-network', servers)
    await set(ADDRESS)
    await untilAddressHolder(servers)
    await untilProblem('address.no-network', servers, false)
  })
})
