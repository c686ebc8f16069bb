/** The tests build on each other. */
import { renameSync } from 'node:fs'
import { afterAll, beforeAll, expect } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { commonLeader, isReady } from '../../lab/machines/view.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { type Cluster, historyOf, startAll, statusOf, untilSeen, untilView, viewOf } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, machineOf } from './clusters.ts'
import type { K3sMachine } from './machines.ts'
import { TIMEOUT_MS } from './machines.ts'
import { describeNeeds, itNeeds } from './tested-program.ts'

describeNeeds(['node'], 'in a k3s cluster with three servers and one agent,', () => {
  let cluster: Cluster
  let hosts: LabHost[]
  let servers: readonly K3sMachine[]
  let genesis: string

  beforeAll(async () => {
    cluster = await createK3sCluster({
      name: 'k3s-loss',
      hosts: 4,
      more: { promote: 'any', replace_after: '15m' },
    })
    hosts = [...cluster.lab.hosts]
    await startAll(hosts)
    servers = await expectOneCluster(cluster, hosts, 3)
    genesis = (await statusOf(server(0))).cluster.id ?? ''
  })
  afterAll(() => cluster?.lab.destroy())

  const server = (index: number): LabHost => {
    const found = servers[index]
    if (found === undefined) throw new Error('there are three servers')
    return found.host
  }
  const others = (...without: readonly LabHost[]): LabHost[] =>
    hosts.filter((host) => !without.includes(host))

  /** Waits until all the given machines report these problems. */
  const untilProblems = (by: readonly LabHost[], ...codes: string[]) =>
    untilView(
      by,
      codes.join(' and '),
      (view) =>
        view.size === by.length &&
        [...view.values()].every(({ problems }) =>
          codes.every((code) => problems.some((problem) => problem.code === code)),
        ),
    )

  async function powerOnAndStart(...dead: readonly LabHost[]): Promise<void> {
    await Promise.all(
      dead.map(async (host) => {
        await cluster.lab.powerOn(host)
        await host.startDaemon()
      }),
    )
  }

  const nameOf = async (host: LabHost): Promise<string> => (await statusOf(host)).self.name
  const causes = async (): Promise<string[]> => (await historyOf(server(0))).map(({ cause }) => cause)

  itNeeds([], 'a server is not replaced after two short power cuts', async () => {
    const flapping = server(1)
    for (let time = 1; time <= 2; time++) {
      await cluster.lab.powerOff(flapping)
      await untilProblems(others(flapping), `node.silent.${flapping.name}`)
      await powerOnAndStart(flapping)
      await untilView(
        hosts,
        'it is seen again',
        (view) =>
          view.size === hosts.length &&
          [...view.values()].every(({ nodes }) => nodes.every(({ alive }) => alive)),
      )
    }
    const again = await expectOneCluster(cluster, hosts, 3)
    expect(again.map(({ host }) => host)).toEqual(servers.map(({ host }) => host))
    expect(await causes()).not.toContain('replace-dead')
  })

  itNeeds([], 'the agent replaces a server that stays powered off longer than `replace_after`', async () => {
    const dead = server(1)
    // Shorten `replace_after` only now, so that a slow reboot in the previous test cannot cause a replacement.
    const [, path = ''] = cluster.upWith('soon', { more: { promote: 'any', replace_after: '5s' } })
    await succeeded(server(0).muster(['config', 'apply', path, '--yes']))
    await cluster.lab.powerOff(dead)
    hosts = others(dead)
    servers = await expectOneCluster(cluster, hosts, 3)
    expect(await causes()).toEqual(
      expect.arrayContaining(['replace-dead', 'datastore-left', 'left', 'promote']),
    )
    // The replaced machine boots with stored state in which it is still a server.
    await powerOnAndStart(dead)
    const isAgent = ({ self }: StatusDocument): boolean => self.role === 'agent' && self.stage === 'ready'
    await dead.untilStatus('it is an agent', isAgent, TIMEOUT_MS)
    await succeeded(server(0).muster(['node', 'remove', dead.name, '--yes']))
    await dead.untilStatus(
      'the machine has seen its removal',
      ({ self }) => self.role === 'pending',
      TIMEOUT_MS,
    )
    await expectOneCluster(cluster, hosts, 3)
    await untilSeen(
      hosts,
      'its k3s has ended',
      async () => (await machineOf(cluster, dead).pids()).length === 0,
    )
    await cluster.lab.powerOff(dead)
  })

  itNeeds(
    [],
    'the remaining server reports the lost quorum and leaves the plan unchanged while the other two are down',
    async () => {
      const [survivor, one, two] = [server(0), server(1), server(2)]
      const before = (await statusOf(survivor)).cluster.planIndex
      const pids = await machineOf(cluster, survivor).pids()
      const dead = await Promise.all([one, two].map((host) => nameOf(host)))
      await Promise.all([one, two].map((host) => cluster.lab.powerOff(host)))
      await untilView([survivor], 'both problems, each naming both lost servers', (seen) => {
        const problems = seen.get(survivor.index)?.problems ?? []
        return ['leader.none', 'datastore-lost'].every((code) =>
          problems.some(
            (problem) =>
              problem.code === code &&
              dead.every((name) => problem.message.includes(name)) &&
              problem.hint.includes('muster recover'),
          ),
        )
      })
      // After this grace period, a single lost server would have been replaced.
      await untilView([survivor], 'both servers are unreachable for 15 s', (seen) => {
        const nodes = seen.get(survivor.index)?.nodes ?? []
        return nodes.filter(({ lastSeenMs }) => (lastSeenMs ?? 0) > 15_000).length === 2
      })
      const status = await statusOf(survivor)
      expect(status.cluster).toMatchObject({
        id: genesis,
        state: 'degraded',
        leader: null,
        planIndex: before,
      })
      expect(status.act).toBeNull()
      // Without a quorum, a k3s that held a leader lease exits, and muster restarts it.
      const machine = machineOf(cluster, survivor)
      if (!machine.read('disk/state/k3s/k3s.log').includes('leaderelection lost'))
        expect(await machine.pids()).toEqual(pids)

      await powerOnAndStart(one)
      await untilView(
        [survivor, one],
        'two servers have a leader and a healthy datastore',
        (seen) =>
          seen.size === 2 &&
          commonLeader(seen) !== null &&
          [...seen.values()].every(
            ({ self, distribution }) => self.stage === 'ready' && distribution.healthy,
          ),
        TIMEOUT_MS,
      )
      await machineOf(cluster, survivor).untilReady()
      await powerOnAndStart(two)
      await expectOneCluster(cluster, hosts, 3)
    },
  )

  itNeeds([], 'a server that has lost muster’s state directory rejoins with a new node ID', async () => {
    const serverWithoutState = server(1)
    const before = await statusOf(serverWithoutState)
    await cluster.lab.powerOff(serverWithoutState)
    renameSync(serverWithoutState.access.stateDirectory, `${serverWithoutState.access.stateDirectory}.lost`)
    await powerOnAndStart(serverWithoutState)
    servers = await expectOneCluster(cluster, hosts, 3)
    const after = await statusOf(serverWithoutState)
    expect(after.self.id).not.toBe(before.self.id)
    expect(after.cluster.id).toBe(genesis)
  })

  itNeeds(
    [],
    'the machines report datastore.orphan instead of bootstrapping again if they all lose muster’s state directory',
    async () => {
      await Promise.all(hosts.map((host) => cluster.lab.powerOff(host)))
      const kept = (host: LabHost): string => `${host.access.stateDirectory}.kept`
      for (const host of hosts) renameSync(host.access.stateDirectory, kept(host))
      await powerOnAndStart(...hosts)
      const view = await untilProblems(hosts, 'datastore.orphan', 'founding.datastore-found')
      for (const { cluster: seen, self, problems } of view.values()) {
        expect(seen.id).toBeNull()
        expect(self.role).toBe('pending')
        expect(problems.find(({ code }) => code === 'datastore.orphan')?.hint).toContain(
          'restore this machine’s muster state directory',
        )
      }
      for (const host of hosts) expect(await machineOf(cluster, host).pids()).toEqual([])
      await Promise.all(hosts.map((host) => cluster.lab.powerOff(host)))
      for (const host of hosts) {
        renameSync(host.access.stateDirectory, `${host.access.stateDirectory}.empty`)
        renameSync(kept(host), host.access.stateDirectory)
      }
      await powerOnAndStart(...hosts)
      await expectOneCluster(cluster, hosts, 3)
      const finalView = await viewOf(hosts)
      expect(isReady(finalView, hosts.length)).toBe(true)
      for (const { cluster: seen } of finalView.values()) expect(seen.id).toBe(genesis)
    },
  )
})
