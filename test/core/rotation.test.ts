import { describe, expect, test } from 'vitest'
import { digest } from '../../src/core/base/ids.ts'
import { agentSecretFrom } from '../../src/core/membership/secrets.ts'
import type { Command, CommandAnswer } from '../../src/core/plan/commands.ts'
import { defined } from '../defined.ts'
import { type Actor, formed, planIn, runCommand, statusIn, type TestWorld } from './harness.ts'
import { agentsOf, orderOf, reconcile, reconcileUntil, running, serversOf } from './k3s-harness.ts'

const runOnServer = (world: TestWorld, command: Command): CommandAnswer =>
  runCommand(world, defined(serversOf(world).find(({ isOn }) => isOn)), command)
const rotate = (world: TestWorld, acceptDowntime = false): CommandAnswer =>
  runOnServer(world, { verb: 'rotate', acceptDowntime })
const first = (actors: readonly Actor[]): Actor => defined(actors[0])

describe('a token rotation', () => {
  test('applies the new k3s secrets to one server at a time, and then to the agents', async () => {
    const world = await running({ count: 5 })
    const before = orderOf(first(serversOf(world)))
    expect(rotate(world)).toMatchObject({ ok: true, message: expect.stringContaining('new token') })
    world.pass(2_000)
    const moved = (): Actor[] =>
      world.actors.filter((actor) => orderOf(actor).revision === before.revision + 1)
    for (const actor of world.actors.filter((each) => !moved().includes(each))) {
      const { secret, agentSecret, otherAgentSecret, renews } = orderOf(actor)
      expect(renews).toBe(false)
      expect(agentSecret).toEqual(before.agentSecret)
      expect(otherAgentSecret).not.toEqual(before.agentSecret)
      if (serversOf(world).includes(actor)) expect(secret).toEqual(before.secret)
    }
    reconcileUntil(world, () => moved().length > 0)
    expect(moved()).toHaveLength(1)
    const { secret, agentSecret, otherSecret, renews } = orderOf(first(moved()))
    expect(renews).toBe(true)
    expect(otherSecret).toEqual(before.secret)
    expect(secret).not.toEqual(before.secret)
    // The agents' new secret must not be derivable from the servers' old secret.
    for (const generation of [0, 1])
      expect(agentSecret).not.toEqual(agentSecretFrom(before.secret ?? new Uint8Array(), generation))
    reconcileUntil(world, () => planIn(world.actor(0)).plan.rollout?.state === 'done')
    world.pass(2_000)
    for (const actor of agentsOf(world)) {
      expect(orderOf(actor)).toMatchObject({ action: 'run', renews: true, secret: null })
      expect(orderOf(actor).agentSecret).toEqual(agentSecret)
    }
  })

  test('gives the new network secret to every member once, and not to revoked nodes', async () => {
    const world = await running({ count: 5 })
    const gone = first(agentsOf(world))
    runOnServer(world, { verb: 'revoke', node: gone.id })
    expect(rotate(world).ok).toBe(true)
    world.pass(5_000)
    const received = (actor: Actor): string[] =>
      actor.effects.flatMap((effect) =>
        effect.kind === 'network-secret' && effect.secret !== null
          ? [[...effect.secret.reveal()].join()]
          : [],
      )
    expect(received(gone)).toEqual([])
    const others = world.actors.filter((actor) => actor !== gone)
    expect(others.map(received).map(({ length }) => length)).toEqual([1, 1, 1, 1])
    expect(new Set(others.flatMap(received)).size).toBe(1)
  })

  test.each(['moved to other hardware', 'restarted before receiving the new secret'])(
    'keeps a node from starting with the old network secret, even if the node was %s',
    async (how) => {
      const world = await running({ count: 4 })
      const agent = first(agentsOf(world))
      const isMoved = how.startsWith('moved')
      world.drop = (_from, to, message) => !isMoved && to === agent && message.kind === 'secret'
      expect(rotate(world).ok).toBe(true)
      world.pass(5_000)
      world.switchOff(agent)
      agent.effects.length = 0
      if (isMoved && agent.disk !== null) agent.disk = { ...agent.disk, fingerprint: digest('f'.repeat(64)) }
      world.switchOn(agent)
      expect(agent.state.blocked?.code).toBe(isMoved ? 'state.other-machine' : undefined)
      // The core reports the rotation to the host at start-up, before any peer connection opens.
      const [received] = agent.effects.filter((effect) => effect.kind === 'network-secret')
      expect(received).toMatchObject({ generation: 1 })
      expect(received?.secret === null).toBe(!isMoved)
    },
  )

  test('leaves Kubernetes running on an agent that has not received the new secret yet', async () => {
    const world = await running({ count: 4 })
    const agent = first(agentsOf(world))
    const { agentSecret } = orderOf(agent)
    world.drop = (_from, to, message) => to === agent && message.kind === 'secret'
    expect(rotate(world).ok).toBe(true)
    world.pass(5_000)
    expect(planIn(agent).plan.agentGeneration).toBe(1)
    expect(orderOf(agent)).toMatchObject({ action: 'run', agentSecret })
  })

  test('blocks a second rotation and settings changes while it is in progress', async () => {
    const world = await running({ count: 3 })
    expect(rotate(world).ok).toBe(true)
    world.pass(2_000)
    const again = rotate(world)
    expect(again.ok).toBe(false)
    expect(again.message).toMatch(/under way/)
    const { k3s } = planIn(world.actor(0)).plan.settings
    if (k3s === null) throw new Error('no k3s')
    const changed = { ...k3s, registry: !k3s.registry }
    const refused = runOnServer(world, { verb: 'config', settings: { k3s: changed }, acceptDowntime: true })
    expect(refused).toMatchObject({ ok: false, message: expect.stringContaining('being rotated') })
  })

  test('is refused in a single-server cluster unless the operator passes --accept-downtime', async () => {
    const world = await running({ count: 1 })
    expect(rotate(world)).toMatchObject({ ok: false, hint: expect.stringContaining('--accept-downtime') })
    expect(rotate(world, true).ok).toBe(true)
    reconcileUntil(world, () => planIn(world.actor(0)).plan.rollout?.state === 'done')
    reconcile(world)
    expect(statusIn(world, world.actor(0)).self.stage).toBe('ready')
  })

  test('is refused if the k3s version cannot rotate tokens', async () => {
    const world = await running({ count: 3 }, { version: 'v1.21.3+k3s1' })
    expect(rotate(world)).toMatchObject({
      ok: false,
      message: expect.stringContaining('v1.21.3+k3s1, which cannot change its tokens'),
      hint: expect.stringContaining('v1.28.3 and later'),
    })
    expect(planIn(world.actor(0)).plan.rollout).toBeNull()
  })

  test('is required before an operator can set `admission: open` if a node has been revoked', async () => {
    const world = await running({ count: 5 })
    const gone = first(agentsOf(world))
    expect(runOnServer(world, { verb: 'revoke', node: gone.id }).ok).toBe(true)
    const open: Command = { verb: 'config', settings: { admission: 'open' }, acceptDowntime: false }
    expect(runOnServer(world, open)).toMatchObject({
      ok: false,
      hint: expect.stringContaining('muster token rotate'),
    })
    expect(rotate(world).ok).toBe(true)
    world.pass(1_000)
    expect(runOnServer(world, open).ok).toBe(true)
    // The revoked node does not get the new secret.
    world.pass(10_000)
    expect(gone.state.durable.agentSecret?.generation).toBe(0)
  })

  test('does not clear the problem secrets.exposed, which revoking a server causes', async () => {
    const world = await running({ count: 5 })
    const problemMessage = () =>
      statusIn(world, world.actor(0)).problems.find(({ code }) => code === 'secrets.exposed')?.message
    const gone = first(serversOf(world).filter((server) => server !== world.actor(0)))
    reconcile(world)
    world.pass(5_000)
    expect(runOnServer(world, { verb: 'revoke', node: gone.id })).toMatchObject({ ok: true })
    reconcileUntil(world, () => problemMessage() !== undefined)
    expect(problemMessage()).not.toContain('been rotated since')
    reconcileUntil(world, () => planIn(world.actor(0)).plan.act === null)
    expect(rotate(world, true).ok).toBe(true)
    reconcileUntil(world, () => problemMessage()?.includes('all tokens have been rotated since') === true)
    // The CA cannot be rotated, because it identifies the cluster in the plan.
    const { problems } = statusIn(world, world.actor(0))
    expect(problems.find(({ code }) => code === 'secrets.exposed')?.hint).not.toContain('rotate-ca')
  })

  test('keeps the certificate authority of a plain etcd cluster', async () => {
    const world = await formed({ count: 3, cluster: { distribution: 'etcd' } })
    const secretOf = (actor: Actor): unknown => (actor.order?.kind === 'etcd' ? actor.order.secret : null)
    world.until(() => world.actors.every((actor) => secretOf(actor) !== null))
    const before = world.actors.map(secretOf)
    expect(rotate(world).message).toContain('etcd keeps its certificate authority')
    world.pass(2_000)
    expect(planIn(world.actor(0)).plan.agentGeneration).toBe(1)
    expect(world.actors.map(secretOf)).toEqual(before)
  })
})
