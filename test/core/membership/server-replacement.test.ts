import { describe, expect, test } from 'vitest'
import { term } from '../../../src/core/base/ids.ts'
import { isProposed } from '../../../src/core/consensus/replication.ts'
import { plainKubernetes } from '../../../src/core/kubernetes/settings.ts'
import { tickMembership } from '../../../src/core/membership/server-replacement.ts'
import {
  endRemoval,
  keepServer,
  leaveDatastore,
  removeMember,
} from '../../../src/core/plan/changes/membership.ts'
import type { NextPlan, Plan, RemoveLock } from '../../../src/core/plan/plan.ts'
import { statusOf } from '../../../src/core/status/report.ts'
import { copyOf } from '../detached-node.ts'
import { type Actor, type Cast, formed, isFormed, leaderOf, planIn, sent, statusIn } from '../harness.ts'
import { running } from '../k3s-harness.ts'

const roleIn = (at: Actor, of: Actor): string | undefined =>
  planIn(at).plan.members.find(({ id }) => id === of.id)?.role
const roleOf = (stage: Cast, of: Actor): string | undefined => roleIn(leaderOf(stage), of)
const serversOf = (stage: Cast): string[] => planIn(leaderOf(stage)).plan.voters.map(String)
const agentsOf = (stage: Cast): Actor[] =>
  stage.actors.filter((actor) => actor.isOn && roleOf(stage, actor) === 'agent')
const settle = (stage: Cast): void => {
  stage.until(() => isFormed(stage) && stage.actors.filter(({ isOn }) => isOn).every(isReady))
}
const isReady = (actor: Actor): boolean => actor.state.mesh.up && actor.state.meshed
const command = (
  stage: Cast,
  at: Actor,
  what: object,
): { ok: boolean; message: string; hint: string | null } => {
  const request = `r${stage.now}.${at.effects.length}`
  stage.tell(at, {
    kind: 'command',
    request,
    command: what as never,
    who: 'root',
    why: 'a test',
    operator: null,
  })
  const find = () => at.effects.find((effect) => effect.kind === 'answer' && effect.request === request)
  stage.until(() => find() !== undefined)
  const found = find()
  if (found?.kind !== 'answer') throw new Error('no answer')
  return found
}
const givenTo = (stage: Cast, verb: object): ReturnType<typeof command> =>
  command(stage, leaderOf(stage), verb)

async function threeAndTwo(cluster: object = {}): Promise<Cast> {
  const stage = await formed({
    count: 5,
    cluster: { servers: 3, promote: 'any', replaceAfterMs: 10_000, ...cluster },
  })
  settle(stage)
  stage.until(() => agentsOf(stage).length === 2)
  stage.pass(5_000)
  return stage
}

