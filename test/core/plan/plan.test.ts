import { describe, expect, test } from 'vitest'
import { encode } from '../../../src/core/base/codec.ts'
import type { NodeId } from '../../../src/core/base/ids.ts'
import { MAX_FORMAT_LEVEL } from '../../../src/core/base/levels.ts'
import { type NodeRecord, signRecord } from '../../../src/core/base/record.ts'
import { type LockOutcome, outcomeStatement, type PlanChange } from '../../../src/core/plan/change-schema.ts'
import { applyChange, applyChanges } from '../../../src/core/plan/changes.ts'
import { computePlanHash, type Plan } from '../../../src/core/plan/plan.ts'
import { type Actor, formed, planIn, type TestWorld } from '../harness.ts'

/** Returns three servers, an agent, and a fifth machine that is not a member. */
async function setUp() {
  const world = await formed({
    count: 5,
    expect: 4,
    off: (i) => i === 4,
    cluster: { distribution: 'etcd', maxNodes: 8 },
  })
  const plan = planIn(world.actor(0)).plan
  const servers = world.actors.filter(({ id }) => plan.voters.includes(id))
  const agent = world.actors.find(
    ({ id }) => !plan.voters.includes(id) && plan.members.some((m) => m.id === id),
  )
  const [server, second] = servers
  if (agent === undefined || server === undefined || second === undefined) throw new Error('no agent')
  const { crypto } = server.keys
  const apply = (to: Plan, what: PlanChange['what'], by = server): Plan | null =>
    applyChange(crypto, to, { what, by: by.id, term: 1, index: 2, at: 3 })
  const mustApply = (to: Plan, what: PlanChange['what']): Plan => {
    const next = apply(to, what)
    if (next === null) throw new Error(`${what.kind} does not follow`)
    return next
  }
  return {
    world,
    plan: { ...plan, act: null } as Plan,
    server,
    second,
    agent,
    newcomer: world.actor(4),
    crypto,
    apply,
    must: mustApply,
  }
}

function recordOf(world: TestWorld, actor: Actor, changes: Partial<NodeRecord> = {}) {
  const { state, settings, claim, id } = actor
  const record: NodeRecord = {
    id,
    seq: 1,
    session: state.session,
    network: settings.networkId,
    expect: settings.expect,
    genesis: null,
    pin: null,
    datastore: false,
    founding: true,
    claim,
    addresses: [],
    endpoints: [],
    version: 'test',
    rules: MAX_FORMAT_LEVEL,
    ...changes,
  }
  expect(world.actors).toContain(actor)
  return signRecord(actor.keys.crypto, record)
}

function outcomeOf(actor: Actor, plan: Plan, changes: Partial<LockOutcome> = {}): PlanChange['what'] {
  const content = {
    act: plan.act?.kind === 'initialise' ? ('initialise' as const) : ('join' as const),
    node: actor.id,
    attempt: plan.acts,
    epoch: plan.datastore.epoch,
    clusterId: 'ds-1',
    revision: 0,
    ...changes,
  }
  const signature = actor.keys.crypto.sign(outcomeStatement(plan.era, content))
  return { kind: 'outcome', outcome: { ...content, signature, ...changes } }
}

describe('a plan change', () => {
  test('gives the same result on different nodes, and leaves the original plan object unmodified', async () => {
    const { plan, crypto, server, newcomer, world, agent } = await setUp()
    const before = encode(plan)
    const causes: PlanChange[] = [
      { what: { kind: 'admit', record: recordOf(world, newcomer) }, by: server.id, term: 1, index: 2, at: 3 },
      { what: { kind: 'initialise', node: server.id }, by: server.id, term: 1, index: 2, at: 3 },
    ]
    const one = applyChanges(crypto, plan, causes)
    const other = applyChanges(agent.keys.crypto, plan, causes)
    expect(one).not.toBeNull()
    expect(one).toEqual(other)
    expect(encode(plan)).toEqual(before)
    if (one !== null) expect(computePlanHash(crypto, one)).not.toBe(computePlanHash(crypto, plan))
  })

  test('is rejected entirely if one of its operations is invalid', async () => {
    const { plan, crypto, server, agent } = await setUp()
    const cause = (what: PlanChange['what']): PlanChange => ({
      what,
      by: server.id,
      term: 1,
      index: 2,
      at: 3,
    })
    const good = cause({ kind: 'initialise', node: server.id })
    expect(applyChanges(crypto, plan, [good])).not.toBeNull()
    expect(applyChanges(crypto, plan, [good, cause({ kind: 'initialise', node: agent.id })])).toBeNull()
  })

  test('trims the cluster history in the plan to the newest 64 entries', async () => {
    const { plan, must: mustApply } = await setUp()
    let next = plan
    for (let i = 0; i < 100; i++) next = mustApply(next, { kind: 'lead' })
    expect(next.history).toHaveLength(64)
  })

  test('is rejected if the leader that proposes it is not a voting server', async () => {
    const { plan, apply, agent } = await setUp()
    expect(apply(plan, { kind: 'lead' }, agent)).toBeNull()
  })
})

