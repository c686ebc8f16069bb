import { describe, expect, test } from 'vitest'
import { UPGRADE_ERROR_GRACE_MS, UPGRADE_HEALTH_TIMEOUT_MS } from '../../../src/core/base/timing.ts'
import { defaultKubernetesSettings, type KubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { type LockOutcome, outcomeStatement, type PlanChange } from '../../../src/core/plan/change-schema.ts'
import { haltRolloutOfBrokenLock } from '../../../src/core/plan/changes/rollout.ts'
import { beginKubernetesChange } from '../../../src/core/plan/changes/settings-rollout.ts'
import { applyChange } from '../../../src/core/plan/changes.ts'
import type { Command } from '../../../src/core/plan/commands.ts'
import type { Plan } from '../../../src/core/plan/plan.ts'
import {
  findRevision,
  kubernetesChangeError,
  rolloutDowntimeError,
} from '../../../src/core/plan/revisions.ts'
import { rolloutsWithoutNode } from '../../../src/core/plan/rollout.ts'
import { atLeast, defined } from '../../defined.ts'
import { type Actor, leaderOf, planIn, sendCommand, sent, statusIn, type TestWorld } from '../harness.ts'
import {
  agentsOf,
  CLUSTER_ID,
  configure,
  orderOf,
  reconcile,
  reconcileUntil,
  running,
  serversOf,
} from '../k3s-harness.ts'

const OLD = 'v1.30.0+k3s1'
const NEW = 'v1.31.2+k3s1'
const rolloutIn = (world: TestWorld) => planIn(world.actor(0)).plan.rollout
const changing = (world: TestWorld): Actor | undefined =>
  world.actors.find(({ id }) => planIn(world.actor(0)).plan.act?.node === id)

async function setUp(count = 5) {
  const world = await running({ count })
  const { plan } = planIn(world.actor(0))
  const { crypto } = world.actor(0).keys
  const apply = (to: Plan, what: PlanChange['what'], by = leaderOf(world).id): Plan | null =>
    applyChange(crypto, to, { what, by, term: 1, index: 90, at: 3 })
  const mustApply = (to: Plan, what: PlanChange['what'], by = leaderOf(world).id): Plan => {
    const next = apply(to, what, by)
    if (next === null) throw new Error(`${what.kind} does not follow`)
    return next
  }
  const change = (to: Plan, k3s: Partial<KubernetesSettings>, acceptDowntime = false): Plan | string => {
    const settings = { ...(to.settings.k3s ?? defaultKubernetesSettings()), ...k3s }
    const error = kubernetesChangeError(to, { settings, acceptDowntime })
    return error ?? { ...to, ...beginKubernetesChange(to, { settings, acceptDowntime }) }
  }
  const changed = (to: Plan, k3s: Partial<KubernetesSettings>): Plan => {
    const next = change(to, k3s)
    if (typeof next === 'string') throw new Error(next)
    return next
  }
  const done = (to: Plan, actor: Actor, changes: Partial<LockOutcome> = {}): PlanChange['what'] => {
    const content = {
      act: 'upgrade' as const,
      node: actor.id,
      attempt: to.act?.attempt ?? 0,
      epoch: to.datastore.epoch,
      clusterId: CLUSTER_ID,
      revision: to.rollout?.number ?? 0,
      ...changes,
    }
    const signature = actor.keys.crypto.sign(outcomeStatement(to.era, content))
    return { kind: 'outcome', outcome: { ...content, signature, ...changes } }
  }
  const servers = serversOf(world)
  const followers = servers.filter(({ id }) => id !== leaderOf(world).id)
  const [first, second] = atLeast(2, followers)
  const [agent, other] = atLeast(2, agentsOf(world))
  return {
    world,
    plan,
    apply,
    must: mustApply,
    change,
    changed,
    done,
    first,
    second,
    leader: leaderOf(world),
    agent,
    other,
  }
}

describe('new k3s settings', () => {
  test('start a rollout, and take effect on a machine only when the rollout reaches that machine', async () => {
    const { plan, changed, first, agent } = await setUp()
    const next = changed(plan, { version: NEW })
    expect(next.rollout).toMatchObject({ number: 1, state: 'running', moved: [], under: [] })
    expect(next.rollout?.snapshot).toMatchObject({ taken: false })
    expect(findRevision(next, first.id)).toMatchObject({ revision: 0, settings: { version: OLD } })
    expect(findRevision(next, agent.id)).toMatchObject({ revision: 0 })
  })

  test.each([
    ['skip a minor k3s version', { version: 'v1.32.0+k3s1' }, 'skips a minor'],
    ['downgrade k3s to an older minor version', { version: 'v1.29.9+k3s1' }, 'is an older minor'],
    ['change the major k3s version', { version: 'v2.0.0+k3s1' }, 'skips a minor'],
    ['switch to an external datastore', { external: true }, 'cannot switch between'],
  ])('are refused if they %s', async (_what, k3s, why) => {
    const { plan, change } = await setUp()
    expect(change(plan, k3s)).toContain(why)
  })

  test('are accepted if they change the k3s patch version, raise the minor version by one, or specify no version', async () => {
    const { plan, change } = await setUp()
    for (const version of ['v1.30.9+k3s2', 'v1.31.0+k3s1', null]) {
      expect(typeof change(plan, { version })).toBe('object')
    }
  })

  test('are refused if they request a second minor k3s upgrade while some machines have not finished the first', async () => {
    const { plan, change, changed, must: mustApply, done, first } = await setUp()
    const unnamed = {
      ...plan,
      settings: { ...plan.settings, k3s: { ...defaultKubernetesSettings(), version: null } },
    }
    const one = mustApply(changed(unnamed, { version: NEW }), { kind: 'upgrade', node: first.id })
    const moved = mustApply(one, done(one, first))
    for (const to of [one, moved]) {
      expect(change(to, { version: 'v1.32.0+k3s1' })).toContain('some machines may not have')
      expect(typeof change(to, { version: 'v1.31.9+k3s1' })).toBe('object')
    }
  })

  test('are refused if they skip a minor k3s version, even when sent to a new leader that does not know the installed versions yet', async () => {
    const world = await running({ count: 3 }, { version: null })
    world.switchOff(leaderOf(world))
    world.drop = (_from, _to, message) => 'facts' in message && message.facts !== null
    world.until(() => world.actors.some((actor) => actor.isOn && actor.state.replication.leadership !== null))
    const answers = () =>
      world.actors.flatMap(({ effects }) => effects.filter((effect) => effect.kind === 'answer'))
    configure(world, { version: 'v1.32.0+k3s1' }, true)
    expect(answers()).toEqual([])
    world.drop = () => false
    world.until(() => answers().length > 0)
    expect(answers()).toMatchObject([
      { ok: false, message: expect.stringContaining('skips a minor version') },
    ])
  })

  test('are refused in a two-server cluster unless the operator passes --accept-downtime', async () => {
    const { plan, change } = await setUp()
    const two = { ...plan, datastore: { ...plan.datastore, members: plan.datastore.members.slice(0, 2) } }
    expect(change(two, { registry: true })).toMatch(/^with 2 servers the API is down .*--accept-downtime/)
    const k3s = { ...defaultKubernetesSettings(), external: true }
    const external = { ...two, settings: { ...two.settings, k3s } }
    expect(change(external, { registry: true })).toContain('only one is left')
    expect(typeof change(two, { registry: true }, true)).toBe('object')
  })

  test('apply to all machines immediately if there is no datastore yet', async () => {
    const { plan, changed, first } = await setUp()
    const unformed: Plan = { ...plan, datastore: { ...plan.datastore, clusterId: null, members: [] } }
    const next = changed(unformed, { version: 'v1.35.0+k3s1' })
    expect(next.rollout).toMatchObject({ number: 1, state: 'done' })
    expect(findRevision(next, first.id)).toMatchObject({ revision: 1 })
  })

  test('start a new rollout in place of the running one, and already updated machines are not reverted', async () => {
    const { plan, changed, must: mustApply, done, first, second, leader, agent } = await setUp()
    const one = mustApply(changed(plan, { version: NEW }), { kind: 'upgrade', node: first.id })
    const two = mustApply(mustApply(one, done(one, first)), { kind: 'upgrade', node: second.id })
    const next = changed(two, { registry: true })
    expect(next.act).toEqual({ kind: 'upgrade', node: second.id, attempt: (two.act?.attempt ?? 0) + 1 })
    expect(next.rollout).toMatchObject({ number: 2, state: 'running', snapshot: { taken: true } })
    expect(findRevision(next, first.id)).toMatchObject({ revision: 1, settings: { version: NEW } })
    expect(findRevision(next, leader.id)).toMatchObject({ revision: 0 })
    expect(findRevision(next, agent.id)).toMatchObject({ revision: 0 })
    expect(
      kubernetesChangeError(next, {
        settings: { ...defaultKubernetesSettings(), version: OLD },
        acceptDowntime: false,
      }),
    ).toContain('is an older minor version')
  })
})

describe('in a rollout of k3s settings,', () => {
  test('the leader is updated only after all other servers', async () => {
    const { plan, changed, apply, must: mustApply, done, first, second, leader } = await setUp()
    let next = changed(plan, { version: NEW })
    expect(apply(next, { kind: 'upgrade', node: leader.id })).toBeNull()
    for (const server of [first, second]) {
      next = mustApply(next, { kind: 'upgrade', node: server.id })
      expect(apply(next, { kind: 'upgrade', node: leader.id })).toBeNull()
      next = mustApply(next, done(next, server))
    }
    expect(mustApply(next, { kind: 'upgrade', node: leader.id }).act).toMatchObject({ node: leader.id })
  })

  test('a server counts as updated only after it sends a signed result for the new settings', async () => {
    const { plan, changed, apply, must: mustApply, done, first, second } = await setUp()
    const held = mustApply(changed(plan, { version: NEW }), { kind: 'upgrade', node: first.id })
    expect(apply(held, done(held, first, { revision: 0 }))).toBeNull()
    expect(apply(held, done(held, first, { clusterId: 'other' }))).toBeNull()
    expect(apply(held, done(held, second, { node: first.id }))).toBeNull()
    expect(apply(held, done(held, first, { attempt: 1 }))).toBeNull()
    const next = mustApply(held, done(held, first))
    expect(next.act).toBeNull()
    expect(next.rollout?.moved).toEqual([first.id])
    expect(findRevision(next, first.id)).toMatchObject({ revision: 1 })
  })

  test('a server keeps the new settings if an operator breaks the disruption lock during the server’s update', async () => {
    const { plan, changed, must: mustApply, first, second } = await setUp()
    const held = mustApply(changed(plan, { version: NEW }), { kind: 'upgrade', node: first.id })
    const { rollout = null } = haltRolloutOfBrokenLock(held, 'a person')
    expect(rollout?.state).toBe('halted')
    const broken = { ...held, act: null, rollout }
    expect(findRevision(broken, first.id)).toMatchObject({ revision: 1, settings: { version: NEW } })
    expect(findRevision(broken, second.id)).toMatchObject({ revision: 0 })
    const left = rolloutsWithoutNode(broken, first.id).rollout
    expect(left?.left.flatMap(({ nodes }) => nodes)).toEqual([])
    expect(rolloutsWithoutNode(broken, second.id).rollout).toEqual(rollout)
  })

  test('no agent is updated until the servers have been updated', async () => {
    const { plan, changed, apply, must: mustApply, done, first, second, leader, agent, other } = await setUp()
    let next = changed(plan, { version: NEW })
    for (const server of [first, second, leader]) {
      expect(apply(next, { kind: 'turn', node: agent.id })).toBeNull()
      next = mustApply(
        mustApply(next, { kind: 'upgrade', node: server.id }),
        done({ ...next, act: null, acts: next.acts }, server, { attempt: next.acts + 1 }),
      )
    }
    expect(apply(next, { kind: 'rolled', number: 1 })).toBeNull()
    next = mustApply(next, { kind: 'turn', node: agent.id })
    expect(apply(next, { kind: 'turn', node: other.id })).toBeNull()
    next = mustApply(next, { kind: 'turned', node: agent.id, number: 1 })
    next = mustApply(mustApply(next, { kind: 'turn', node: other.id }), {
      kind: 'turned',
      node: other.id,
      number: 1,
    })
    expect(mustApply(next, { kind: 'rolled', number: 1 }).rollout).toMatchObject({
      state: 'done',
      before: null,
    })
  })

  test('a halt lets the current server finish its update, but keeps the next server from starting', async () => {
    const { plan, changed, apply, must: mustApply, done, first, second } = await setUp()
    const held = mustApply(changed(plan, { version: NEW }), { kind: 'upgrade', node: first.id })
    const halted = mustApply(held, { kind: 'halt', node: first.id, number: 1, reason: 'it burns' })
    expect(halted.act).toEqual(held.act)
    const next = mustApply(halted, done(halted, first))
    expect(next.rollout).toMatchObject({ state: 'halted', reason: 'it burns', moved: [first.id] })
    expect(apply(next, { kind: 'upgrade', node: second.id })).toBeNull()
  })
})

describe('when a rollout of k3s settings reaches a server, that server', () => {
  test('downloads the k3s binary and takes a datastore snapshot before it asks the other servers for permission to restart', async () => {
    const world = await running({ count: 3 })
    configure(world, { version: NEW })
    reconcileUntil(
      world,
      () => changing(world) !== undefined,
      () => ({ snapshot: null }),
    )
    const holder = defined(changing(world))
    const { name } = rolloutIn(world)?.snapshot ?? { name: '' }
    expect(orderOf(holder)).toMatchObject({ revision: 0, version: OLD, snapshot: name })
    expect(orderOf(holder).prepare).toMatchObject({ revision: 1, settings: { version: NEW } })
    const requestCount = (): number =>
      sent(holder, 'permit.ask').filter(({ act }) => act === 'upgrade').length
    world.pass(30_000)
    expect(requestCount()).toBe(0)
    reconcile(world)
    world.pass(1_000)
    expect(requestCount()).toBeGreaterThan(0)
    expect(orderOf(holder)).toMatchObject({ revision: 1, version: NEW, action: 'run' })
  })

  test('does not restart k3s while another server is unhealthy, because the remaining servers would lack a quorum', async () => {
    const world = await running({ count: 3 })
    configure(world, { version: NEW })
    const isHeld = (): boolean => changing(world) !== undefined
    reconcileUntil(world, isHeld, () => ({ snapshot: null }))
    const holder = defined(changing(world))
    const failed = defined(serversOf(world).find((server) => server !== holder))
    const unhealthy = (actor: Actor) => (actor === failed ? { healthy: false } : {})
    reconcile(world, (actor) => ({ ...unhealthy(actor), snapshot: null }))
    for (let i = 0; i < 20; i++) {
      reconcile(world, unhealthy)
      world.pass(1_000)
    }
    expect(orderOf(holder)).toMatchObject({ revision: 0, version: OLD })
    reconcileUntil(world, () => orderOf(holder).revision === 1)
  })

  test('does not revert to the old settings if its daemon restarts in the middle of the update', async () => {
    const world = await running({ count: 3 })
    configure(world, { version: NEW })
    reconcileUntil(
      world,
      () => world.actors.some((actor) => orderOf(actor).revision === 1),
      (actor) => (changing(world) === actor ? { ready: false } : {}),
    )
    const holder = defined(changing(world))
    const facts = { ...holder.state.distribution, revision: 1, version: NEW }
    world.switchOff(holder)
    holder.order = null
    world.drop = (_from, _to, message) => message.kind === 'permit'
    world.switchOn(holder)
    world.dispatch(holder, { kind: 'distribution', observed: facts })
    world.pass(20_000)
    expect(orderOf(holder).revision).toBe(1)
    world.drop = () => false
    reconcileUntil(world, () => rolloutIn(world)?.state === 'done')
    for (const server of serversOf(world))
      expect(orderOf(server)).toMatchObject({ revision: 1, version: NEW })
  })
})

describe('a k3s settings rollout', () => {
  test('updates the servers one at a time with the leader last, then the agents, and completes', async () => {
    const world = await running({ count: 5 })
    const leader = leaderOf(world)
    configure(world, { version: NEW })
    reconcileUntil(world, () => rolloutIn(world)?.state === 'done')
    const { history } = planIn(world.actor(0)).plan
    const updateOrder = history
      .filter(({ cause }) => cause === 'upgraded' || cause === 'turned')
      .map(({ node }) => node)
    const servers = serversOf(world).map(({ id }) => id)
    expect(updateOrder).toHaveLength(5)
    expect(new Set(updateOrder.slice(0, 3))).toEqual(new Set(servers))
    expect(updateOrder[2]).toBe(leader.id)
    for (const actor of world.actors) expect(orderOf(actor)).toMatchObject({ revision: 1, version: NEW })
    expect(statusIn(world, world.actor(0)).rollout).toMatchObject({ state: 'done', target: NEW })
  })

  test.each([
    ['keeps reporting an error for one minute', UPGRADE_ERROR_GRACE_MS, 'it is on fire'],
    ['is still unhealthy ten minutes into its update', UPGRADE_HEALTH_TIMEOUT_MS, 'not healthy'],
  ])('halts when a server %s', async (what, afterMs, why) => {
    const world = await running({ count: 5 })
    configure(world, { version: NEW })
    const problem = {
      code: 'k3s.keeps-failing',
      severity: 'error',
      message: 'it is on fire',
      hint: 'water',
    } as const
    const failing = (actor: Actor) =>
      changing(world) === actor && orderOf(actor).revision === 1
        ? { ready: false, healthy: false, problems: what.includes('error') ? [problem] : [] }
        : {}
    reconcileUntil(world, () => world.actors.some((actor) => orderOf(actor).revision === 1), failing)
    reconcile(world, failing)
    world.pass(afterMs - 20_000)
    expect(rolloutIn(world)?.state).toBe('running')
    reconcile(world, failing)
    world.pass(40_000)
    expect(rolloutIn(world)).toMatchObject({ state: 'halted', reason: expect.stringContaining(why) })
    expect(planIn(world.actor(0)).plan.act).not.toBeNull()
    expect(world.actors.filter((actor) => orderOf(actor).revision === 1)).toHaveLength(1)
    for (const actor of world.actors) {
      const halted = statusIn(world, actor).problems.find(({ code }) => code === 'rollout.halted')
      expect(halted?.message).toContain(why)
    }
  })

  test('makes the status list every server and agent that still has to be updated', async () => {
    const world = await running({ count: 5 })
    configure(world, { version: NEW })
    const names = world.actors.map(({ claim }) => claim.name)
    const waits = statusIn(world, leaderOf(world)).waitingFor.find((text) => text.startsWith(NEW))
    for (const name of names) expect(waits).toContain(name)
  })

  test('completes in a cluster that uses an external datastore instead of etcd', async () => {
    const world = await running({ count: 5 }, { version: OLD, external: true })
    configure(world, { version: NEW })
    reconcileUntil(
      world,
      () => rolloutIn(world)?.state === 'done',
      () => ({ members: [] }),
    )
    for (const actor of world.actors) expect(orderOf(actor)).toMatchObject({ revision: 1, version: NEW })
  })

  test('halts before updating any machine if a server reports a full disk, and can then be resumed', async () => {
    const world = await running({ count: 5 })
    const [failed] = serversOf(world).filter((server) => server !== leaderOf(world))
    const problem = {
      code: 'datastore.no-space',
      severity: 'error',
      message: 'the disk is full',
      hint: 'space',
    } as const
    configure(world, { version: NEW })
    reconcileUntil(
      world,
      () => rolloutIn(world)?.state === 'halted',
      (actor) => ({ prepared: 0, problems: actor === failed ? [problem] : [] }),
    )
    expect(rolloutIn(world)?.reason).toContain('the disk is full')
    expect(planIn(world.actor(0)).plan.act).toBeNull()
    const command = { verb: 'rollout', to: 'resume' } as const
    const given = { request: 'resume', command, who: 'root', why: null, operator: null }
    world.dispatch(leaderOf(world), { kind: 'command', ...given })
    world.pass(2_000)
    expect(rolloutIn(world)).toMatchObject({ state: 'running', reason: null })
  })

  test('gives the machine being updated its full timeout again after a pause and resume', async () => {
    const world = await running({ count: 5 })
    const steer = (to: 'pause' | 'resume') => {
      const given = { request: `${to} ${world.now}`, who: 'root', why: null, operator: null }
      world.dispatch(leaderOf(world), { kind: 'command', command: { verb: 'rollout', to }, ...given })
      world.pass(2_000)
    }
    configure(world, { version: NEW })
    const slow = () => ({ ready: false })
    reconcileUntil(world, () => world.actors.some((actor) => orderOf(actor).revision === 1), slow)
    world.pass(30_000)
    steer('pause')
    world.pass(UPGRADE_HEALTH_TIMEOUT_MS)
    steer('resume')
    world.pass(UPGRADE_HEALTH_TIMEOUT_MS - 30_000)
    expect(rolloutIn(world)?.state).toBe('running')
    world.pass(60_000)
    expect(rolloutIn(world)?.state).toBe('halted')
  })

  test('releases the disruption lock after a halt if the lock holder has not begun its update', async () => {
    const world = await running({ count: 5 })
    configure(world, { version: NEW })
    reconcileUntil(
      world,
      () => changing(world) !== undefined,
      () => ({ snapshot: null }),
    )
    const holder = defined(changing(world))
    const problem = {
      code: 'k3s.snapshot-failed',
      severity: 'error',
      message: 'no snapshot',
      hint: 'space',
    } as const
    const stuck = (actor: Actor) => ({ snapshot: null, problems: actor === holder ? [problem] : [] })
    reconcileUntil(world, () => rolloutIn(world)?.state === 'halted', stuck)
    expect(changing(world)).toBe(holder)
    reconcileUntil(world, () => planIn(world.actor(0)).plan.act === null, stuck)
    expect(planIn(world.actor(0)).plan.history.at(-1)?.cause).toBe('declined')
    for (const actor of world.actors) expect(orderOf(actor)).toMatchObject({ revision: 0, version: OLD })
  })

  test('is blocked by an unreachable server, but continues past an unreachable agent', async () => {
    const world = await running({ count: 5 })
    const away = defined(serversOf(world).find((server) => server !== leaderOf(world)))
    const [gone] = atLeast(1, agentsOf(world))
    world.switchOff(away)
    world.switchOff(gone)
    world.pass(5_000)
    configure(world, { version: NEW })
    for (let i = 0; i < 60; i++) {
      reconcile(world)
      world.pass(1_000)
    }
    const known = leaderOf(world)
    expect(planIn(known).plan.rollout).toMatchObject({ state: 'running', moved: [] })
    expect(planIn(known).plan.act).toBeNull()
    world.switchOn(away)
    reconcileUntil(world, () => (planIn(known).plan.rollout?.moved.length ?? 0) === 4)
    expect(planIn(known).plan.rollout?.state).toBe('running')
    world.switchOn(gone)
    reconcileUntil(world, () => planIn(known).plan.rollout?.state === 'done')
  })

  test('requires the operator to accept downtime if the datastore shrinks from three servers to two during the rollout', async () => {
    const world = await running({ count: 3 })
    const limited = (limits: Extract<Command, { verb: 'rollout' }>['limits']): string => {
      sendCommand(world, leaderOf(world), { verb: 'rollout', to: 'limit', limits })
      world.pass(500)
      const answer = leaderOf(world).effects.findLast((effect) => effect.kind === 'answer')
      return answer?.message ?? ''
    }
    configure(world, { version: NEW })
    const { plan } = planIn(leaderOf(world))
    const left: Plan = { ...plan, datastore: { ...plan.datastore, members: plan.voters.slice(1) } }
    expect([plan, left].map(rolloutDowntimeError)).toEqual([null, expect.stringContaining('with 2 servers')])
    expect(limited({ window: null })).toMatch(/does not support `limit`, except for --accept-downtime/)
    expect(limited({ acceptDowntime: true })).toMatch(/continues with the new limits/)
    expect(rolloutDowntimeError({ ...left, rollout: rolloutIn(world) })).toBeNull()
  })
})
