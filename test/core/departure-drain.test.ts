import { describe, expect, it } from 'vitest'
import { DISCOVERY_GRACE_MS } from '../../src/core/base/timing.ts'
import { mayDrainForReset, previewDeparture, staysDrained } from '../../src/core/departure-drain.ts'
import type { Command } from '../../src/core/plan/commands.ts'
import { isServer, memberOf } from '../../src/core/plan/plan.ts'
import { atLeast, defined } from '../defined.ts'
import { type Actor, followersOf, formed, leaderOf, planIn, runCommand, stepOf } from './harness.ts'
import { agentsOf, reconcile, running } from './k3s-harness.ts'

/** Five machines, of which three are servers. Commands are previewed on a follower, which knows less than the leader. */
async function cluster() {
  const world = await formed({ count: 5 })
  world.pass(5_000)
  const leader = leaderOf(world)
  const [follower, server] = followersOf(world).filter(({ id }) => isServer(planIn(leader).plan, id))
  const [agent, otherAgent] = world.actors.filter(({ id }) => !isServer(planIn(leader).plan, id))
  const preview = (command: Command, at: Actor = defined(follower)) => {
    const { machines, busyAnswer: busy } = previewDeparture(stepOf(world, at), {
      command,
      origin: at.id,
      operator: null,
    })
    return { drained: machines.map(({ id }) => id).sort(), isBusy: busy !== null }
  }
  return {
    world,
    leader,
    preview,
    server: defined(server),
    agent: defined(agent),
    otherAgent: defined(otherAgent),
  }
}

const NOTHING = { drained: [], isBusy: false }

describe('the machines that are drained before a command', () => {
  it('are the reachable targets of a removal or a demotion', async () => {
    const { preview, server, agent } = await cluster()
    expect(preview({ verb: 'remove', node: agent.claim.name })).toEqual({
      drained: [agent.id],
      isBusy: false,
    })
    expect(preview({ verb: 'remove', node: server.id })).toEqual({ drained: [server.id], isBusy: false })
    expect(preview({ verb: 'demote', node: server.id })).toEqual({ drained: [server.id], isBusy: false })
  })

  it('include the replacement, whose Node is deleted when it is renamed', async () => {
    const { preview, agent, otherAgent } = await cluster()
    const { drained } = preview({ verb: 'replace', old: agent.id, new: otherAgent.id })
    expect(drained).toEqual([agent.id, otherAgent.id].sort())
  })

  it('do not include a revoked or an unreachable machine', async () => {
    const { world, preview, agent } = await cluster()
    expect(preview({ verb: 'revoke', node: agent.id })).toEqual(NOTHING)
    world.switchOff(agent)
    world.pass(30_000)
    expect(preview({ verb: 'remove', node: agent.id })).toEqual(NOTHING)
  })

  it('are none if the command is unauthorised, mistyped or impossible', async () => {
    const { preview, agent, otherAgent } = await cluster()
    expect(preview({ verb: 'remove', node: agent.id }, otherAgent)).toEqual(NOTHING)
    expect(preview({ verb: 'remove', node: 'nobody' })).toEqual(NOTHING)
    expect(preview({ verb: 'demote', node: agent.id })).toEqual(NOTHING)
  })

  it('are none on a blocked machine, whose plan may be outdated', async () => {
    const { preview, server, agent } = await cluster()
    server.state.blocked = { code: 'node.removed', message: '', hint: '' }
    expect(preview({ verb: 'remove', node: agent.id }, server)).toEqual(NOTHING)
  })

  it('are none if the quorum needs the server', async () => {
    const { world, leader, preview, server } = await cluster()
    world.switchOff(server)
    world.pass(30_000)
    expect(preview({ verb: 'remove', node: leader.id })).toEqual(NOTHING)
  })

  it('must wait while another machine holds the disruption lock', async () => {
    const { world, leader, preview, server } = await cluster()
    runCommand(world, server, { verb: 'act-run', node: server.id, acceptDowntime: false })
    world.pass(1_000)
    expect(preview({ verb: 'demote', node: leader.id })).toEqual({ drained: [leader.id], isBusy: true })
  })

  it('are none if the removal is under way, so that the leader can recognise a repeated command', async () => {
    const { world, leader, preview, server } = await cluster()
    runCommand(world, leader, { verb: 'demote', node: server.id })
    expect(preview({ verb: 'demote', node: server.id }, leader)).toEqual(NOTHING)
  })

  it('are none if the command is unauthorised and would also have to wait', async () => {
    const { world, leader, preview, server, agent } = await cluster()
    runCommand(world, server, { verb: 'act-run', node: server.id, acceptDowntime: false })
    world.switchOff(server)
    world.pass(10_000)
    expect(preview({ verb: 'demote', node: leader.id }).isBusy).toBe(true)
    expect(preview({ verb: 'demote', node: leader.id }, agent)).toEqual(NOTHING)
  })
})

