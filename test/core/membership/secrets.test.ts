import { expect, test } from 'vitest'
import { digest } from '../../../src/core/base/ids.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { formed, leaderOf, logged, patchPlan, planIn, sent, type WorldOptions } from '../harness.ts'

const K3S = { distribution: 'k3s', k3s: defaultKubernetesSettings(), servers: 3 } as const
const OTHER_ID = digest('e'.repeat(64))

/** Returns a k3s cluster with three servers and one agent. */
async function withAgent(more: Partial<WorldOptions> = {}) {
  const world = await formed({ count: 4, cluster: K3S, ...more })
  const { voters, era } = planIn(leaderOf(world)).plan
  const agent = world.actors.find(({ id }) => !voters.includes(id))
  const [server, other] = world.actors.filter(({ id }) => voters.includes(id))
  if (agent === undefined || server === undefined || other === undefined) throw new Error('other roles')
  return { world, agent, server, other, era }
}

test('an agent stores a received Kubernetes join secret only if the sender is a server and the secret is current and well-formed', async () => {
  const { world, agent, server, other, era } = await withAgent()
  world.drop = () => true
  agent.state.durable = { ...agent.state.durable, agentSecret: null }
  const sealed = (bytes: number, generation = 0): Uint8Array =>
    server.keys.crypto.seal(
      agent.claim.sealKey,
      `agents ${agent.settings.networkId} ${generation}`,
      new Uint8Array(bytes).fill(7),
      new Uint8Array(32),
    )
  const secret = { kind: 'secret', era, generation: 0, sealed: sealed(32) } as const
  const kept = () => agent.state.durable.agentSecret
  world.receive(agent, agent.id, secret)
  world.receive(agent, server.id, { ...secret, sealed: sealed(31) })
  expect(logged(agent, 'message.refused').map(({ fields }) => fields.what)).toEqual(['secret', 'secret'])
  world.receive(agent, server.id, { ...secret, era: OTHER_ID })
  world.receive(agent, server.id, { ...secret, generation: 1, sealed: sealed(32, 1) })
  expect(kept()).toBeNull()
  world.receive(agent, server.id, secret)
  expect(kept()).toEqual({ era, generation: 0, sealed: secret.sealed })
  world.receive(agent, other.id, { ...secret, sealed: sealed(64) })
  expect(kept()?.sealed).toEqual(secret.sealed)
})

test('a server hands out the agents’ Kubernetes join secret only to a member that requests the current secret of the current cluster generation', async () => {
  const { world, agent, server, era } = await withAgent()
  const isGiven = (changes: object): boolean => {
    const before = sent(server, 'secret').length
    world.receive(server, agent.id, { kind: 'secret.ask', era, generation: 0, ...changes })
    return sent(server, 'secret').length > before
  }
  expect(isGiven({})).toBe(true)
  expect(isGiven({ era: OTHER_ID })).toBe(false)
  expect(isGiven({ generation: 1 })).toBe(false)
  patchPlan(server, { members: planIn(server).plan.members.filter(({ id }) => id !== agent.id) })
  expect(isGiven({})).toBe(false)
})

test('a machine that awaits approval does not request the secret with which agents join Kubernetes', async () => {
  const { world, agent } = await withAgent({
    expect: 3,
    off: (index) => index === 3,
    cluster: { ...K3S, admission: 'approve' },
  })
  world.switchOn(agent)
  world.pass(5_000)
  expect(sent(agent, 'join').length).toBeGreaterThan(0)
  expect(sent(agent, 'secret.ask')).toEqual([])
})
