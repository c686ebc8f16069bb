/** Tests the checks that every voter makes on an operator's command before it signs the change (rule 9). */
import { beforeAll, describe, expect, test } from 'vitest'
import { type Digest, digest, type NodeId, nodeId } from '../../../src/core/base/ids.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import type { CommandChange } from '../../../src/core/plan/change-schema.ts'
import { SERVERS_MAX } from '../../../src/core/plan/changes/membership.ts'
import { isRefusal } from '../../../src/core/plan/changes/refusal.ts'
import { applyChangeOrRefuse } from '../../../src/core/plan/changes.ts'
import { COMMAND_WINDOW_COMMITS, type Command, commandStatement } from '../../../src/core/plan/commands.ts'
import { DEFAULT_ROLLOUT_POLICY } from '../../../src/core/plan/os.ts'
import { type DepartedMember, type Plan, RECENT_COMMANDS_MAX } from '../../../src/core/plan/plan.ts'
import { target } from '../os-harness.ts'
import { DEPARTED, type PlanFixture, planFixture, withLock } from './full-plan.ts'

const COMMAND_ID = digest('a'.repeat(64))
const OTHER = digest('b'.repeat(64))
/** The log index of the proposed entry. */
const AT = 90

let fixture: PlanFixture
beforeAll(async () => {
  fixture = await planFixture()
})

/** Builds a command that, by default, was issued on the leader's own socket. */
function causeOf(
  command: Command,
  targets: readonly NodeId[] = [],
  more: Partial<Omit<CommandChange, 'ordered'>> & {
    readonly ordered?: Partial<CommandChange['ordered']>
  } = {},
): CommandChange {
  const ordered = {
    id: COMMAND_ID,
    command,
    origin: fixture.leader,
    index: AT,
    who: 'ann',
    why: null,
    operator: null,
  }
  return {
    kind: 'command',
    targets: [...targets],
    records: [],
    sealed: null,
    before: null,
    rotated: [],
    ...more,
    ordered: { ...ordered, ...more.ordered },
  } as CommandChange
}

function execute(plan: Plan, what: CommandChange): Plan | string {
  const done = applyChangeOrRefuse(fixture.keys.crypto, plan, {
    what,
    by: fixture.leader,
    term: 1,
    index: AT,
    at: 3,
  })
  if (done === null) throw new Error('it was not even refused')
  return isRefusal(done) ? done.refused : done
}
const executed = (plan: Plan, what: CommandChange): Plan => {
  const done = execute(plan, what)
  if (typeof done === 'string') throw new Error(done)
  return done
}

const CLOSE: Command = { verb: 'config', settings: { admission: 'approve' }, acceptDowntime: false }
const left = (id: NodeId, why: DepartedMember['why']): DepartedMember => ({
  ...DEPARTED,
  id,
  why,
  server: false,
})
const outOf = (plan: Plan, id: NodeId): Plan => ({
  ...plan,
  members: plan.members.filter((member) => member.id !== id),
})

