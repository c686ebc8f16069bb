import { describe, expect, test } from 'vitest'
import { digest, type NodeId, nodeId } from '../../../src/core/base/ids.ts'
import type { SignedRecord } from '../../../src/core/base/record.ts'
import type { CommandChange } from '../../../src/core/plan/change-schema.ts'
import { applyChangeOrRefuse } from '../../../src/core/plan/changes.ts'
import { COMMAND_WINDOW_COMMITS, type Command } from '../../../src/core/plan/commands.ts'
import { memberOf, type Plan, planSchema } from '../../../src/core/plan/plan.ts'
import { defined } from '../../defined.ts'
import { formed, leaderOf, planIn } from '../harness.ts'

const INDEX = 90
let commandCount = 0

/** Returns three servers, an agent, and a machine that has not been admitted. */
async function setUp() {
  const off = (index: number): boolean => index === 4
  const world = await formed({ count: 5, expect: 4, cluster: { servers: 3, admission: 'approve' }, off })
  const waiting = world.actor(4)
  world.switchOn(waiting)
  world.pass(1_000)
  const record = defined(waiting.state.gossip.records.get(waiting.id)?.signed)
  const { plan } = planIn(leaderOf(world))
  const agent = defined(plan.members.find(({ role }) => role === 'agent'))
  const server = defined(plan.members.find(({ role, id }) => role === 'server' && id !== leaderOf(world).id))
  const { crypto } = leaderOf(world).keys
  const causeOf = (
    command: Command,
    targets: readonly NodeId[],
    records: readonly SignedRecord[] = [],
    index = INDEX,
  ): CommandChange => {
    commandCount += 1
    const ordered = {
      id: digest(`command ${commandCount}`),
      command,
      origin: server.id,
      index,
      who: 'root',
      why: null,
    }
    return {
      kind: 'command',
      ordered: { ...ordered, operator: null },
      targets: [...targets],
      records: [...records],
      sealed: null,
      before: null,
      rotated: [],
    }
  }
  const result = (to: Plan, what: CommandChange, index = INDEX) =>
    applyChangeOrRefuse(crypto, to, { what, by: leaderOf(world).id, term: 1, index, at: 3 })
  const executed = (to: Plan, what: CommandChange, index = INDEX): Plan => {
    const next = result(to, what, index)
    if (next === null || 'refused' in next) throw new Error(next?.refused ?? 'it does not follow')
    return next
  }
  return { plan, agent, server, record, causeOf, result, executed }
}

describe('`muster node replace`', () => {
  test('makes the replacement agent eligible for promotion if the replaced machine is a server', async () => {
    const { plan, agent, server, causeOf, executed } = await setUp()
    const members = plan.members.map((member) =>
      member.id === agent.id ? { ...member, mayServe: false } : member,
    )
    const next = executed(
      { ...plan, members },
      causeOf({ verb: 'replace', old: server.id, new: agent.id }, [server.id, agent.id]),
    )
    expect(memberOf(next, agent.id)).toMatchObject({ role: 'agent', mayServe: true })
    expect(next.act).toMatchObject({ kind: 'remove', node: server.id, why: 'replaced', successor: agent.id })
  })

  test('admits a machine that awaits approval if the operator names that machine as a server’s replacement', async () => {
    const { plan, server, record, causeOf, executed } = await setUp()
    const { id } = record.record
    const next = executed(
      plan,
      causeOf({ verb: 'replace', old: server.id, new: id }, [server.id, id], [record]),
    )
    expect(memberOf(next, id)).toMatchObject({ role: 'agent', mayServe: true })
    expect(next.nextAddress).toBe(plan.nextAddress + 1)
  })

  test('makes the new machine ineligible to become a server if the replaced agent was ineligible', async () => {
    const { plan, agent, record, causeOf, executed } = await setUp()
    const members = plan.members.map((member) =>
      member.id === agent.id ? { ...member, mayServe: false } : member,
    )
    const { id } = record.record
    const next = executed(
      { ...plan, members },
      causeOf({ verb: 'replace', old: agent.id, new: id }, [agent.id, id], [record]),
    )
    expect(memberOf(next, id)).toMatchObject({ role: 'agent', mayServe: false })
    expect(next.departed).toMatchObject([{ id: agent.id, why: 'replaced', successor: id }])
  })

  test.each(['itself', 'a server'] as const)(
    'refuses to replace an agent with %s, because the replacement must be another agent',
    async (how) => {
      const { plan, agent, server, causeOf, result } = await setUp()
      const by = how === 'itself' ? agent.id : server.id
      expect(
        result(plan, causeOf({ verb: 'replace', old: agent.id, new: by }, [agent.id, by])),
      ).toMatchObject({
        refused: expect.stringMatching(/only an agent/),
      })
    },
  )
})

