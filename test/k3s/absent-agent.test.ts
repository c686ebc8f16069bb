/** Three servers, and an agent that is powered off. The tests run in order. */
import { afterAll, beforeAll, describe, expect } from 'vitest'
import { type LabHost, succeeded } from '../../lab/machines/host.ts'
import { isReady } from '../../lab/machines/view.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { defined } from '../defined.ts'
import { type Cluster, startAll, untilView } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, machineOf } from './clusters.ts'
import { TIMEOUT_MS } from './machines.ts'
import { itNeeds } from './tested-program.ts'

const LOG = '/var/lib/rancher/commands'

describe('while an agent of a k3s cluster is powered off,', () => {
  let cluster: Cluster
  let server: LabHost
  let agent: LabHost

  const until = (what: string, isTrue: (status: StatusDocument) => boolean) =>
    untilView([server], what, (view) => [...view.values()].some(isTrue), TIMEOUT_MS)

  /** Runs a command, and waits until its rollout has only the agent left. */
  async function rollOut(...words: string[]): Promise<void> {
    await succeeded(server.muster(words))
    await until('every rollout is deferred', ({ rollout, otherRollouts = [] }) =>
      [rollout, ...otherRollouts].every((one) => one?.isDeferred === true),
    )
  }

  const runOnAll = (name: string): Promise<void> =>
    rollOut('run', '--all', '--', 'sh', '-c', `echo ${name} >>${LOG}`)

  beforeAll(async () => {
    cluster = await createK3sCluster({ name: 'k3s-absent', hosts: 4 })
    await startAll(cluster.lab.hosts)
    const servers = (await expectOneCluster(cluster, cluster.lab.hosts, 3)).map(({ host }) => host)
    server = defined(servers[0])
    agent = defined(cluster.lab.hosts.find((host) => !servers.includes(host)))
    await cluster.lab.powerOff(agent)
    await until('the agent is unreachable', ({ nodes }) => nodes.some(({ alive }) => !alive))
  })
  afterAll(() => cluster?.lab.destroy())

  itNeeds(['node'], 'settings changes, commands and token rotations follow each other', async () => {
    await rollOut('config', 'add', 'distribution.args', '--disable=traefik', '--yes')
    await runOnAll('first')
    await rollOut('token', 'rotate', '--yes')
    await runOnAll('second')
    await rollOut('token', 'rotate', '--yes')
    await rollOut('config', 'add', 'distribution.agent.args', '--node-label=caught-up=true', '--yes')

    const { stdout } = await server.muster(['rollout', 'status'])
    expect(stdout).toContain('blocks no other work')
    expect(stdout.replace(/\s+/g, ' ')).toMatch(new RegExp(`echo first.*still has to reach ${agent.name}`))
  })

  itNeeds(['node'], 'the agent catches up on everything by itself once it is powered on', async () => {
    await cluster.lab.powerOn(agent)
    await startAll([agent])
    await untilView(
      cluster.lab.hosts,
      'all are ready, and no rollout is left',
      (view) => isReady(view, 4) && [...view.values()].every(({ rollout }) => rollout?.state === 'done'),
      TIMEOUT_MS,
    )
    expect((await agent.exec(['cat', LOG])).stdout).toBe('first\nsecond')
    // k3s lists its arguments in an annotation of its Node.
    expect(await machineOf(cluster, server).raw(`/api/v1/nodes/${agent.name}`)).toContain('caught-up=true')
    await expectOneCluster(cluster, cluster.lab.hosts, 3)
  })
})
