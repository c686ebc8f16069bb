import { afterAll, beforeAll, expect } from 'vitest'
import type { KubernetesSpec } from '../../src/core/plan/specs.ts'
import { agentPassword, serverPassword } from '../../src/host/distribution/k3s/tokens.ts'
import { AGENT_SECRET, DistributionNode, SECRET } from './distribution-node.ts'
import { createMachines, type K3sMachines } from './machines.ts'
import { describeNeeds, itNeeds } from './tested-program.ts'

const NEW = new Uint8Array(32).fill(17)
const NEW_AGENT = new Uint8Array(32).fill(19)

describeNeeds(['node', 'rotation'], 'during a token rotation,', () => {
  let machines: K3sMachines
  let a: DistributionNode
  let b: DistributionNode
  let agent: DistributionNode

  const orderOf = (node: DistributionNode, more: Partial<KubernetesSpec>): Partial<KubernetesSpec> => ({
    clusterId: a.facts?.clusterId ?? null,
    members: [a, b].filter((each) => each !== node).map(({ self }) => self),
    servers: [a.self, b.self],
    role: node === agent ? 'agent' : 'server',
    ...more,
  })
  /** Runs the node with the old token, as before its rollout step. */
  const runWithOldToken = (node: DistributionNode): void =>
    node.apply(
      'run',
      orderOf(node, {
        secret: node === agent ? null : SECRET,
        otherSecret: node === agent ? null : NEW,
        agentSecret: AGENT_SECRET,
        otherAgentSecret: NEW_AGENT,
        renews: false,
      }),
    )
  const runWithNewToken = (node: DistributionNode): void =>
    node.apply(
      'run',
      orderOf(node, {
        revision: 2,
        secret: node === agent ? null : NEW,
        otherSecret: node === agent ? null : SECRET,
        agentSecret: NEW_AGENT,
        otherAgentSecret: AGENT_SECRET,
        renews: true,
      }),
    )
  /** Returns the HTTP status of a request with these credentials. */
  const httpStatus = async (server: DistributionNode, user: string, path: string): Promise<string> => {
    const { stdout } = await server.machine.host.exec([
      ...['curl', '-sk', '-o', '/dev/null', '-w', '%{http_code}', '-u', user],
      `https://127.0.0.1:6443${path}`,
    ])
    return stdout
  }

  const started = async ({ machine }: DistributionNode): Promise<number[]> => {
    await machine.until('it runs', () => machine.isRunning())
    return machine.pids()
  }

  beforeAll(async () => {
    machines = await createMachines('k3s-rotation', 3)
    ;[a, b, agent] = [1, 2, 3].map((index) => new DistributionNode(machines.at(index))) as [
      DistributionNode,
      DistributionNode,
      DistributionNode,
    ]
    a.start().apply('initialise')
    await a.untilHealthy()
    a.apply('run', orderOf(a, { members: [] }))
    b.start().apply('join', orderOf(b, {}))
    await b.untilHealthy()
    for (const server of [a, b]) server.apply('run', orderOf(server, {}))
    agent.start().apply('run', orderOf(agent, { secret: null }))
    for (const node of [a, b, agent]) await node.untilReady()
  })
  afterAll(() => machines?.lab.destroy())

  itNeeds([], 'k3s keeps its old server token until the rollout reaches the first server', async () => {
    for (const node of [a, b, agent]) runWithOldToken(node)
    for (const node of [a, b, agent]) await node.untilReady()
    expect(await a.machine.token()).toContain(serverPassword(SECRET, 1))
  })

  itNeeds(
    [],
    'a k3s server that has completed its rollout step accepts the new server token and rejects the old tokens',
    async () => {
      runWithNewToken(a)
      await a.until('moved', ({ revision, ready }) => revision === 2 && ready)
      expect(await a.machine.token()).toContain(serverPassword(NEW, 1))
      expect(await httpStatus(a, `server:${serverPassword(SECRET, 1)}`, '/v1-k3s/server-bootstrap')).toBe(
        '401',
      )
      expect(await httpStatus(a, `server:${serverPassword(NEW, 1)}`, '/v1-k3s/server-bootstrap')).toBe('200')
      expect(await httpStatus(a, `node:${agentPassword(AGENT_SECRET, 1)}`, '/v1-k3s/readyz')).toBe('401')
    },
  )

  itNeeds(
    [],
    'a k3s server that the rollout has not reached yet uses the new server token when restarting after a crash',
    async () => {
      await b.machine.kill()
      await b.until('down', ({ healthy }) => !healthy)
      await b.untilReady()
      expect(b.facts?.revision).toBe(1)
      expect(await b.machine.token()).toContain(serverPassword(NEW, 1))
    },
  )

  itNeeds(
    // The real k3s accepts an agent by its certificate, whatever its token.
    ['fake'],
    'a k3s agent that the rollout has not reached yet switches to the new join token if the servers reject the old one',
    async () => {
      runWithNewToken(b)
      await b.until('moved', ({ revision, ready }) => revision === 2 && ready)
      await agent.machine.kill()
      agent.apply('run', orderOf(agent, { secret: null, agentSecret: AGENT_SECRET, renews: false }))
      const [pid] = await started(agent)
      expect(await agent.untilProblem('k3s.token-refused')).toMatch(/401|not authorized/)
      // The k3s agent does not exit when its token is rejected, but keeps retrying.
      expect(await agent.machine.pids()).toEqual([pid])
      runWithOldToken(agent)
      await agent.untilReady()
      expect(agent.facts?.revision).toBe(1)
    },
  )

  itNeeds(
    [],
    'every k3s server rejects the old tokens once all machines have completed their rollout steps',
    async () => {
      for (const node of [b, agent]) {
        runWithNewToken(node)
        await node.until('moved', ({ revision, ready }) => revision === 2 && ready)
      }
      for (const server of [a, b]) {
        expect(
          await httpStatus(server, `server:${serverPassword(SECRET, 1)}`, '/v1-k3s/server-bootstrap'),
        ).toBe('401')
        expect(await httpStatus(server, `node:${agentPassword(AGENT_SECRET, 1)}`, '/v1-k3s/readyz')).toBe(
          '401',
        )
      }
      for (const node of [a, b, agent]) {
        expect(node.output).not.toContain(serverPassword(NEW, 1))
        expect(node.output).not.toContain(agentPassword(NEW_AGENT, 1))
      }
      expect((await a.machine.nodes()).every(({ conditions }) => conditions.Ready === 'True')).toBe(true)
    },
  )

  itNeeds(
    [],
    'all machines become ready with the new tokens after repeated k3s crashes and a cluster-wide power cut',
    async () => {
      // Restart twice: the first start reads the passwords from the datastore, and the second from the disk.
      for (const server of [a, a, b, b]) {
        const before = await server.machine.pids()
        await server.machine.kill()
        await server.until('down', ({ healthy }) => !healthy)
        await server.untilReady()
        expect(await server.machine.pids()).not.toEqual(before)
      }
      const all = [a, b, agent]
      for (const { machine } of all) await machines.lab.powerOff(machine.host)
      for (const { machine } of all) await machines.lab.powerOn(machine.host)
      for (const node of all) {
        node.start()
        runWithNewToken(node)
      }
      for (const node of all) await node.untilReady()
    },
  )
})