describe('an operator’s command to change the cluster', () => {
  test('is refused if the leader’s proposal applies it to a node other than the one that the operator named', async () => {
    const { plan, agent, server, causeOf, result } = await setUp()
    for (const word of [agent.name, agent.id.slice(0, 6)]) {
      expect(result(plan, causeOf({ verb: 'remove', node: word }, [agent.id]))).toHaveProperty('departed')
      expect(result(plan, causeOf({ verb: 'remove', node: word }, [server.id]))).toHaveProperty('refused')
    }
  })

  test('is refused as expired if the plan has changed more than 64 times since the command was issued', async () => {
    const { plan, agent, causeOf, result } = await setUp()
    const remove = (index: number) => causeOf({ verb: 'remove', node: agent.id }, [agent.id], [], index)
    expect(result(plan, remove(INDEX))).toHaveProperty('departed')
    expect(result(plan, remove(INDEX - COMMAND_WINDOW_COMMITS))).toHaveProperty('departed')
    expect(result(plan, remove(INDEX - COMMAND_WINDOW_COMMITS - 1))).toHaveProperty('refused')
    expect(result(plan, remove(INDEX + 1))).toHaveProperty('refused')
  })

  test('is refused as a duplicate if the plan records that a command with the same ID has already run', async () => {
    const { plan, agent, causeOf, executed, result } = await setUp()
    const approve = causeOf({ verb: 'approve', node: agent.id, as: 'server' }, [agent.id])
    const members = plan.members.map((member) =>
      member.id === agent.id ? { ...member, mayServe: false } : member,
    )
    const once = executed({ ...plan, members }, approve)
    expect(memberOf(once, agent.id)?.mayServe).toBe(true)
    expect(once.commands).toEqual([...plan.commands, { id: approve.ordered.id, index: INDEX }])
    expect(result({ ...once, members }, approve)).toMatchObject({
      refused: 'this command was already carried out',
    })
    const late = INDEX + COMMAND_WINDOW_COMMITS
    const another = causeOf({ verb: 'remove', node: agent.id }, [agent.id], [], late)
    expect(executed(once, another, late).commands.map(({ index }) => index)).toEqual([INDEX, late])
    const later = { ...another, ordered: { ...another.ordered, index: late + 1 } }
    expect(executed(once, later, late + 1).commands.map(({ index }) => index)).toEqual([late + 1])
  })

  test('is refused if it would approve an existing server as a server, or an existing agent as an agent', async () => {
    const { plan, agent, server, causeOf, result } = await setUp()
    for (const [id, as] of [
      [server.id, 'server'],
      [agent.id, 'agent'],
    ] as const) {
      expect(result(plan, causeOf({ verb: 'approve', node: id, as }, [id]))).toHaveProperty('refused')
    }
  })
})

describe('`muster node revoke`', () => {
  test('makes the cluster require an operator’s approval for all nodes that join later', async () => {
    const { plan, agent, causeOf, executed } = await setUp()
    const open: Plan = { ...plan, settings: { ...plan.settings, admission: 'open', maxNodes: 7 } }
    const next = executed(open, causeOf({ verb: 'revoke', node: agent.id }, [agent.id]))
    expect(next.settings).toEqual({ ...open.settings, admission: 'approve' })
    const kept = { ...next, commands: plan.commands }
    expect(planSchema.parse(kept)).toEqual(kept)
    expect(next.act).toBeNull()
    expect(next.departed).toMatchObject([
      { id: agent.id, why: 'revoked', server: false, address: agent.address },
    ])
  })

  test('marks a server as revoked without restarting its removal if the server is already being removed', async () => {
    const { plan, server, causeOf, executed } = await setUp()
    const leaving = executed(plan, causeOf({ verb: 'remove', node: server.id }, [server.id]))
    const next = executed(leaving, causeOf({ verb: 'revoke', node: server.id }, [server.id]))
    expect(next.act).toEqual({ ...leaving.act, why: 'revoked' })
    expect(next.acts).toBe(leaving.acts)
    expect(next.voters).toContain(server.id)
    expect(next.departed).toMatchObject([{ id: server.id, why: 'revoked', server: true }])
  })

  test('marks a former member as revoked, and leaves the rest of that member’s record in the plan unchanged', async () => {
    const { plan, agent, server, causeOf, executed } = await setUp()
    const successor = nodeId('successor')
    const gone = {
      id: agent.id,
      name: 'old-name',
      address: '10.1.2.3',
      why: 'removed' as const,
      server: true,
      generation: 0,
      successor,
      freed: null,
    }
    const members = plan.members.filter(({ id }) => id !== agent.id)
    const next = executed(
      { ...plan, members, departed: [gone] },
      causeOf({ verb: 'revoke', node: agent.id }, [agent.id]),
    )
    expect(next.departed).toEqual([{ ...gone, why: 'revoked' }])
    expect(next.act).toBeNull()
    expect(memberOf(next, server.id)).toBeDefined()
  })
})
