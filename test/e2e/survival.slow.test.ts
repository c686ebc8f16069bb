import { describe, expect, it } from 'vitest'
import { commonLeader } from '../../lab/machines/view.ts'
import {
  expectServes,
  genesisOf,
  logged,
  startAll,
  TIMEOUT_MS,
  untilReady,
  untilSeen,
  untilView,
  viewOf,
} from './cluster.ts'
import { formedCluster } from './formed.ts'

describe('a formed cluster', () => {
  const cluster = formedCluster()

  it.for(['SIGTERM', 'SIGKILL'] as const)(
    'keeps serving datastore requests after all muster daemons are stopped with %s, and restarting the daemons does not restart etcd',
    async (signal) => {
      const { hosts, formed, expectSame } = cluster()
      const pids = (): Promise<number[][]> => Promise.all(hosts.map((host) => host.processes('etcd')))
      const before = await pids()
      expect(before.map((all) => all.length)).toEqual([1, 1, 1])
      await Promise.all(hosts.map((host) => (signal === 'SIGTERM' ? host.stop() : host.kill9())))
      await expectServes(hosts, formed, `without daemons (${signal})`)
      await startAll(hosts)
      expectSame(await untilReady(hosts))
      expect(await pids()).toEqual(before)
    },
  )

  it('serves datastore requests again after a total power loss as soon as two of its three servers are back', async () => {
    const { lab, hosts, formed, expectSame } = cluster()
    await Promise.all(hosts.map((host) => lab.powerOff(host)))
    const [first, second, third] = hosts
    if (first === undefined || second === undefined || third === undefined) throw new Error('too few hosts')

    await lab.powerOn(first)
    await first.startDaemon()
    await untilSeen([first], 'etcd runs', async () => (await first.processes('etcd')).length === 1)
    const alone = await first.untilStatus(
      'the lone server reports what is missing',
      ({ problems }) => problems.some((problem) => problem.code === 'leader.none'),
      TIMEOUT_MS,
    )
    expect(alone.cluster).toMatchObject({ id: genesisOf(formed), state: 'degraded', leader: null })
    const missing = alone.problems.find((problem) => problem.code === 'leader.none')
    // The names are sorted by node ID.
    const orders = [`${second.name}, ${third.name}`, `${third.name}, ${second.name}`]
    expect(
      orders.map((names) => `no leader: 2 of 3 servers are needed, but ${names} are unreachable`),
    ).toContain(missing?.message)

    await lab.powerOn(second)
    await second.startDaemon()
    const two = await untilView(
      [first, second],
      'a leader of two',
      (view) => view.size === 2 && commonLeader(view) !== null,
    )
    await expectServes([first, second], two, 'two of three')

    await lab.powerOn(third)
    await third.startDaemon()
    expectSame(await untilReady(hosts))
    await expectServes(hosts, await viewOf(hosts), 'all again')
  })
})

describe('a cluster that loses power right after its last server has joined', () => {
  const cluster = formedCluster()

  it('serves datastore requests again without the server that started the datastore', async () => {
    const { lab, hosts, formed } = cluster()
    await Promise.all(hosts.map((host) => lab.powerOff(host)))
    const joiners = hosts.filter((host) => logged(host, 'datastore.promoted').length > 0)
    expect(joiners).toHaveLength(2)
    await Promise.all(joiners.map((host) => lab.powerOn(host)))
    await startAll(joiners)
    await expectServes(joiners, formed, 'two of three')
  })
})