describe('`muster reset`', () => {
  it('does not drain the only machine, whose pods have nowhere to go', async () => {
    const world = await formed({ count: 1 })
    world.pass(DISCOVERY_GRACE_MS)
    expect(mayDrainForReset(stepOf(world, leaderOf(world)))).toBe(false)
  })

  it('does not drain without a leader', async () => {
    const { world, agent } = await cluster()
    world.pass(DISCOVERY_GRACE_MS)
    expect(mayDrainForReset(stepOf(world, agent))).toBe(true)
    Object.assign(agent.state.replication, { leader: null })
    expect(mayDrainForReset(stepOf(world, agent))).toBe(false)
  })

  it('drains only after the daemon has had time to find a machine with a copy of its disk', async () => {
    const { world, agent } = await cluster()
    world.switchOff(agent)
    world.switchOn(agent)
    world.until(() => agent.state.replication.leader !== null)
    expect(mayDrainForReset(stepOf(world, agent))).toBe(false)
    world.pass(DISCOVERY_GRACE_MS)
    expect(mayDrainForReset(stepOf(world, agent))).toBe(true)
    agent.state.blocked = { code: 'node.removed', message: '', hint: '' }
    expect(mayDrainForReset(stepOf(world, agent))).toBe(false)
  })
})

describe('a drained server', () => {
  it('stays drained on request and during its demotion, but not afterwards', async () => {
    const { world, leader, server } = await cluster()
    const { plan } = planIn(leader)
    const member = defined(memberOf(plan, server.id))
    expect(staysDrained(plan, member, 0)).toBe(true)
    expect(staysDrained(plan, member, 30_000)).toBe(false)
    expect(staysDrained(plan, { ...member, name: 'former-name' }, 0)).toBe(false)

    runCommand(world, leader, { verb: 'demote', node: server.id })
    expect(staysDrained(planIn(leader).plan, member, 30_000)).toBe(true)
    world.until(() => !isServer(planIn(leader).plan, server.id))
    expect(staysDrained(planIn(leader).plan, member, 0)).toBe(false)
  })
})

describe('a drained replacement', () => {
  it('is not drained again by the removal of another machine', async () => {
    const world = await running({ count: 6 })
    const leader = leaderOf(world)
    const [old, successor, other] = atLeast(3, agentsOf(world))
    reconcile(world, () => ({ nodes: [{ name: old.claim.name, ready: true, version: null }] }))
    runCommand(world, leader, { verb: 'replace', old: old.id, new: successor.id })

    const command = { verb: 'remove', node: other.id } as const
    const { machines } = previewDeparture(stepOf(world, leader), {
      command,
      origin: leader.id,
      operator: null,
    })
    expect(machines.map(({ id }) => id)).toEqual([other.id])
  })

  it('returns to service if the Node whose name it awaits is never deleted', async () => {
    const world = await running({ count: 5 })
    const leader = leaderOf(world)
    const [old, successor] = atLeast(2, agentsOf(world))
    const member = defined(memberOf(planIn(leader).plan, successor.id))
    reconcile(world, () => ({ nodes: [{ name: old.claim.name, ready: true, version: null }] }))
    runCommand(world, leader, { verb: 'replace', old: old.id, new: successor.id })
    expect(staysDrained(planIn(leader).plan, member, 60_000)).toBe(true)
    expect(staysDrained(planIn(leader).plan, member, 10 * 60_000)).toBe(false)
  })
})
