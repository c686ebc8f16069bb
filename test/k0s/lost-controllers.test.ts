/** The tests build on each other. */
import { afterAll, beforeAll, describe, expect } from 'vitest'
import * as z from 'zod'
import type { LabHost } from '../../lab/machines/host.ts'
import { startAll, untilSeen } from '../e2e/cluster.ts'
import { TIMEOUT_MS } from '../k3s/machines.ts'
import {
  createConfigMap,
  createK0sCluster,
  expectConfigMaps,
  expectControllers,
  type K0sCluster,
  runMuster,
} from './clusters.ts'
import { K0sMachine } from './machines.ts'
import { itNeeds } from './tested-program.ts'

describe('a k0s cluster with three servers and one agent', () => {
  let k0sCluster: K0sCluster
  let hosts: readonly LabHost[]

  beforeAll(async () => {
    k0sCluster = await createK0sCluster({
      name: 'k0s-loss',
      hosts: 4,
      more: { promote: 'any', replace_after: '15s' },
    })
    hosts = k0sCluster.hosts
    await startAll(hosts)
  })
  afterAll(() => k0sCluster?.cluster.lab.destroy())

  const controllers = () => expectControllers({ ...k0sCluster, hosts }, 3)

  itNeeds([], 'keeps the same servers and data after all machines lose power', async () => {
    const before = await controllers()
    await createConfigMap(before[0], 'before-the-cut')
    const { lab } = k0sCluster.cluster
    await Promise.all(hosts.map((host) => lab.powerOff(host)))
    await Promise.all(hosts.map((host) => lab.powerOn(host)))
    await startAll(hosts)
    const after = await controllers()
    expect(after).toEqual(before)
    await expectConfigMaps(after, 'before-the-cut')
  })

  itNeeds([], 'promotes the agent to replace a server that stays powered off', async () => {
    const [by, dead] = await controllers()
    if (dead === undefined) throw new Error('there are three controllers')
    await k0sCluster.cluster.lab.powerOff(dead)
    hosts = hosts.filter((host) => host !== dead)
    const now = await controllers()
    expect(now).toContain(by)
    await expectConfigMaps(now, 'before-the-cut')
  })

  itNeeds([], 'can admit a new machine and remove a server after `muster token rotate`', async () => {
    const [by, , last] = await controllers()
    const { stdout } = await runMuster(by, 'token', 'rotate', '--yes', '--json')
    const { token } = z.object({ token: z.string() }).parse(JSON.parse(stdout))
    await expectControllers({ ...k0sCluster, hosts }, 3, (view) =>
      [...view.values()].every(({ rollout }) => rollout?.state === 'done'),
    )
    const newcomer = await k0sCluster.cluster.lab.addHost()
    const { settings } = k0sCluster
    const upArguments = k0sCluster.cluster.upWith('newcomer', {
      token,
      settings,
      more: { promote: 'any', replace_after: '15s' },
    })
    await newcomer.startDaemon({ upArguments })
    hosts = [...hosts, newcomer]
    await controllers()
    if (last === undefined) throw new Error('there are three controllers')
    await runMuster(by, 'node', 'remove', last.name, '--yes')
    await last.untilStatus(
      'the machine has seen its removal',
      ({ self }) => self.role === 'pending',
      TIMEOUT_MS,
    )
    hosts = hosts.filter((host) => host !== last)
    await expectConfigMaps(await controllers(), 'before-the-cut')
    await untilSeen(
      hosts,
      'its k0s has ended',
      async () => (await new K0sMachine(k0sCluster.cluster.lab, last).pids()).length === 0,
    )
  })
})