describe('an administrative command', () => {
  test('is accepted from an agent only if an operator has signed that exact command', () => {
    const { plan: bare, agent: origin, keys, other } = fixture
    const plan: Plan = { ...bare, settings: { ...bare.settings, operators: [keys.id] } }
    expect(execute(plan, causeOf(CLOSE, [], { ordered: { origin } }))).toMatch('is unsigned')
    const statement = commandStatement(plan.era, CLOSE, AT)
    const operator = { operator: keys.id, index: AT, signature: keys.crypto.sign(statement) }
    const ordered = { id: keys.crypto.hash(statement), origin, operator }
    const of = (changes: object, command = CLOSE) =>
      execute(plan, causeOf(command, [], { ordered: { ...ordered, ...changes } }))
    expect(typeof of({})).toBe('object')
    const open: Command = { ...CLOSE, settings: { admission: 'open' } }
    const wrong = [
      of({ id: COMMAND_ID }),
      of({ index: AT - 1 }),
      of({ operator: { ...operator, operator: other } }),
      of({ id: keys.crypto.hash(commandStatement(plan.era, open, AT)) }, open),
      execute(bare, causeOf(CLOSE, [], { ordered })),
    ]
    expect(new Set(wrong)).toEqual(new Set(['no operator of this cluster signed the command']))
  })

  test('is refused if it has already run, has expired, or exceeds the limit on the number of recent commands', () => {
    const { plan } = fixture
    const executeAfter = (commands: Plan['commands']): Plan | string =>
      execute({ ...plan, commands }, causeOf(CLOSE))
    expect(executeAfter([{ id: COMMAND_ID, index: AT - 1 }])).toBe('this command was already carried out')
    for (const index of [AT + 1, AT - COMMAND_WINDOW_COMMITS - 1])
      expect(execute(plan, causeOf(CLOSE, [], { ordered: { index } }))).toContain(
        `issued for revision ${index}`,
      )
    const others = (index: number) =>
      Array.from({ length: RECENT_COMMANDS_MAX }, () => ({ id: OTHER, index }))
    expect(executeAfter(others(AT))).toMatch(/^too many commands: the cluster accepts at most \d+/)
    expect(executeAfter(others(AT - COMMAND_WINDOW_COMMITS - 1))).toMatchObject({
      commands: [{ id: COMMAND_ID, index: AT }],
    })
  })

  test('is refused if the leader would apply the command to a different node than the operator named', () => {
    const { plan, agent, spare, recordOf } = fixture
    const records = [recordOf(spare), recordOf(agent)]
    const approve: Command = { verb: 'approve', node: agent, as: 'agent' }
    const without = outOf(outOf(plan, agent), spare)
    const { members } = executed(without, causeOf(approve, [agent], { records }))
    expect(members.map(({ id }) => id)).toEqual([...without.members.map(({ id }) => id), agent].sort())
    expect(execute(without, causeOf(approve, [agent]))).toBe(`no node is called ${agent}`)
    expect(execute(without, causeOf(approve, [spare], { records }))).toBe(`no node is called ${agent}`)
  })
})

