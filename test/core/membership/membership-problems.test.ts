import { expect, test } from 'vitest'
import { digest } from '../../../src/core/base/ids.ts'
import { UNREACHABLE_LOCK_HOLDER_GRACE_MS } from '../../../src/core/base/timing.ts'
import {
  lockHistoryEntry,
  membershipProblems,
  rolloutStepAgeMs,
} from '../../../src/core/membership/membership-problems.ts'
import { beginOsRollout } from '../../../src/core/plan/changes/os.ts'
import { DEFAULT_ROLLOUT_POLICY } from '../../../src/core/plan/os.ts'
import type { Plan } from '../../../src/core/plan/plan.ts'
import { atLeast, defined } from '../../defined.ts'
import { type Actor, formed, leaderOf, planIn, type TestWorld } from '../harness.ts'
import { target } from '../os-harness.ts'

const problemCodes = (world: TestWorld, actor: Actor, changes: Partial<Plan>): string[] =>
  membershipProblems(actor.state, { ...planIn(actor).plan, ...changes }, world.now).map(({ code }) => code)

test('the status does not list a machine as awaiting approval if the machine announces a different cluster ID', async () => {
  const cluster = { admission: 'approve' } as const
  const world = await formed({ count: 4, expect: 3, off: (index) => index === 3, cluster })
  const [server, newcomer] = [leaderOf(world), world.actor(3)]
  world.switchOn(newcomer)
  world.pass(5_000)
  expect(problemCodes(world, server, {})).toEqual(['node.pending'])
  const record = defined(server.state.gossip.records.get(newcomer.id)?.signed.record)
  record.genesis = digest('e'.repeat(64))
  expect(problemCodes(world, server, {})).toEqual([])
})

/** One of three servers has just gone down, and two agents can replace it. */
async function lostServer() {
  const world = await formed({ count: 5, cluster: { servers: 3, promote: 'any' } })
  world.pass(3_000)
  const leader = leaderOf(world)
  const { voters } = planIn(leader).plan
  const lost = defined(world.actors.find((actor) => actor !== leader && voters.includes(actor.id)))
  world.switchOff(lost)
  world.pass(5_000)
  return { world, leader, lost }
}

test('an unreachable server is reported with the problem server.not-replaced if automatic replacement is off, even if agents could replace it', async () => {
  const { world, leader } = await lostServer()
  const { settings } = planIn(leader).plan
  expect(problemCodes(world, leader, {})).toEqual([])
  const never = { ...settings, replaceAfterMs: 0 }
  expect(problemCodes(world, leader, { settings: never })).toEqual(['server.not-replaced'])
})

test('the status shows the actual waiting time when repeated server failures delay a server’s replacement beyond `replace_after`', async () => {
  const { world, leader, lost } = await lostServer()
  const { history } = planIn(leader).plan
  const entry = { index: 1, term: 1, node: lost.id, at: 0, by: null }
  const outage = [
    { ...entry, cause: 'left' },
    { ...entry, cause: 'readmitted' },
    { ...entry, cause: 'readmitted' },
  ]
  const messageAfter = (outages: number): string | undefined => {
    const changes = { history: [...history, ...Array.from({ length: outages }, () => outage).flat()] }
    const { plan } = planIn(leader)
    return membershipProblems(leader.state, { ...plan, ...changes }, world.now)[0]?.message
  }
  expect(messageAfter(0)).toBeUndefined()
  expect(messageAfter(1)).toContain('replaced after 60 minutes of downtime at the earliest')
  expect(messageAfter(2)).toContain('4 hours')
  expect(messageAfter(9)).toContain('72 hours')
})

test('the status reports servers.two if a cluster is down to two servers and no agent can be promoted to server', async () => {
  const world = await formed({ count: 4, cluster: { servers: 3 } })
  world.pass(3_000)
  const leader = leaderOf(world)
  const { members } = planIn(leader).plan
  const removed = members.find(({ id, role }) => role === 'server' && id !== leader.id)
  const left = members.filter((member) => member !== removed)
  const without = (mayServe: boolean) => left.map((member) => ({ ...member, mayServe }))
  expect(problemCodes(world, leader, { members: without(false) })).toEqual(['servers.two'])
  expect(problemCodes(world, leader, { members: without(true) })).toEqual([])
})

test('the status reports servers.one if a cluster is down to one server and fewer than two agents can be promoted to server', async () => {
  const world = await formed({ count: 4, cluster: { servers: 3 } })
  world.pass(3_000)
  const leader = leaderOf(world)
  const { members } = planIn(leader).plan
  const withSpares = (spares: number) => {
    const others = members.filter(({ id }) => id !== leader.id)
    return members.map((member) =>
      member.id === leader.id
        ? member
        : { ...member, role: 'agent' as const, mayServe: others.indexOf(member) < spares },
    )
  }
  expect(problemCodes(world, leader, { members: withSpares(0) })).toEqual(['servers.one'])
  expect(problemCodes(world, leader, { members: withSpares(1) })).toEqual(['servers.one'])
  expect(problemCodes(world, leader, { members: withSpares(2) })).toEqual([])
})

test('in an OS rollout, the status reports an agent’s overdue upgrade as a problem only if the agent is also unreachable', async () => {
  const world = await formed({ count: 5, cluster: { servers: 3 } })
  world.pass(3_000)
  const leader = leaderOf(world)
  const { plan } = planIn(leader)
  const [agent, other] = atLeast(
    2,
    world.actors.filter(({ id }) => !plan.voters.includes(id)),
  )
  const entry = { index: 5, term: 1, cause: 'os-turn', by: null }
  const { wallOffsetMs } = leader.state
  const history = [
    { ...entry, node: agent.id, at: world.now + wallOffsetMs - UNREACHABLE_LOCK_HOLDER_GRACE_MS },
    { ...entry, node: other.id, at: world.now + wallOffsetMs },
  ]
  expect(rolloutStepAgeMs(leader.state, { ...plan, history }, agent.id, world.now)).toBe(
    UNREACHABLE_LOCK_HOLDER_GRACE_MS,
  )
  const os = {
    ...beginOsRollout(plan, { target: target('good-1'), policy: DEFAULT_ROLLOUT_POLICY }, null),
    under: [{ node: agent.id, attempt: 1 }],
  }
  expect(problemCodes(world, leader, { history, os })).toEqual([])
  leader.state.lastSeen.delete(agent.id)
  expect(problemCodes(world, leader, { history, os })).toEqual(['act.ghost'])
})

test('muster takes the disruption lock’s start time from the history entry about the lock holder, not from a later entry about another machine', async () => {
  const world = await formed({ count: 3 })
  const { plan } = planIn(world.actor(0))
  const [node = world.actor(0).id, other = node] = plan.voters
  const entry = { index: 5, term: 1, cause: 'join', at: 1, by: null }
  const history = [
    { ...entry, node },
    { ...entry, node: other, at: 2 },
  ]
  expect(lockHistoryEntry({ ...plan, history, act: { kind: 'join', node, attempt: 2 } })?.at).toBe(1)
})

test('agents with `role: agent` are no spares for an unreachable server, and the hint does not name them', async () => {
  const { world, leader } = await lostServer()
  const { plan } = planIn(leader)
  for (const { id, role } of plan.members) {
    const { record } = defined(leader.state.gossip.records.get(id)).signed
    if (role === 'agent') record.claim = { ...record.claim, serverPreference: 'never' }
  }

  expect(membershipProblems(leader.state, plan, world.now)).toMatchObject([
    { code: 'server.no-spare', hint: expect.stringContaining('add a machine') },
  ])
})
