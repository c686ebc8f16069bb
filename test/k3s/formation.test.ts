/** The tests build on each other. */
import { afterAll, beforeAll, describe, expect } from 'vitest'
import type { KubernetesSpec } from '../../src/core/plan/specs.ts'
import { defined } from '../defined.ts'
import { eventually } from '../eventually.ts'
import { AGENT_SECRET, DistributionNode, planOf, SECRET } from './distribution-node.ts'
import { createMachines, expectVoters, type K3sMachines } from './machines.ts'
import { expectOneByOne, expectTakenOver } from './shared-checks.ts'
import { itNeeds } from './tested-program.ts'

const CONFIG = '/etc/rancher/k3s/config.yaml'

describe('k3s servers managed by muster', () => {
  let machines: K3sMachines
  let a: DistributionNode
  let b: DistributionNode
  let c: DistributionNode
  let d: DistributionNode
  let all: DistributionNode[]

  const planFor = (
    node: DistributionNode,
    members: readonly DistributionNode[],
    more: Partial<KubernetesSpec> = {},
  ): Partial<KubernetesSpec> => planOf(a, node, members, more)
  const configOf = async (node: DistributionNode): Promise<string> =>
    (await node.machine.host.exec(['sh', '-c', `cat ${CONFIG} ${CONFIG}.d/* 2>/dev/null`])).stdout

  beforeAll(async () => {
    machines = await createMachines('k3s-node', 5)
    all = [1, 2, 3, 4, 5].map((index) => new DistributionNode(machines.at(index)))
    ;[a, b, c, d] = all as [DistributionNode, DistributionNode, DistributionNode, DistributionNode]
  })
  afterAll(() => machines?.lab.destroy())

  itNeeds(
    [],
    'initialise the datastore without writing `cluster-init` to the k3s configuration file',
    async () => {
      a.start().apply('initialise')
      const facts = await a.untilHealthy()
      expect(facts.clusterId).toMatch(/^[0-9a-f]{64}$/)
      expect(facts).toMatchObject({ voter: true, running: true, dataEpoch: 1, dataPresent: true })
      expect(await configOf(a)).not.toContain('cluster-init')
      a.apply('run', planFor(a, [a]))
      await a.untilReady()
      expect(await a.machine.voters()).toEqual(['node-1'])
    },
  )

  itNeeds([], 'join concurrently, with at most one etcd learner at a time', async () => {
    for (const joiner of [b, c]) joiner.start().apply('join', planFor(joiner, [a]))
    await expectOneByOne(a.machine, 3, () => a.programLog())
    for (const joiner of [b, c]) expect((await joiner.untilHealthy()).clusterId).toBe(a.facts?.clusterId)
    for (const server of [a, b, c]) server.apply('run', planFor(server, [a, b, c]))
    for (const server of [a, b, c]) await server.untilReady()
    await a.until(
      'three healthy members',
      ({ members }) => members.filter((m) => m.voter && m.healthy).length === 3,
    )
  })

  itNeeds([], 'each have another server’s URL, and no cluster-init, in their k3s config file', async () => {
    for (const server of [a, b, c]) {
      // A server can be ready before it has rewritten the file with the full list of servers.
      await eventually(async () => {
        const text = await configOf(server)
        for (const { self } of [a, b, c]) expect(text).toContain(self.address)
      })
      const text = await configOf(server)
      expect(text).toMatch(/^server: https:\/\/10\.77\.0\.[123]:6443$/m)
      expect(text).not.toContain(`server: https://${server.self.address}:`)
      expect(text).not.toContain('cluster-init')
    }
  })

  itNeeds([], 'keep secrets in private files, and out of arguments, environments and logs', async () => {
    const secrets = [SECRET, AGENT_SECRET].map((bytes) => Buffer.from(bytes).toString('hex'))
    for (const { machine, output } of [a, b, c]) {
      const { stdout } = await machine.host.exec([
        'sh',
        '-c',
        'cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ 2>/dev/null | tr "\\0" "\\n"; cat /run/lab/disk/muster/k3s.log',
      ])
      const tokens = await machine.host.exec([
        'sh',
        '-c',
        'cd /run/lab/disk/muster; for f in *-token; do cat $f; echo; done',
      ])
      const lines = tokens.stdout.split('\n').filter((line) => line !== '')
      // A joining server's token pins the CA. Agents may join with a bare password.
      expect(lines.some((line) => line.startsWith(`K10${a.facts?.clusterId}::`))).toBe(true)
      const passwords = lines.map((line) => line.split(':').at(-1) ?? '')
      expect(new Set(passwords).size).toBe(2)
      for (const secret of [...secrets, ...passwords]) expect(stdout + output).not.toContain(secret)
      const modes = await machine.host.exec([
        'sh',
        '-c',
        'stat -c %a /run/lab/disk/muster/*-token /etc/rancher/k3s/config.yaml',
      ])
      expect(new Set(modes.stdout.trim().split('\n'))).toEqual(new Set(['600']))
    }
  })

  itNeeds([], 'keep running while the muster daemon is killed and started again', async () => {
    await expectTakenOver(b, planFor(b, [a, b, c]))
  })

  itNeeds([], 'keep the same etcd members when one k3s process is killed and restarted', async () => {
    const before = (await a.machine.members()).map(({ name }) => name).sort()
    await b.machine.kill()
    await b.until('down', ({ ready }) => !ready)
    await b.untilReady()
    expect((await a.machine.members()).map(({ name }) => name).sort()).toEqual(before)
  })

  itNeeds(['node'], 'accept a restarted agent even if the agent’s original server is down', async () => {
    const agent = (members: readonly DistributionNode[]): Partial<KubernetesSpec> => ({
      ...planFor(d, members),
      role: 'agent',
      secret: null,
    })
    const order = agent([b, a, c])
    d.start().apply('run', { ...order, servers: [a.self, b.self, c.self] })
    await d.untilReady()
    expect(d.facts).toMatchObject({ running: true, healthy: false, voter: false })
    await b.stop()
    await d.machine.kill()
    await d.until('down', ({ ready }) => !ready)
    await d.untilReady()
    b.start().apply('run', planFor(b, [a, b, c]))
    await b.untilReady()
  })

  itNeeds(
    ['node'],
    'delete a removed server’s Node and etcd member, so that a server with the same name can join again',
    async () => {
      await c.stop()
      for (const server of [a, b]) server.apply('run', planFor(server, [a, b], { gone: ['node-3'] }))
      await a.machine.until('its node and its member are gone', async () => {
        const [nodes, members] = await Promise.all([a.machine.nodes(), a.machine.members()])
        return nodes.every(({ name }) => name !== 'node-3') && members.length === 2
      })
      expect(
        await a.machine.raw('/api/v1/namespaces/kube-system/secrets/node-3.node-password.k3s'),
      ).toBeNull()
      await c.machine.wipe()
      await c.machine.host.exec(['rm', '-rf', '/run/lab/disk/muster'])
      for (const server of [a, b]) server.apply('run', planFor(server, [a, b]))
      c.start().apply('join', planFor(c, [a, b]))
      await c.untilHealthy()
      for (const server of [a, b, c]) server.apply('run', planFor(server, [a, b, c]))
      for (const server of [a, b, c]) await server.untilReady()
      await expectVoters(a.machine, ['node-1', 'node-2', 'node-3'])
    },
  )

  itNeeds(['versions'], 'upgrade one at a time, and lose no acknowledged write', async () => {
    const servers = [a, b, c]
    const urls = servers.map(({ self }) => `https://${self.address}:6443`)
    const writer = await a.machine.write('upgrade', urls)
    await writer.untilWritten(20)
    for (const server of servers) {
      await server.machine.install('next')
      const next = await server.machine.version()
      const settings = { ...server.order('run').settings, version: next }
      server.apply(
        'run',
        planFor(server, servers, { settings, revision: 2, prepare: { revision: 2, settings } }),
      )
      await server.until('of the next version, and ready', ({ ready, version }) => ready && version === next)
      const others = servers.filter((other) => other !== server)
      for (const other of others) await other.untilReady()
      await writer.untilWritten(writer.written + 20)
    }
    const count = await writer.end()
    const text = (await a.machine.raw('/api/v1/namespaces/default/configmaps')) ?? ''
    const names = new Set([...text.matchAll(/"name":"(upgrade-\d+)"/g)].map(([, name]) => name))
    for (let number = 1; number <= count; number++) expect(names).toContain(`upgrade-${number}`)
  })

  itNeeds(['fake'], 'add only one etcd member for a server that keeps crashing while joining', async () => {
    const e = defined(all[4])
    // Each kill increases the restart back-off, so the startup stages are split among several machines.
    for (const stages of [
      ['bootstrapped', 'member-added', 'voter'],
      ['listening', 'etcd-started', 'api-ready'],
    ]) {
      const crash = { do: 'crash', times: 1 }
      await e.machine.injectFailures({ stages: Object.fromEntries(stages.map((stage) => [stage, crash])) })
      e.start().apply('join', planFor(e, [a, b, c]))
      await e.untilHealthy()
      expect((await a.machine.voters()).filter((name) => name === 'node-5')).toHaveLength(1)
      expect(await a.machine.members()).toHaveLength(4)
      await e.stop()
      for (const server of [a, b, c]) server.apply('run', planFor(server, [a, b, c], { gone: ['node-5'] }))
      await a.machine.until('it is gone', async () => (await a.machine.members()).length === 3)
      for (const server of [a, b, c]) server.apply('run', planFor(server, [a, b, c]))
      await e.machine.wipe()
      await e.machine.host.exec(['rm', '-rf', '/run/lab/disk/muster'])
    }
  })

  itNeeds(['fake'], 'delete a removed server’s Node even if k3s never clears its finalizer', async () => {
    const e = defined(all[4])
    e.start().apply('join', planFor(e, [a, b, c]))
    await e.untilHealthy()
    await a.machine.until('k3s has added its finalizer to the Node', async () =>
      (await a.machine.raw('/api/v1/nodes/node-5'))?.includes('wrangler.cattle.io/node'),
    )
    for (const { machine } of [a, b, c]) await machine.injectFailures({ finishes: false })
    await e.stop()
    for (const server of [a, b, c]) server.apply('run', planFor(server, [a, b, c], { gone: ['node-5'] }))
    await a.machine.until('its node and its member are gone', async () => {
      const [nodes, members] = await Promise.all([a.machine.nodes(), a.machine.members()])
      return nodes.every(({ name }) => name !== 'node-5') && members.length === 3
    })
  })
})
