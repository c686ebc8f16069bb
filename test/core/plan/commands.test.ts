import { describe, expect, test } from 'vitest'
import type { Effect } from '../../../src/core/events.ts'
import {
  COMMAND_WINDOW,
  type Command,
  commandStatement,
  type IdempotencyKey,
  type SignedCommand,
} from '../../../src/core/plan/commands.ts'
import { durableSchema } from '../../../src/core/state.ts'
import { historyOf, statusOf } from '../../../src/core/status/report.ts'
import { type Actor, type Cast, cast, followersOf, formed, leaderOf, planIn, sent } from '../harness.ts'

type Answer = Extract<Effect, { kind: 'answer' }>

function give(
  stage: Cast,
  at: Actor,
  command: Command,
  operator: SignedCommand | null = null,
  once?: IdempotencyKey,
): Answer {
  const request = `${stage.now} ${at.effects.length}`
  const find = (): Answer | undefined =>
    at.effects.find((effect): effect is Answer => effect.kind === 'answer' && effect.request === request)
  stage.tell(at, {
    kind: 'command',
    request,
    command,
    who: 'root',
    why: 'moving house',
    operator,
    ...(once && { once }),
  })
  stage.until(() => find() !== undefined)
  const answer = find()
  if (answer === undefined) throw new Error('no answer')
  return answer
}

const agentOf = (stage: Cast): Actor => {
  const { voters } = planIn(leaderOf(stage)).plan
  const agent = stage.actors.find(({ id, isOn }) => isOn && !voters.includes(id))
  if (agent === undefined) throw new Error('no agent')
  return agent
}

async function four(cluster: object = {}, off: (index: number) => boolean = () => false): Promise<Cast> {
  const stage = await formed({ count: 4, expect: 4, cluster: { servers: 3, ...cluster }, off })
  stage.pass(5_000)
  return stage
}

