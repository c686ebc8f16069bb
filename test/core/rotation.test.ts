import { describe, expect, test } from 'vitest'
import { digest } from '../../src/core/base/ids.ts'
import { agentSecretFrom } from '../../src/core/membership/secrets.ts'
import type { Command, CommandAnswer } from '../../src/core/plan/commands.ts'
import { type Actor, type Cast, formed, planIn, statusIn } from './harness.ts'
import { agentsOf, orderOf, running, serversOf, work, workUntil } from './k3s-harness.ts'

function give(stage: Cast, command: Command): CommandAnswer {
  const [server] = serversOf(stage).filter(({ isOn }) => isOn)
  if (server === undefined) throw new Error('no server')
  const request = `r${stage.now}.${server.effects.length}`
  stage.tell(server, { kind: 'command', request, command, who: 'root', why: null, operator: null })
  const find = (): CommandAnswer | undefined =>
    server.effects.flatMap((effect) =>
      effect.kind === 'answer' && effect.request === request ? [effect] : [],
    )[0]
  stage.until(() => find() !== undefined)
  return find() ?? { ok: false, message: 'no answer', hint: null, later: false }
}
const rotate = (stage: Cast, acceptDowntime = false): CommandAnswer =>
  give(stage, { verb: 'rotate', acceptDowntime })
const first = (actors: readonly Actor[]): Actor => {
  const [actor] = actors
  if (actor === undefined) throw new Error('nobody is there')
  return actor
}