describe('a dead server', () => {
  test('is removed after the grace period, and replaced by a spare', async () => {
    const stage = await threeAndTwo()
    const dead = stage.actors.find((actor) => actor !== leaderOf(stage) && roleOf(stage, actor) === 'server')
    if (dead === undefined) throw new Error('no server')
    stage.switchOff(dead)
    stage.pass(8_000)
    expect(serversOf(stage)).toContain(dead.id)
    stage.until(() => !serversOf(stage).includes(dead.id) && serversOf(stage).length === 3)
    const { plan, chain } = planIn(leaderOf(stage))
    expect(plan.departed).toMatchObject([{ id: dead.id, why: 'dead' }])
    expect(plan.members.map(({ id }) => id)).not.toContain(dead.id)
    expect(chain.length).toBeGreaterThan(0)
    // When the server returns, it learns of its removal and rejoins as an agent.
    stage.switchOn(dead)
    stage.until(() => roleOf(stage, dead) === 'agent')
    stage.until(() => statusOf(dead.state, stage.now).self.stage === 'ready')
    const back = planIn(leaderOf(stage)).plan
    expect(back.departed).toEqual([])
    const { name, address } = plan.departed[0] ?? {}
    expect(back.members.find(({ id }) => id === dead.id)).toMatchObject({ name, address, mayServe: true })
  })

  test('stops being a spare after repeated failures', async () => {
    const stage = await threeAndTwo({ promote: 'founders' })
    const lost = stage.actors.find((actor) => actor !== leaderOf(stage) && roleOf(stage, actor) === 'server')
    if (lost === undefined) throw new Error('no server')
    for (const mayServe of [true, false]) {
      stage.switchOff(lost)
      stage.until(() => !serversOf(stage).includes(lost.id))
      stage.switchOn(lost)
      stage.until(() => roleOf(stage, lost) === 'agent')
      const member = planIn(leaderOf(stage)).plan.members.find(({ id }) => id === lost.id)
      expect(member).toMatchObject({ mayServe })
      stage.until(() => serversOf(stage).length === 3)
      stage.pass(5_000)
      if (mayServe) expect(givenTo(stage, { verb: 'promote', node: lost.id })).toMatchObject({ ok: true })
      stage.pass(5_000)
    }
  })

  test('is replaced by an operator-approved spare in preference to other eligible agents', async () => {
    for (const chosen of [0, 1]) {
      // These two join later, because initial members are always eligible.
      const stage = await formed({
        count: 5,
        expect: 3,
        off: (i) => i > 2,
        cluster: { servers: 3, promote: 'any', replaceAfterMs: 10_000 },
      })
      for (const late of [3, 4]) stage.switchOn(stage.actor(late))
      settle(stage)
      stage.until(() => agentsOf(stage).length === 2)
      stage.pass(5_000)
      const spare = agentsOf(stage)[chosen]
      if (spare === undefined) throw new Error('no spare')
      expect(givenTo(stage, { verb: 'approve', node: spare.id, as: 'server' })).toMatchObject({ ok: true })
      const dead = stage.actors.find(
        (actor) => actor !== leaderOf(stage) && roleOf(stage, actor) === 'server',
      )
      if (dead === undefined) throw new Error('no server')
      stage.switchOff(dead)
      stage.until(() => !serversOf(stage).includes(dead.id) && serversOf(stage).length === 3)
      expect(serversOf(stage)).toContain(spare.id)
    }
  })

  test('cannot be replaced by an agent whose mesh is down', async () => {
    const stage = await threeAndTwo()
    const [agent] = agentsOf(stage)
    if (agent === undefined) throw new Error('no agent')
    stage.tell(agent, { kind: 'mesh', facts: { up: false, peers: [], problems: [] } })
    stage.pass(5_000)
    const { plan } = planIn(leaderOf(stage))
    const { name } = plan.members.find(({ id }) => id === agent.id) ?? { name: '' }
    expect(givenTo(stage, { verb: 'promote', node: name })).toMatchObject({
      ok: false,
      message: expect.stringContaining('is not ready'),
    })
  })

  test('is not removed if it keeps returning within the grace period', async () => {
    const stage = await threeAndTwo()
    const [flapping] = stage.actors.filter(
      (actor) => actor !== leaderOf(stage) && roleOf(stage, actor) === 'server',
    )
    if (flapping === undefined) throw new Error('no server')
    for (let i = 0; i < 6; i++) {
      stage.switchOff(flapping)
      stage.pass(7_000)
      stage.switchOn(flapping)
      stage.pass(6_000)
    }
    expect(serversOf(stage)).toContain(flapping.id)
    expect(planIn(leaderOf(stage)).plan.departed).toEqual([])
  })

  test('is not removed if the quorum is lost', async () => {
    const two = await threeAndTwo()
    const gone = two.actors.filter((actor) => actor !== leaderOf(two) && roleOf(two, actor) === 'server')
    const before = planIn(leaderOf(two)).index
    for (const actor of gone) two.switchOff(actor)
    two.pass(60_000)
    const last = two.actors.find((actor) => actor.isOn && planIn(actor).plan.voters.includes(actor.id))
    expect(last === undefined ? 0 : planIn(last).index).toBe(before)
  })
})