describe('a cluster command', () => {
  test('has tokens and text-direction characters removed from its recorded reason', async () => {
    const stage = await four()
    const [server] = followersOf(stage)
    if (server === undefined) throw new Error('no server')
    const token = `muster1${'a'.repeat(40)}`
    const given = { verb: 'demote', node: leaderOf(stage).id } as const
    stage.tell(server, {
      kind: 'command',
      request: 'a',
      command: given,
      who: 'a\u202Eb',
      why: `${token} is out`,
      operator: null,
    })
    stage.pass(2_000)
    const by = { who: 'ab', why: '[secret] is out' }
    expect(historyOf(server.state).findLast((line) => line.by !== null)).toMatchObject({ by })
    const asOnDisk = JSON.stringify(planIn(server).plan.history)
    expect(asOnDisk).not.toContain(token)
  })

  test('sent to a follower reaches the leader, and the history records who, where and why', async () => {
    const stage = await four()
    const [follower] = followersOf(stage)
    const agent = agentOf(stage)
    if (follower === undefined) throw new Error('no follower')
    expect(give(stage, follower, { verb: 'remove', node: agent.id })).toMatchObject({ ok: true })
    stage.pass(1_000)
    const line = historyOf(follower.state).at(-1)
    const where = planIn(follower).plan.members.find(({ id }) => id === follower.id)?.name
    expect(line).toMatchObject({
      cause: 'removed',
      node: agent.id,
      by: { who: 'root', where, why: 'moving house' },
    })
    expect(agent.state.blocked?.code).toBe('node.removed')
    expect(historyOf(follower.state)[0]?.text).toBe(`formed as ${follower.state.genesisId?.slice(0, 12)}`)
    // The next daemon start must be able to parse the stored state.
    expect(durableSchema.parse(follower.disk)).toEqual(follower.disk)
  })

  test('from an agent is refused both locally and by the leader', async () => {
    const stage = await four()
    const agent = agentOf(stage)
    const leader = leaderOf(stage)
    const command: Command = { verb: 'remove', node: agent.id }
    const answer = give(stage, agent, command)
    expect(answer).toMatchObject({ ok: false, message: expect.stringContaining('is unsigned') })
    const { plan, index } = planIn(leader)
    for (const origin of [agent.id, leader.id]) {
      const ordered = { id: plan.era, command, origin, index, who: 'thief', why: null, operator: null }
      stage.hear(leader, agent.id, { kind: 'command', era: plan.era, ordered })
    }
    expect(planIn(leader).index).toBe(index)
  })

  test('fails within a bounded time if there is no leader, and states that nothing was done', async () => {
    const stage = await four()
    const [one, two] = followersOf(stage)
    if (one === undefined || two === undefined) throw new Error('no followers')
    const leader = leaderOf(stage)
    for (const actor of [leader, two]) stage.switchOff(actor)
    stage.pass(10_000)
    const answer = give(stage, one, {
      verb: 'config',
      settings: { admission: 'approve' },
      acceptDowntime: false,
    })
    expect(answer).toMatchObject({ ok: false })
    expect(answer.message).toContain('nothing was done')
  })

  test('signed by an operator is accepted on any node, but only once, unmodified and before it expires', async () => {
    // Test keys are deterministic, so this node's key can also serve as the operator key.
    const { id } = (await cast({ count: 4, off: () => true })).actor(0)
    const stage = await four({ operators: [id] })
    const { keys } = stage.actor(0)
    const agent = agentOf(stage)
    const { plan, index } = planIn(leaderOf(stage))
    const command: Command = { verb: 'config', settings: { admission: 'approve' }, acceptDowntime: false }
    const sign = (at: number): SignedCommand => ({
      operator: keys.id,
      index: at,
      signature: keys.crypto.sign(commandStatement(plan.era, command, at)),
    })
    const other: Command = { ...command, settings: { admission: 'open' } }
    expect(give(stage, agent, other, sign(index))).toMatchObject({ ok: false })
    expect(give(stage, agent, command, sign(index + 50))).toMatchObject({ ok: false })
    expect(give(stage, agent, command, sign(index))).toMatchObject({ ok: true })
    const after = planIn(leaderOf(stage)).index
    expect(give(stage, agent, command, sign(index))).toMatchObject({
      message: 'this command was already carried out',
    })
    expect(planIn(leaderOf(stage)).index).toBe(after)
    const line = planIn(leaderOf(stage)).plan.history.findLast(({ cause }) => cause === 'configured')
    expect(line?.by).toMatchObject({ who: `operator …${keys.id.slice(-8)}`, where: agent.id })
  })

  test('with an idempotency key runs once across all servers, and is refused after the key expires', async () => {
    const stage = await four()
    const [one, two] = followersOf(stage)
    if (one === undefined || two === undefined) throw new Error('no followers')
    const { index } = planIn(leaderOf(stage))
    const once = { name: 'resource 7, generation 1', index }
    const close: Command = { verb: 'config', settings: { admission: 'approve' }, acceptDowntime: false }
    const open: Command = { ...close, settings: { admission: 'open' } }
    expect(give(stage, one, close, null, once)).toMatchObject({ ok: true })
    // The command must also be deduplicated after a leader change.
    stage.switchOff(leaderOf(stage))
    stage.pass(10_000)
    stage.switchOn(stage.actors.find(({ isOn }) => !isOn) ?? one)
    expect(give(stage, one, open)).toMatchObject({ ok: true })
    expect(give(stage, two, close, null, once)).toMatchObject({
      message: 'this command was already carried out',
    })
    expect(planIn(leaderOf(stage)).plan.settings.admission).toBe('open')
    expect(give(stage, two, close, null, { ...once, name: 'generation 2' })).toMatchObject({ ok: true })
    for (let i = 0; i <= COMMAND_WINDOW / 2; i++) {
      expect(give(stage, two, open)).toMatchObject({ ok: true })
      expect(give(stage, two, close)).toMatchObject({ ok: true })
    }
    expect(give(stage, two, open, null, once)).toMatchObject({ ok: false, later: false })
  })

  test('for an unknown node reports that no node has that name', async () => {
    const stage = await four()
    expect(give(stage, leaderOf(stage), { verb: 'remove', node: 'nobody' }).message).toContain(
      'no node is called',
    )
  })
})

describe('approving a pending node', () => {
  test('as a server admits it as an agent that is eligible for promotion', async () => {
    const stage = await formed({
      count: 4,
      expect: 3,
      cluster: { admission: 'approve' },
      off: (index) => index === 3,
    })
    const newcomer = stage.actor(3)
    stage.switchOn(newcomer)
    stage.pass(10_000)
    const leader = leaderOf(stage)
    const shown = statusOf(leader.state, stage.now).nodes.find(({ id }) => id === newcomer.id)
    expect(shown?.role).toBe('pending')
    expect(give(stage, leader, { verb: 'approve', node: 'host-3', as: 'server' })).toMatchObject({ ok: true })
    const member = planIn(leader).plan.members.find(({ id }) => id === newcomer.id)
    expect(member).toMatchObject({ role: 'agent', mayServe: true })
  })
})