describe('a token rotation', () => {
  test('rolls out new secrets to one server at a time, and to agents last', async () => {
    const stage = await running({ count: 5 })
    const before = orderOf(first(serversOf(stage)))
    expect(rotate(stage)).toMatchObject({ ok: true, message: expect.stringContaining('new token') })
    stage.pass(2_000)
    const moved = (): Actor[] =>
      stage.actors.filter((actor) => orderOf(actor).revision === before.revision + 1)
    for (const actor of stage.actors.filter((each) => !moved().includes(each))) {
      const { secret, agentSecret, otherAgentSecret, renews } = orderOf(actor)
      expect(renews).toBe(false)
      expect(agentSecret).toEqual(before.agentSecret)
      expect(otherAgentSecret).not.toEqual(before.agentSecret)
      if (serversOf(stage).includes(actor)) expect(secret).toEqual(before.secret)
    }
    workUntil(stage, () => moved().length > 0)
    expect(moved()).toHaveLength(1)
    const { secret, agentSecret, otherSecret, renews } = orderOf(first(moved()))
    expect(renews).toBe(true)
    expect(otherSecret).toEqual(before.secret)
    expect(secret).not.toEqual(before.secret)
    // The servers' old secret reveals nothing of the agents' new one.
    for (const generation of [0, 1])
      expect(agentSecret).not.toEqual(agentSecretFrom(before.secret ?? new Uint8Array(), generation))
    workUntil(stage, () => planIn(stage.actor(0)).plan.rollout?.state === 'done')
    stage.pass(2_000)
    for (const actor of agentsOf(stage)) {
      expect(orderOf(actor)).toMatchObject({ action: 'run', renews: true, secret: null })
      expect(orderOf(actor).agentSecret).toEqual(agentSecret)
    }
  })

  test('gives the new network secret to every member once, and not to revoked nodes', async () => {
    const stage = await running({ count: 5 })
    const gone = first(agentsOf(stage))
    give(stage, { verb: 'revoke', node: gone.id })
    expect(rotate(stage).ok).toBe(true)
    stage.pass(5_000)
    const told = (actor: Actor): string[] =>
      actor.effects.flatMap((effect) =>
        effect.kind === 'network-secret' && effect.secret !== null
          ? [[...effect.secret.reveal()].join()]
          : [],
      )
    expect(told(gone)).toEqual([])
    const others = stage.actors.filter((actor) => actor !== gone)
    expect(others.map(told).map(({ length }) => length)).toEqual([1, 1, 1, 1])
    expect(new Set(others.flatMap(told)).size).toBe(1)
  })

  test.each(['moved to another machine', 'started before an agent has the new secret'])(
    'is reported to the host at start-up on a node that was %s',
    async (how) => {
      const stage = await running({ count: 4 })
      const agent = first(agentsOf(stage))
      const isMoved = how.startsWith('moved')
      stage.drop = (_from, to, message) => !isMoved && to === agent && message.kind === 'secret'
      expect(rotate(stage).ok).toBe(true)
      stage.pass(5_000)
      stage.switchOff(agent)
      agent.effects.length = 0
      if (isMoved && agent.disk !== null) agent.disk = { ...agent.disk, fingerprint: digest('f'.repeat(64)) }
      stage.switchOn(agent)
      expect(agent.state.blocked?.code).toBe(isMoved ? 'state.other-machine' : undefined)
      // The host is told before the network starts.
      const [told] = agent.effects.filter((effect) => effect.kind === 'network-secret')
      expect(told).toMatchObject({ generation: 1 })
      expect(told?.secret === null).toBe(!isMoved)
    },
  )

  test('does not stop an agent that still has the old secret', async () => {
    const stage = await running({ count: 4 })
    const agent = first(agentsOf(stage))
    const { agentSecret } = orderOf(agent)
    stage.drop = (_from, to, message) => to === agent && message.kind === 'secret'
    expect(rotate(stage).ok).toBe(true)
    stage.pass(5_000)
    expect(planIn(agent).plan.agentGeneration).toBe(1)
    expect(orderOf(agent)).toMatchObject({ action: 'run', agentSecret })
  })

  test('blocks a second rotation and settings changes while it is in progress', async () => {
    const stage = await running({ count: 3 })
    expect(rotate(stage).ok).toBe(true)
    stage.pass(2_000)
    const again = rotate(stage)
    expect(again.ok).toBe(false)
    expect(again.message).toMatch(/under way/)
    const { k3s } = planIn(stage.actor(0)).plan.settings
    if (k3s === null) throw new Error('no k3s')
    const changed = { ...k3s, registry: !k3s.registry }
    const refused = give(stage, { verb: 'config', settings: { k3s: changed }, acceptDowntime: true })
    expect(refused).toMatchObject({ ok: false, message: expect.stringContaining('being rotated') })
  })

  test('requires --accept-downtime with one server', async () => {
    const stage = await running({ count: 1 })
    expect(rotate(stage)).toMatchObject({ ok: false, hint: expect.stringContaining('--accept-downtime') })
    expect(rotate(stage, true).ok).toBe(true)
    workUntil(stage, () => planIn(stage.actor(0)).plan.rollout?.state === 'done')
    work(stage)
    expect(statusIn(stage, stage.actor(0)).self.stage).toBe('ready')
  })

  test('is refused if the k3s version cannot rotate tokens', async () => {
    const stage = await running({ count: 3 }, { version: 'v1.21.3+k3s1' })
    expect(rotate(stage)).toMatchObject({
      ok: false,
      message: expect.stringContaining('v1.21.3+k3s1, which cannot change its tokens'),
      hint: expect.stringContaining('v1.28.3 and later'),
    })
    expect(planIn(stage.actor(0)).plan.rollout).toBeNull()
  })

  test('allows open admission again after a revocation', async () => {
    const stage = await running({ count: 5 })
    const gone = first(agentsOf(stage))
    expect(give(stage, { verb: 'revoke', node: gone.id }).ok).toBe(true)
    const open: Command = { verb: 'config', settings: { admission: 'open' }, acceptDowntime: false }
    expect(give(stage, open)).toMatchObject({
      ok: false,
      hint: expect.stringContaining('muster token rotate'),
    })
    expect(rotate(stage).ok).toBe(true)
    stage.pass(1_000)
    expect(give(stage, open).ok).toBe(true)
    // The revoked node does not get the new secret.
    stage.pass(10_000)
    expect(gone.state.durable.agentSecret?.generation).toBe(0)
  })

  test('does not clear secrets.exposed after a server was revoked, because the server had more than tokens', async () => {
    const stage = await running({ count: 5 })
    const said = () =>
      statusIn(stage, stage.actor(0)).problems.find(({ code }) => code === 'secrets.exposed')?.message
    const gone = first(serversOf(stage).filter((server) => server !== stage.actor(0)))
    work(stage)
    stage.pass(5_000)
    expect(give(stage, { verb: 'revoke', node: gone.id })).toMatchObject({ ok: true })
    workUntil(stage, () => said() !== undefined)
    expect(said()).not.toContain('been rotated since')
    workUntil(stage, () => planIn(stage.actor(0)).plan.act === null)
    expect(rotate(stage, true).ok).toBe(true)
    workUntil(stage, () => said()?.includes('all tokens have been rotated since') === true)
    // The CA cannot be rotated, because it identifies the cluster in the plan.
    const { problems } = statusIn(stage, stage.actor(0))
    expect(problems.find(({ code }) => code === 'secrets.exposed')?.hint).not.toContain('rotate-ca')
  })

  test('keeps the certificate authority of a plain etcd cluster', async () => {
    const stage = await formed({ count: 3, cluster: { distribution: 'etcd' } })
    const secretOf = (actor: Actor): unknown => (actor.order?.kind === 'etcd' ? actor.order.secret : null)
    stage.until(() => stage.actors.every((actor) => secretOf(actor) !== null))
    const before = stage.actors.map(secretOf)
    expect(rotate(stage).message).toContain('etcd keeps its certificate authority')
    stage.pass(2_000)
    expect(planIn(stage.actor(0)).plan.agentGeneration).toBe(1)
    expect(stage.actors.map(secretOf)).toEqual(before)
  })
})
