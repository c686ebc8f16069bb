/** Uses hosts on a virtual switch, because loopback has no multicast. */
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { type AgentHost, makeAgents } from '../agents.ts'

const agents = makeAgents()
/** A generous timeout. It is not a performance requirement. */
const SOON = { timeout: 120_000, interval: 50 }

let ours: AgentHost[] = []
let foreign: AgentHost | undefined

beforeAll(async () => {
  ours = [await agents.host(), await agents.host(), await agents.host()]
  foreign = await agents.host({ token: 8 })
  await Promise.all([...ours, foreign].map(({ agent }) => agent.start()))
})
afterAll(() => agents.end())

const others = (host: AgentHost) =>
  ours
    .filter((other) => other !== host)
    .map(({ agent }) => agent.id())
    .sort()

describe('with mDNS discovery,', () => {
  it('three hosts that start together find each other', async () => {
    for (const host of ours) {
      await vi.waitFor(() => expect(host.agent.connected()).toEqual(others(host)), SOON)
    }
  })

  it('each pair of machines keeps exactly one connection', async () => {
    for (const host of ours) {
      const sockets = (): number =>
        host.exec(`ss -Htn state established '( sport = :7946 or dport = :7946 )'`).trim().split('\n').length
      await vi.waitFor(() => expect(sockets()).toBe(2), SOON)
    }
    expect(ours.flatMap(({ agent }) => agent.history.filter(({ kind }) => kind === 'disconnected'))).toEqual(
      [],
    )
  })

  it('a host with a different token is never contacted', () => {
    expect(foreign?.agent.connected()).toEqual([])
    expect(ours.map(({ agent }) => agent.counts('network.stranger'))).toEqual([0, 0, 0])
  })

  it('hosts stay connected and report no problem after they receive malformed responses', async () => {
    const fuzzer = await agents.host({ token: 10 })
    const script = `${import.meta.dirname}/mdns-fuzzer.ts`
    const received = fuzzer.exec(`${process.execPath} ${script} _lab7._udp.local ${fuzzer.ip} 3000`)
    expect(Number(received)).toBe(3)
    for (const host of ours) {
      // The response proves that the process has not crashed.
      expect(await host.agent.problems()).toEqual([])
      expect(host.agent.connected()).toEqual(others(host))
    }
  })

  it('a machine that starts late is found even after the others have slowed their queries', async () => {
    const late = await agents.host()
    await late.agent.start()
    const all = ours.map(({ agent }) => agent.id()).sort()
    await vi.waitFor(() => expect(late.agent.connected()).toEqual(all), SOON)
  })

  it('no open socket or timer keeps the process alive after the p2p network stops', async () => {
    const [host] = ours
    host?.agent.stop()
    await vi.waitFor(() => expect(host?.agent.exitCode()).toBe(0), SOON)
  })
})