describe('a server that processes a `muster node` command', () => {
  test('refuses to revoke a node that is unknown or already revoked', () => {
    const { plan, agent: node, server, other, recordOf } = fixture
    const revoke = causeOf({ verb: 'revoke', node }, [node])
    const stranger = outOf(plan, node)
    expect(execute(stranger, revoke)).toBe(`no node is called ${node}`)
    const own = recordOf(node)
    const known = { ...revoke, records: [own] }
    expect(executed(stranger, known).departed.map(({ id }) => id)).toEqual([node])
    const forged = { ...own, record: { ...own.record, seq: own.record.seq + 1 } }
    expect(execute(stranger, { ...revoke, records: [forged] })).toBe(`no node is called ${node}`)
    expect(execute({ ...stranger, departed: [left(node, 'revoked')] }, revoke)).toContain(
      'is already revoked',
    )
    expect(executed({ ...stranger, departed: [left(node, 'dead')] }, revoke).departed).toMatchObject([
      { id: node, why: 'revoked' },
    ])
    // A removal that is already in progress continues.
    const lock = { kind: 'remove', node: server, attempt: 5, why: 'demoted', successor: null } as const
    const leaving = withLock(plan, lock)
    expect(executed(leaving, causeOf({ verb: 'revoke', node: server }, [server])).act).toEqual({
      ...lock,
      why: 'revoked',
    })
    expect(execute(leaving, causeOf({ verb: 'revoke', node: other }, [other]))).toContain('lock 5 is held')
  })

  test('refuses to demote an agent, or to demote a server while the disruption lock is held', () => {
    const { plan, agent, server } = fixture
    const busy = withLock(plan, { kind: 'join', node: server, attempt: 5 })
    const demote = (on: Plan, node: NodeId) => execute(on, causeOf({ verb: 'demote', node }, [node]))
    expect(demote(plan, agent)).toBe('the node is not a server')
    expect(demote(busy, server)).toContain('lock 5 is held')
    expect(demote(plan, server)).toMatchObject({ act: { kind: 'remove', node: server, why: 'demoted' } })
    // Removing an agent does not release another machine's disruption lock.
    expect(
      executed(
        withLock(plan, { kind: 'run', node: server, attempt: 5, acceptDowntime: false }),
        causeOf({ verb: 'remove', node: agent }, [agent]),
      ).act,
    ).toMatchObject({ attempt: 5 })
  })

  test('makes a replacement machine eligible to be a server if the machine that it replaces was eligible', () => {
    const { plan, agent, spare, server } = fixture
    const serving = (mayServe: boolean): Plan => ({
      ...plan,
      members: plan.members.map((member) => ({ ...member, mayServe: member.id === spare && mayServe })),
    })
    const replace = causeOf({ verb: 'replace', old: spare, new: agent }, [spare, agent])
    for (const mayServe of [true, false])
      expect(executed(serving(mayServe), replace).members.find(({ id }) => id === agent)).toMatchObject({
        mayServe,
      })
    const busy = withLock(plan, { kind: 'join', node: spare, attempt: 5 })
    expect(execute(busy, causeOf({ verb: 'replace', old: server, new: agent }, [server, agent]))).toContain(
      'lock 5',
    )
  })

  test('refuses to promote a node that is already a server, or to add an eighth server', () => {
    const { plan, agent: node, spare, server } = fixture
    const promote = (on: Plan, id = node, sealedTo = id): Plan | string =>
      execute(
        on,
        causeOf({ verb: 'promote', node: id }, [id], {
          sealed: { node: sealedTo, sealed: new Uint8Array(4) },
        }),
      )
    expect(promote(plan)).toMatchObject({ voters: expect.arrayContaining([node]) })
    expect(promote(plan, node, spare)).toBe(`no node is called ${node}`)
    expect(promote(plan, server)).toBe('the node is already a server')
    const many = Array.from({ length: SERVERS_MAX }, (_, i) => nodeId(`voter ${i}`))
    expect(promote({ ...plan, voters: many })).toBe('the cluster already has the maximum of 7 servers')
  })
})

describe('breaking the disruption lock', () => {
  const breakLock = (plan: Plan, attempt = 5) => execute(plan, causeOf({ verb: 'act-break', attempt }))

  test('cancels the lock holder’s operation, such as a datastore join, but only if the operator gives the current lock number', () => {
    const { plan, datastore, settings, server: node, other } = fixture
    expect(breakLock(withLock(plan, { kind: 'join', node, attempt: 5 }), 4)).toMatch('lock 4 is not held')
    expect(breakLock(withLock(plan, { kind: 'join', node, attempt: 5 }))).toMatchObject({
      datastore: { aborted: [node] },
    })
    expect(breakLock(withLock(plan, { kind: 'run', node, attempt: 5, acceptDowntime: false }))).toMatchObject(
      {
        datastore: { aborted: [] },
      },
    )
    expect(breakLock(withLock(settings({}), { kind: 'upgrade', node, attempt: 5 }))).toMatchObject({
      rollout: { state: 'halted' },
    })
    expect(breakLock(withLock(settings({}), { kind: 'join', node, attempt: 5 }))).toMatchObject({
      rollout: { state: 'running' },
    })
    const from = (...nodes: NodeId[]) =>
      withLock(datastore({ clusterId: null, members: [], remains: { clusterId: 'ds-1', nodes } }), {
        kind: 'reset',
        node,
        attempt: 5,
      })
    expect(breakLock(from(node, other))).toMatchObject({ datastore: { remains: { nodes: [other] } } })
    expect(breakLock(from(node))).toMatchObject({ datastore: { remains: { nodes: [node] } } })
  })

  test('abandons a running datastore restore on k3s, but leaves the restore pending on k0s', () => {
    const { datastore, server: node, other } = fixture
    const remains = { clusterId: 'ds-1', nodes: [node, other] }
    const plan = withLock(datastore({ clusterId: null, members: [], remains, backup: OTHER as Digest }), {
      kind: 'reset',
      node,
      attempt: 5,
    })
    const backupOf = (on: Plan) => {
      const { datastore: after } = executed(on, causeOf({ verb: 'act-break', attempt: 5 }))
      return [after.backup, after.remains?.nodes]
    }
    expect(backupOf(plan)).toEqual([undefined, [other]])
    expect(backupOf({ ...plan, settings: { ...plan.settings, distribution: 'k0s' } })).toEqual([
      OTHER,
      [node, other],
    ])
  })
})