describe('the voter set', () => {
  test('grows from one to three, one server at a time, and the new voter signs its own promotion', async () => {
    const stage = await formed({
      count: 3,
      expect: 1,
      cluster: { servers: 3, promote: 'any' },
      off: (index) => index > 0,
    })
    const only = leaderOf(stage)
    for (const actor of stage.actors.slice(1)) stage.switchOn(actor)
    stage.until(() => serversOf(stage).length === 3)
    const { chain, plan } = planIn(leaderOf(stage))
    expect([...chain.map(({ voters }) => voters.length), plan.voters.length].slice(-2)).toEqual([2, 3])
    const first = sent(only, 'offer').find(({ causes }) => causes.some(({ what }) => what.kind === 'promote'))
    const second = stage.actors.slice(1).flatMap((actor) => sent(actor, 'signed'))
    expect(first).toBeDefined()
    expect(second.some(({ index }) => index === first?.index)).toBe(true)
  })

  test('stays at one server, which remains leader, while the new voter does not sign', async () => {
    const stage = await formed({
      count: 3,
      expect: 1,
      cluster: { servers: 3, promote: 'any' },
      off: (i) => i > 0,
    })
    const only = leaderOf(stage)
    stage.drop = (_from, _to, message) => message.kind === 'signed'
    for (const actor of stage.actors.slice(1)) stage.switchOn(actor)
    stage.pass(60_000)
    expect(leaderOf(stage)).toBe(only)
    expect(serversOf(stage)).toEqual([only.id])
    stage.drop = () => false
    stage.until(() => serversOf(stage).length === 3)
  })

  test('grows from one to two even if the new voter has a higher term from an earlier cluster generation', async () => {
    const stage = await formed({
      count: 2,
      expect: 1,
      cluster: { servers: 3, promote: 'founders' },
      off: (i) => i > 0,
    })
    const only = leaderOf(stage)
    const [second] = stage.actors.slice(1)
    if (second === undefined) throw new Error('no second')
    stage.switchOn(second)
    stage.until(() => planIn(only).plan.members.length === 2)
    const { durable } = second.state
    second.state.durable = { ...durable, voting: { ...durable.voting, term: term(7) } }
    expect(givenTo(stage, { verb: 'promote', node: second.id })).toMatchObject({ ok: true })
    stage.until(() => serversOf(stage).length === 2)
    expect(leaderOf(stage).state.durable.voting.term).toBeGreaterThan(7)
  })

  test('elects a new leader after a leader crash, even if a new voter missed its own promotion', async () => {
    const stage = await formed({ count: 4, cluster: { servers: 3 } })
    settle(stage)
    const [promoted] = agentsOf(stage)
    const leader = leaderOf(stage)
    if (promoted === undefined) throw new Error('no agent')
    stage.pass(5_000)
    stage.drop = (_from, to, message) =>
      message.kind === 'signed' || (message.kind === 'offer' && to === promoted)
    stage.tell(leader, {
      kind: 'command',
      request: 'promote',
      command: { verb: 'promote', node: promoted.id },
      who: 'root',
      why: 'a test',
      operator: null,
    })
    const voters = stage.actors.filter((actor) => actor !== promoted && actor !== leader)
    const isSigned = ({ state }: Actor): boolean =>
      state.durable.voting.accepted?.plan.voters.includes(promoted.id) === true
    stage.until(() => voters.every(isSigned))
    expect(isSigned(promoted)).toBe(false)
    stage.switchOff(leader)
    stage.drop = () => false
    stage.until(() => roleIn(promoted, promoted) === 'server')
    expect(leaderOf(stage)).not.toBe(leader)
  })

  test('is not disrupted by a removed server, which catches up when it returns', async () => {
    const stage = await threeAndTwo()
    const [sleeper, dead] = stage.actors.filter(
      (actor) => actor !== leaderOf(stage) && roleOf(stage, actor) === 'server',
    )
    if (sleeper === undefined || dead === undefined) throw new Error('no servers')
    expect(givenTo(stage, { verb: 'remove', node: dead.id }).ok).toBe(true)
    stage.until(() => serversOf(stage).length === 3 && !serversOf(stage).includes(dead.id))
    stage.switchOff(sleeper)
    stage.until(() => !serversOf(stage).includes(sleeper.id) && serversOf(stage).length >= 2)
    const leader = leaderOf(stage)
    stage.switchOn(sleeper)
    stage.pass(20_000)
    expect(leaderOf(stage)).toBe(leader)
    expect(planIn(sleeper).index).toBe(planIn(leader).index)
    expect(roleOf(stage, sleeper)).toBe('agent')
  })

  test('drops a demoted leader after a leadership transfer', async () => {
    const stage = await threeAndTwo()
    const leader = leaderOf(stage)
    expect(givenTo(stage, { verb: 'demote', node: leader.id }).ok).toBe(true)
    stage.until(() => sent(leader, 'resign').length > 0)
    stage.until(() => isFormed(stage) && roleOf(stage, leader) === 'agent')
    expect(leaderOf(stage)).not.toBe(leader)
    expect(planIn(leaderOf(stage)).plan.secrets.map(({ node }) => node)).not.toContain(leader.id)
  })

  test('keeps a server whose demotion becomes unsafe because others fail, and the status shows what it waits for', async () => {
    const stage = await formed({ count: 5, cluster: { servers: 5 } })
    settle(stage)
    const leader = leaderOf(stage)
    const [demoted, ...others] = stage.actors.filter((actor) => actor !== leader)
    if (demoted === undefined) throw new Error('nobody follows')
    // The other servers go down while the entry that takes the disruption lock is in flight.
    stage.drop = (_from, _to, message) => message.kind === 'signed'
    stage.tell(leader, {
      kind: 'command',
      request: 'demote',
      command: { verb: 'demote', node: demoted.id },
      who: 'root',
      why: 'a test',
      operator: null,
    })
    for (const actor of others.slice(0, 2)) stage.switchOff(actor)
    stage.pass(6_000)
    stage.drop = () => false
    stage.until(() => planIn(demoted).plan.act?.kind === 'remove')
    expect(statusIn(stage, demoted).self.stage).toBe('leaving')
    for (const { state } of others.slice(0, 2))
      expect(statusIn(stage, demoted).waitingFor[0]).toContain(state.claim.name)
    stage.pass(60_000)
    expect(planIn(demoted).plan.act?.kind).toBe('remove')
    stage.until(() => planIn(demoted).plan.act === null)
    expect(roleOf(stage, demoted)).toBe('server')
    expect(statusIn(stage, demoted).self.stage).toBe('ready')
    for (const actor of others.slice(0, 2)) stage.switchOn(actor)
    stage.pass(10_000)
    expect(givenTo(stage, { verb: 'demote', node: demoted.id }).ok).toBe(true)
    stage.until(() => roleOf(stage, demoted) === 'agent')
  })

  test('keeps a server whose etcd join was aborted if etcd becomes unhealthy after the removal has begun', async () => {
    const stage = await running({ count: 3, cluster: { servers: 3 } })
    const { state, step } = copyOf(leaderOf(stage), stage.now)
    const certified = planIn(leaderOf(stage))
    const node = certified.plan.voters.find((id) => id !== state.id) ?? expect.fail()
    const { datastore, acts } = certified.plan
    const plan: Plan = {
      ...certified.plan,
      act: { kind: 'remove', node, attempt: acts, why: 'demoted', successor: null },
      datastore: { ...datastore, members: datastore.members.filter((id) => id !== node), aborted: [node] },
    }
    state.durable = { ...state.durable, certified: { ...certified, plan } }
    const losesVote = (healthy: boolean): boolean => {
      Object.assign(state.heartbeats.view.datastore ?? expect.fail(), { healthy })
      state.membership.checkAt = stage.now
      tickMembership(step())
      return isProposed(state, ({ kind }) => kind === 'left')
    }
    expect(losesVote(false)).toBe(false)
    expect(losesVote(true)).toBe(true)
  })

  test('is not reduced by a new leader on the strength of servers that it has not heard from', async () => {
    const stage = await formed({ count: 3, cluster: { servers: 3 } })
    settle(stage)
    const before = leaderOf(stage)
    const dead = stage.actors.find((actor) => actor !== before)
    if (dead === undefined) throw new Error('nobody follows')
    stage.switchOff(dead)
    stage.pass(30_000)
    stage.switchOff(before)
    stage.switchOn(before)
    stage.until(() => isFormed(stage))
    const answer = givenTo(stage, { verb: 'demote', node: before.id })
    expect(answer).toMatchObject({ ok: false })
    expect(answer.message).toContain('only 1 of 2 servers answer')
  })

  test('does not keep a server by cancelling its removal if it was revoked or the lock number differs', async () => {
    const stage = await formed({ count: 3, cluster: { servers: 3 } })
    const { plan } = planIn(leaderOf(stage))
    const [node] = plan.voters
    if (node === undefined) throw new Error('nobody votes')
    const act = (why: RemoveLock['why']): Plan => ({
      ...plan,
      acts: 1,
      act: { kind: 'remove', node, attempt: 1, why, successor: null },
    })
    const next: NextPlan = (changes) => ({ ...plan, ...changes })
    expect(keepServer(act('demoted'), node, 1, next)?.act).toBeNull()
    expect(keepServer(act('revoked'), node, 1, next)).toBeNull()
    expect(keepServer(act('demoted'), node, 2, next)).toBeNull()
  })

  test('records that etcd dropped a server even if no removal is in progress', async () => {
    const stage = await formed({ count: 3, cluster: { servers: 3 } })
    const { plan } = planIn(leaderOf(stage))
    const [node, other] = plan.voters
    if (node === undefined || other === undefined) throw new Error('too few vote')
    const datastore = { ...plan.datastore, members: [node, other] }
    const dropped: Plan = { ...plan, acts: 4, act: null, datastore }
    const next: NextPlan = (changes) => ({ ...dropped, ...changes })
    expect(leaveDatastore(dropped, node, 4, next)).toMatchObject({
      voters: plan.voters,
      datastore: { members: [other] },
    })
    // The change refers to an earlier datastore state, or another disruption lock is held.
    expect(leaveDatastore(dropped, node, 3, next)).toBeNull()
    const act = { kind: 'join', node: other, attempt: 4 } as const
    expect(leaveDatastore({ ...dropped, act }, node, 4, next)).toBeNull()
  })

  test('keeps a revoked server’s rollout progress until the server has left the datastore', async () => {
    const stage = await formed({ count: 3, cluster: { servers: 3 } })
    const { plan } = planIn(leaderOf(stage))
    const [member] = plan.members
    if (member === undefined) throw new Error('nobody is in')
    const rollout: NonNullable<Plan['rollout']> = {
      kind: 'distribution',
      number: 1,
      state: 'running',
      reason: null,
      acceptDowntime: false,
      maxUnavailable: 1,
      before: { revision: 0, settings: plainKubernetes() },
      left: [],
      moved: [member.id],
      under: [],
      snapshot: null,
      rotates: false,
    }
    const act: RemoveLock = { kind: 'remove', node: member.id, attempt: 1, why: 'revoked', successor: null }
    const serving = { ...plan, rollout, act, datastore: { ...plan.datastore, members: [...plan.voters] } }
    const revoked = removeMember(serving, member, 'revoked', null)
    expect(revoked?.rollout?.moved).toEqual([member.id])
    const next: NextPlan = (changes) => ({ ...plan, ...changes })
    const out = { ...serving, ...revoked, datastore: plan.datastore }
    expect(endRemoval(out, member.id, 1, next)?.rollout?.moved).toEqual([])
  })
})