describe('admitting a node to the plan', () => {
  test('makes it an agent with the next mesh address, whichever role it prefers', async () => {
    const { plan, must: mustApply, world, newcomer } = await setUp()
    const claim = { ...newcomer.claim, serverPreference: 'prefer' as const, cpus: 64, memoryMiB: 1_048_576 }
    const next = mustApply(plan, { kind: 'admit', record: recordOf(world, newcomer, { claim }) })
    const member = next.members.find(({ id }) => id === newcomer.id)
    expect(member).toMatchObject({ role: 'agent', address: '10.86.0.5' })
    expect(next.nextAddress).toBe(plan.nextAddress + 1)
    expect(next.voters).toEqual(plan.voters)
    expect(next.members.map(({ id }) => id)).toEqual([...next.members.map(({ id }) => id)].sort())
  })

  test('is rejected if the node is already a member, its node record is forged, the cluster is full, or new nodes require approval', async () => {
    const { plan, apply, world, newcomer, agent } = await setUp()
    const record = recordOf(world, newcomer)
    const admit = (to: Plan, signed = record) => apply(to, { kind: 'admit', record: signed })
    expect(admit(plan)).not.toBeNull()
    expect(admit(plan, recordOf(world, agent))).toBeNull()
    expect(admit(plan, { ...record, record: { ...record.record, seq: 2 } })).toBeNull()
    expect(admit({ ...plan, settings: { ...plan.settings, maxNodes: 4 } })).toBeNull()
    expect(admit({ ...plan, settings: { ...plan.settings, admission: 'approve' } })).toBeNull()
  })

  test('is rejected once the mesh addresses are exhausted', async () => {
    const { plan, apply, world, newcomer } = await setUp()
    const record = recordOf(world, newcomer)
    const small = { ...plan, settings: { ...plan.settings, vpnCidr: '10.86.0.0/24' } }
    expect(apply({ ...small, nextAddress: 254 }, { kind: 'admit', record })).not.toBeNull()
    expect(apply({ ...small, nextAddress: 255 }, { kind: 'admit', record })).toBeNull()
  })

  test('adds a suffix to the node’s name if a member already has that name', async () => {
    const { plan, must: mustApply, world, newcomer } = await setUp()
    const claim = { ...newcomer.claim, name: 'host-0' }
    const next = mustApply(plan, { kind: 'admit', record: recordOf(world, newcomer, { claim }) })
    expect(next.members.find(({ id }) => id === newcomer.id)?.name).toMatch(/^host-0-[a-z0-9]+$/)
  })
})

