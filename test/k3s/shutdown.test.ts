/**
 * Tests cluster shutdown (protocol rule 15) with complete daemons. The fake runs no controllers, so the test creates
 * the pods.
 */
import { afterAll, beforeAll, expect } from 'vitest'
import * as z from 'zod'
import type { LabHost } from '../../lab/machines/host.ts'
import { type PowerButtons, powerButtons } from '../../lab/machines/power-button.ts'
import { type Cluster, historyOf, logged, statusOf, untilSeen, untilView } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, machineOf } from './clusters.ts'
import { createPod } from './objects.ts'
import { describeNeeds, itNeeds } from './tested-program.ts'

const Named = z.object({ name: z.string() })
const Items = z.object({
  items: z.array(
    z.object({ metadata: Named, spec: z.object({ unschedulable: z.boolean().optional() }).prefault({}) }),
  ),
})
const TIMEOUT_S = 240

describeNeeds(['node'], 'in a cluster of three k3s servers and an agent, `muster shutdown`', () => {
  let cluster: Cluster
  let buttons: PowerButtons
  let hosts: readonly LabHost[]
  let servers: LabHost[]
  let agent: LabHost

  const start = (host: LabHost) => host.startDaemon({ env: buttons.env })
  const powerOn = async (...machines: LabHost[]): Promise<void> => {
    for (const host of machines) {
      await cluster.lab.powerOn(host)
      await start(host)
    }
  }
  const server = (n: number): LabHost => servers[n] ?? expect.fail('there are three')
  const list = async (at: LabHost, path: string) =>
    Items.parse(JSON.parse((await machineOf(cluster, at).call('GET', `/api/v1/${path}`)).text)).items
  const cordoned = async (at: LabHost): Promise<string[]> =>
    (await list(at, 'nodes')).flatMap(({ metadata, spec }) => (spec.unschedulable ? metadata.name : []))
  const shutDown = async (at: LabHost, count: number) => {
    buttons.off.length = 0
    const began = Date.now()
    const result = await at.muster(['shutdown', '--yes', '--timeout', `${TIMEOUT_S}s`, '--why', 'UPS'], {
      timeoutMs: 2_000 * TIMEOUT_S,
    })
    await untilSeen(hosts, `${count} machines are off`, () => buttons.off.length === count)
    const tookMs = Math.max(...buttons.off.map(({ at }) => at)) - began
    console.log(`${result.stdout}\noff after ${tookMs} ms`)
    expect(tookMs).toBeLessThan(1_000 * TIMEOUT_S)
    return result
  }
  const untilRecovered = async (): Promise<void> => {
    await expectOneCluster(cluster, hosts, 3)
    await untilView(hosts, 'no machine reports a shutdown', (view) =>
      [...view.values()].every(({ problems }) => !problems.some(({ code }) => code.startsWith('shutdown.'))),
    )
  }

  beforeAll(async () => {
    cluster = await createK3sCluster({ name: 'k3s-shutdown', hosts: 4 })
    hosts = cluster.lab.hosts
    buttons = powerButtons(cluster.lab)
    await Promise.all(hosts.map(start))
    servers = (await expectOneCluster(cluster, hosts, 3)).map(({ host }) => host)
    agent = hosts.find((host) => !servers.includes(host)) ?? expect.fail('one is an agent')
  })
  afterAll(async () => {
    await buttons?.stop()
    await cluster?.lab.destroy()
  })

  itNeeds([], 'is refused with exit code 1 when run on the agent', async () => {
    const { exitCode, stderr } = await agent.muster(['shutdown', '--yes'])
    expect([exitCode, stderr]).toEqual([1, expect.stringContaining('only a server')])
  })

  itNeeds([], 'powers off all machines, and the cluster is healthy again after the next boot', async () => {
    const call = machineOf(cluster, server(0)).call.bind(machineOf(cluster, server(0)))
    for (const [name, on, kind, namespace] of [
      ['web', agent, 'ReplicaSet', 'default'],
      ['database', server(1), 'StatefulSet', 'default'],
      ['log', agent, 'DaemonSet', 'default'],
      ['dns', agent, 'ReplicaSet', 'kube-system'],
    ] as const)
      await createPod(machineOf(cluster, server(0)), on.name, kind, { name, namespace })
    await call('PATCH', `/api/v1/nodes/${server(2).name}`, { spec: { unschedulable: true } })
    const before = (await historyOf(server(0))).at(-1)?.index ?? 0
    const since = new Date().toISOString()

    const { exitCode, stdout } = await shutDown(server(0), 4)
    expect(stdout).toMatch(
      /apps have stopped: 2 pods\npowering off the agents: .*\nthe backup is .*\npowering off the servers/,
    )
    expect(exitCode).toBe(0)
    const [saved] = hosts.flatMap((host) => logged(host, 'backup.saved')).filter(({ at }) => at > since)
    const [first, second] = buttons.off
    expect(first?.host).toBe(agent)
    expect(Date.parse(saved?.at ?? '')).toBeGreaterThan(first?.at ?? 0)
    expect(Date.parse(saved?.at ?? '')).toBeLessThan(second?.at ?? 0)

    await powerOn(agent, server(2))
    await agent.untilStatus('it says what it waits for', ({ problems }) =>
      problems.some(({ code, message }) => code === 'shutdown.returning' && message.includes(server(0).name)),
    )
    await powerOn(server(1), server(0))
    await untilRecovered()
    expect(buttons.off).toHaveLength(4)
    expect(await cordoned(server(0))).toEqual([server(2).name])
    expect((await list(server(0), 'pods')).map(({ metadata }) => metadata.name).sort()).toEqual([
      'dns',
      'log',
    ])
    const causes = (await historyOf(server(0))).flatMap(({ index, cause }) => (index > before ? cause : []))
    expect(new Set(causes)).toEqual(new Set(['lead']))
    for (const event of ['failover.begun', 'event.noticed'])
      expect(hosts.flatMap((host) => logged(host, event)).filter(({ at }) => at > since)).toEqual([])
    await call('PATCH', `/api/v1/nodes/${server(2).name}`, { spec: { unschedulable: null } })
  })

  itNeeds(
    [],
    'powers off the remaining machines if the leader is already down, and no machine powers off again after the next boot',
    async () => {
      const { cluster: seen, nodes } = await statusOf(agent)
      const leader = hosts.find(({ name }) => name === nodes.find(({ id }) => id === seen.leader)?.name)
      const other = servers.find((host) => host !== leader)
      if (leader === undefined || other === undefined) return expect.fail('one of the servers leads')
      await cluster.lab.powerOff(leader)
      const { exitCode, stdout } = await shutDown(other, 3)
      expect(stdout).toContain('the backup is')
      expect(stdout).toContain(`${leader.name} did not answer`)
      expect(exitCode).toBe(1)
      await powerOn(...hosts)
      await untilRecovered()
      expect(buttons.off).toHaveLength(3)
      expect(await cordoned(other)).toEqual([])
    },
  )

  itNeeds([], 'skips the backup but still powers off if two servers are already down', async () => {
    for (const host of [server(1), server(2)]) await cluster.lab.powerOff(host)
    const { exitCode, stdout } = await shutDown(server(0), 2)
    expect(stdout).toContain('no backup: too few servers are on')
    expect(exitCode).toBe(1)
    expect(buttons.off.map(({ host }) => host)).toEqual([agent, server(0)])
  })
})