describe('a server that validates an operator’s command', () => {
  const configured = (plan: Plan, settings: Partial<Plan['settings']>) =>
    execute(plan, causeOf({ verb: 'config', settings, acceptDowntime: false }))

  test('rejects settings that do not fit the cluster, such as a `max_nodes` below the current node count', () => {
    const { plan } = fixture
    const { vpnCidr } = plan.settings
    expect(typeof configured(plan, { vpnCidr, servers: 5 })).toBe('object')
    expect(configured(plan, { k3s: null })).toContain('a k3s or k0s cluster must have Kubernetes settings')
    expect(configured(plan, { maxNodes: 4 })).toMatch(/^max_nodes .* 5 nodes/)
    expect(configured({ ...plan, act: null }, { k3s: defaultKubernetesSettings() })).toMatchObject({
      rollout: plan.rollout,
    })
  })

  test('accepts `muster rollout pause` during a settings rollout, but refuses `muster rollout rollback`', () => {
    const { plan, settings } = fixture
    const steered = (on: Plan, to: 'pause' | 'resume' | 'rollback' | 'limit', limits = {}) =>
      execute(on, causeOf({ verb: 'rollout', to, limits }))
    expect(steered(settings({}), 'pause')).toMatchObject({ rollout: { state: 'paused' } })
    expect(steered(settings({}), 'resume')).toBe('the rollout is already running')
    expect(steered(settings({}), 'rollback')).toContain('does not support `rollback`')
    expect(steered(settings({}), 'limit', { acceptDowntime: true, canary: 1 })).toContain(
      'does not support `limit`',
    )
    expect(steered(settings({ state: 'done', before: null }), 'pause')).toBe('no rollout is under way')
    expect(steered(plan, 'pause')).toBe('no rollout is under way')
  })

  test('refuses an OS upgrade during a settings rollout, and a datastore restore during a server’s reboot', () => {
    const { plan, settings, image, agent, server: node } = fixture
    const upgrade = causeOf({ verb: 'upgrade', target: target('good-2'), policy: DEFAULT_ROLLOUT_POLICY })
    expect(execute(settings({}), upgrade)).toBe('a rollout of Kubernetes settings is under way')
    const rotated = plan.members.flatMap(({ id, role }) =>
      role === 'server' ? [{ node: id, sealed: new Uint8Array(4) }] : [],
    )
    const rotate = causeOf({ verb: 'rotate', acceptDowntime: false }, [], { rotated })
    expect(execute(plan, rotate)).toMatchObject({ agentGeneration: 1 })
    expect(execute(plan, { ...rotate, rotated: rotated.slice(1) })).toMatch('servers were added or removed')
    expect(execute(image({ under: [{ node: agent, attempt: 1 }] }), rotate)).toMatch(
      /cannot rotate .* rollout/,
    )
    const restore = causeOf({ verb: 'restore', node, backup: OTHER }, [node])
    expect(execute(withLock(plan, { kind: 'reboot', node, attempt: 5 }), restore)).toContain('lock 5 is held')
    expect(execute(withLock(plan, { kind: 'join', node, attempt: 5 }), restore)).toMatchObject({
      act: { kind: 'reset' },
    })
  })
})
