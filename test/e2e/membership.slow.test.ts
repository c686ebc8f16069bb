import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { makeOperatorKey } from '../../src/cli/operator/operator-key.ts'
import { atLeast, defined } from '../defined.ts'
import { useSharedDirectory } from '../directories.ts'
import {
  type Cluster,
  createCluster,
  historyOf,
  startAll,
  TIMEOUT_MS,
  untilReady,
  untilSeen,
  untilView,
} from './cluster.ts'

describe('in a cluster of three servers and an agent,', () => {
  let cluster: Cluster
  let hosts: readonly LabHost[]
  let servers: readonly LabHost[]
  let agent: LabHost
  const directory = useSharedDirectory()
  const key = join(directory, 'operator.pem')

  beforeAll(async () => {
    cluster = await createCluster({
      name: 'members',
      hosts: 4,
      distribution: 'etcd',
      more: { promote: 'any', replace_after: '5s', operators: [makeOperatorKey(key).operator] },
    })
    hosts = [...cluster.lab.hosts]
    await startAll(hosts)
    const view = await untilReady(hosts)
    const roleOf = (host: LabHost) => view.get(host.index)?.self.role
    servers = hosts.filter((host) => roleOf(host) === 'server')
    const found = hosts.find((host) => roleOf(host) === 'agent')
    if (found === undefined || servers.length !== 3) throw new Error('not three servers and an agent')
    agent = found
  })
  afterAll(() => cluster?.lab.destroy())

  const server = (index: number): LabHost => defined(servers[index])

  it('`muster node remove` is refused on the agent if the command is not signed with an operator key', async () => {
    const { exitCode, stderr } = await agent.muster(['node', 'remove', server(0).name, '--yes'])
    expect(exitCode).toBe(1)
    expect(stderr).toContain('the command is unsigned, and was not run on a server')
    expect(stderr).toContain('sign it with an operator key')
    const view = await untilReady(hosts)
    expect(view.get(server(0).index)?.self.role).toBe('server')
  })

  it('`muster config apply` is accepted on the agent if the command is signed with an operator key', async () => {
    const [, file = ''] = cluster.upWith('changed', { more: { max_nodes: 50 } })
    const apply = ['config', 'apply', file, '--yes']
    const unsigned = await agent.muster(apply)
    expect(unsigned.stderr).toContain('sign it with an operator key')
    await succeeded(agent.muster([...apply, '--key', key]))
  })

  it('a permanently failed server is replaced, and its etcd member is removed', async () => {
    const dead = server(0)
    await cluster.lab.powerOff(dead)
    const rest = hosts.filter((host) => host !== dead)
    const view = await untilView(
      rest,
      'the agent replaces the server',
      (seen) =>
        seen.size === 3 &&
        [...seen.values()].every(
          ({ self, distribution }) =>
            self.role === 'server' &&
            distribution.members.length === 3 &&
            distribution.members.every((member) => member.voter && member.healthy),
        ),
      2 * TIMEOUT_MS,
    )
    for (const { distribution, nodes } of view.values()) {
      expect(distribution.members.map(({ name }) => name)).not.toContain(dead.name)
      expect(nodes.filter(({ role }) => role === 'server').map(({ name }) => name)).not.toContain(dead.name)
    }
    const causes = (await historyOf(agent)).map(({ cause }) => cause)
    expect(causes).toEqual(expect.arrayContaining(['datastore-left', 'left', 'promote', 'joined']))
  })

  it('a revoked node is disconnected from the mesh, and is not readmitted automatically after `muster reset`', async () => {
    const [out, ...others] = atLeast(
      1,
      hosts.filter((host) => host !== server(0)),
    )
    const address = (await out.status())?.self.address ?? ''
    const by = others[0]
    const ordered = await by?.muster(['node', 'revoke', out.name, '--yes', '--why', 'stolen'])
    expect(ordered?.exitCode, ordered?.stderr).toBe(0)
    await untilView(others, 'no member lists the revoked node', (seen) =>
      [...seen.values()].every(({ nodes }) =>
        nodes.every(({ name, role }) => name !== out.name || role === 'pending'),
      ),
    )
    for (const host of others) {
      // The daemon updates the mesh shortly after the plan changes.
      await untilSeen([host], `${out.name} answers ${host.name} no more`, async () => {
        const { exitCode } = await host.exec(['ping', '-c', '1', '-W', '1', address])
        return exitCode !== 0
      })
    }

    // The token must not readmit the machine, with its old key or a new one.
    await succeeded(out.muster(['reset', '--yes']))
    await out.stop()
    await out.startDaemon()
    await untilView(
      hosts.filter((host) => host !== server(0)),
      'it awaits admission',
      (seen) => {
        const id = seen.get(out.index)?.self.id
        return (
          id !== undefined &&
          [...seen.values()].every(({ nodes, self }) =>
            self.id === id
              ? self.role === 'pending' && self.stage === 'joining'
              : nodes.some((node) => node.id === id && node.role === 'pending'),
          )
        )
      },
    )
    const { stdout } = await out.exec(['ip', '-o', 'link'])
    expect(stdout).not.toContain('muster0')
  })
})