describe('the disruption lock for initialising or joining the datastore', () => {
  test('can be granted to a server, but not to an agent, when the datastore needs initialising', async () => {
    const { plan, apply, must: mustApply, server, second, agent } = await setUp()
    expect(apply(plan, { kind: 'initialise', node: agent.id })).toBeNull()
    const first = mustApply(plan, { kind: 'initialise', node: server.id })
    expect(first.act).toMatchObject({ kind: 'initialise', node: server.id, attempt: plan.acts + 1 })
    const again = mustApply(first, { kind: 'initialise', node: second.id })
    expect(again.act).toMatchObject({ node: second.id, attempt: plan.acts + 2 })
    expect(again.datastore.epoch).toBe(first.datastore.epoch + 1)
  })

  test('is granted for a join only if the datastore is initialised and no server holds the lock', async () => {
    const { plan, apply, must: mustApply, server, second } = await setUp()
    expect(apply(plan, { kind: 'join', node: second.id })).toBeNull()
    const first = mustApply(plan, { kind: 'initialise', node: server.id })
    const done = mustApply(first, outcomeOf(server, first))
    expect(done.datastore).toMatchObject({ clusterId: 'ds-1', members: [server.id] })
    const joining = mustApply(done, { kind: 'join', node: second.id })
    expect(apply(joining, { kind: 'join', node: second.id })).toBeNull()
    expect(apply(joining, { kind: 'initialise', node: second.id })).toBeNull()
    expect(apply(done, { kind: 'initialise', node: second.id })).toBeNull()
    expect(apply(done, { kind: 'join', node: server.id })).toBeNull()
  })

  test('is not released by a success report that is forged, outdated or from a server other than the lock holder', async () => {
    const { plan, apply, must: mustApply, server, second } = await setUp()
    const first = mustApply(plan, { kind: 'initialise', node: server.id })
    expect(apply(first, outcomeOf(server, first))).not.toBeNull()
    expect(apply(first, outcomeOf(second, first))).toBeNull()
    expect(apply(first, outcomeOf(second, first, { node: server.id }))).toBeNull()
    expect(apply(first, outcomeOf(server, first, { attempt: first.acts - 1 }))).toBeNull()
    expect(apply(first, outcomeOf(server, first, { epoch: first.datastore.epoch - 1 }))).toBeNull()
    expect(apply(first, outcomeOf(server, first, { act: 'join' }))).toBeNull()
    const forged = outcomeOf(server, first)
    if (forged.kind !== 'outcome') throw new Error()
    expect(apply(first, { kind: 'outcome', outcome: { ...forged.outcome, clusterId: 'ds-2' } })).toBeNull()
  })

  test('stays with its new holder if the previous holder belatedly reports a successful initialisation', async () => {
    const { plan, apply, must: mustApply, server, second } = await setUp()
    const first = mustApply(plan, { kind: 'initialise', node: server.id })
    const late = outcomeOf(server, first)
    const next = mustApply(first, { kind: 'initialise', node: second.id })
    expect(apply(next, late)).toBeNull()
    const done = mustApply(next, outcomeOf(second, next, { clusterId: 'ds-2' }))
    expect(apply(done, late)).toBeNull()
    expect(done.datastore.clusterId).toBe('ds-2')
  })

  test('is not released if the joining server reports the cluster ID of a different datastore', async () => {
    const { plan, apply, must: mustApply, server, second } = await setUp()
    const first = mustApply(plan, { kind: 'initialise', node: server.id })
    const done = mustApply(first, outcomeOf(server, first))
    const joining = mustApply(done, { kind: 'join', node: second.id })
    expect(apply(joining, outcomeOf(second, joining, { clusterId: 'ds-9' }))).toBeNull()
    expect(mustApply(joining, outcomeOf(second, joining)).datastore.members).toEqual([server.id, second.id])
  })

  test('is released when the lock holder’s join is aborted', async () => {
    const { plan, apply, must: mustApply, server, second } = await setUp()
    const first = mustApply(plan, { kind: 'initialise', node: server.id })
    const abort = (node: NodeId, attempt: number): PlanChange['what'] => ({ kind: 'abort', node, attempt })
    expect(apply(first, abort(server.id, first.acts))).toBeNull()
    const done = mustApply(first, outcomeOf(server, first))
    const joining = mustApply(done, { kind: 'join', node: second.id })
    expect(apply(joining, abort(second.id, joining.acts - 1))).toBeNull()
    const aborted = mustApply(joining, abort(second.id, joining.acts))
    expect(aborted.act).toBeNull()
    expect(aborted.datastore.aborted).toEqual([second.id])
    const again = mustApply(aborted, { kind: 'join', node: second.id })
    expect(mustApply(again, abort(second.id, again.acts)).datastore.aborted).toEqual([second.id])
    expect(mustApply(again, outcomeOf(second, again)).datastore.aborted).toEqual([])
  })
})