describe('revoking or removing a node', () => {
  test('by revocation excludes it permanently, and makes new nodes require approval', async () => {
    const stage = await formed({ count: 5, expect: 4, cluster: { servers: 3 }, off: (index) => index === 4 })
    stage.pass(5_000)
    const agent = agentOf(stage)
    const leader = leaderOf(stage)
    expect(give(stage, leader, { verb: 'revoke', node: agent.id })).toMatchObject({ ok: true })
    const { plan } = planIn(leader)
    expect(plan.settings.admission).toBe('approve')
    expect(plan.departed).toMatchObject([{ id: agent.id, why: 'revoked' }])
    expect(leader.effects).toContainEqual({ kind: 'shun', peers: [agent.id] })
    const open: Command = { verb: 'config', settings: { admission: 'open' }, acceptDowntime: false }
    expect(give(stage, leader, open)).toMatchObject({ ok: false })
    expect(give(stage, leader, { verb: 'approve', node: agent.id, as: 'agent' })).toMatchObject({ ok: false })
    stage.switchOn(stage.actor(4))
    stage.pass(15_000)
    expect(planIn(leader).plan.members.map(({ id }) => id)).not.toContain(stage.actor(4).id)
  })

  test('is refused for a server as soon as another server is unreachable', async () => {
    const stage = await four()
    const [unreachable, target] = followersOf(stage)
    if (unreachable === undefined || target === undefined) throw new Error('no followers')
    stage.switchOff(unreachable)
    stage.pass(3_500)
    const answer = give(stage, leaderOf(stage), { verb: 'remove', node: target.id })
    expect(answer.message).toContain('cannot be taken out of service now')
  })

  test('is refused if no quorum would remain', async () => {
    const stage = await four()
    const [unreachable, target] = followersOf(stage)
    if (unreachable === undefined || target === undefined) throw new Error('no followers')
    stage.switchOff(unreachable)
    stage.pass(6_000)
    const answer = give(stage, leaderOf(stage), { verb: 'revoke', node: target.id })
    expect(answer).toMatchObject({ ok: false })
    expect(answer.message).toContain('cannot be taken out of service now')
    expect(sent(leaderOf(stage), 'resign')).toEqual([])
  })

  test('is refused for one of two servers until that server has been demoted', async () => {
    const stage = await formed({ count: 3 })
    const [third, second] = followersOf(stage)
    const orders = [
      ['revoke', third],
      ['revoke', second],
      ['demote', second],
      ['revoke', second],
    ] as const
    const answers = orders.map(([verb, target]) => {
      const { ok } = give(stage, leaderOf(stage), { verb, node: target?.id ?? '' })
      stage.pass(30_000)
      return ok
    })
    expect(answers).toEqual([true, false, true, true])
  })
})

describe('replacing a node', () => {
  test('gives the reinstalled machine the old name, and never the old address', async () => {
    const stage = await formed({
      count: 5,
      expect: 4,
      cluster: { servers: 3 },
      claim: (index) => (index === 4 ? { name: 'host-again' } : {}),
      off: (index) => index === 4,
    })
    stage.pass(5_000)
    const old = agentOf(stage)
    const leader = leaderOf(stage)
    const before = planIn(leader).plan.members.find(({ id }) => id === old.id)
    stage.switchOff(old)
    stage.switchOn(stage.actor(4))
    stage.until(() => planIn(leader).plan.members.some(({ id }) => id === stage.actor(4).id))
    expect(give(stage, leader, { verb: 'replace', old: old.id, new: 'host-again' })).toMatchObject({
      ok: true,
    })
    stage.until(() => planIn(leader).plan.members.some(({ name }) => name === before?.name))
    const after = planIn(leader).plan.members.find(({ name }) => name === before?.name)
    expect(after?.id).toBe(stage.actor(4).id)
    expect(after?.address).not.toBe(before?.address)
  })
})

describe('immutable cluster settings', () => {
  test('cannot be changed, and the error names the setting', async () => {
    const stage = await four()
    const command: Command = { verb: 'config', settings: { vpnCidr: '10.99.0.0/16' }, acceptDowntime: false }
    expect(give(stage, leaderOf(stage), command).message).toBe(
      'vpnCidr cannot change after the cluster has formed',
    )
  })
})
