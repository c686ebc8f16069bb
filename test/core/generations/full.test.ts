import { expect, test } from 'vitest'
import { type NodeId, nodeId } from '../../../src/core/base/ids.ts'
import { VOTER_CHANGES_MAX } from '../../../src/core/base/timing.ts'
import { generationStatement } from '../../../src/core/generations/generation.ts'
import { describeNextServerChange } from '../../../src/core/membership/server-replacement.ts'
import { planStatement, type VoterChange } from '../../../src/core/plan/plan.ts'
import { defined } from '../../defined.ts'
import { type Actor, createWorld, leaderOf, planIn, type TestWorld } from '../harness.ts'
import { answerTo, generationIn, problemsIn, proposed, settled, survey } from './lost-quorum.ts'

/** Returns four machines, one of which replaced a server, with a validly signed history of these voter sets. */
async function withVoterHistory(
  between: (voters: NodeId[]) => NodeId[][],
  operators: readonly NodeId[] = [],
): Promise<TestWorld> {
  const cluster = { servers: 3, replaceAfterMs: 10_000, promote: 'any', operators } as const
  const world = await settled({ count: 4, cluster })
  const { voters: first, members } = planIn(leaderOf(world)).plan
  runCommand(world, { verb: 'promote', node: members.find(({ role }) => role === 'agent')?.id })
  const demoted = serversIn(world).find((actor) => actor !== leaderOf(world) && first.includes(actor.id))
  runCommand(world, { verb: 'demote', node: demoted?.id })
  world.until(() => serversIn(world).length === 3)
  // This command changes no voters. The test fabricates the chain of voter changes.
  runCommand(world, { verb: 'config', settings: { replaceAfterMs: 9_000 }, acceptDowntime: false })
  const { plan, base, term } = planIn(leaderOf(world))
  const chain: VoterChange[] = []
  for (const voters of [...between([...first]), plan.voters]) {
    const before = chain.at(-1)?.voters ?? first
    const at = { term, index: chain.length + 1 }
    const signatures = world.actors
      .filter(({ id }) => before.includes(id) || voters.includes(id))
      .map(({ id, keys: { crypto } }) => ({
        node: id,
        signature: crypto.sign(
          planStatement(crypto, plan.era, { outgoing: before, incoming: voters }, at, base, base),
        ),
      }))
    chain.push({ ...at, plan: base, base, voters, signatures })
  }
  for (const { state } of world.actors) {
    const { certified } = state.durable
    if (certified !== null) state.durable = { ...state.durable, certified: { ...certified, chain } }
  }
  return world
}

/** Reaches the limit of voter changes, without repeating a voter set. */
const withFullHistory = (operators: readonly NodeId[] = []): Promise<TestWorld> =>
  withVoterHistory(
    (voters) => Array.from({ length: VOTER_CHANGES_MAX - 1 }, (_, i) => [...voters, nodeId(`another-${i}`)]),
    operators,
  )

const runCommand = (world: TestWorld, command: object) => {
  const given = { request: `at ${world.now}`, who: 'ann', why: null, operator: null }
  world.dispatch(leaderOf(world), { kind: 'command', command: command as never, ...given })
  world.pass(5_000)
}

const serversIn = (world: TestWorld): Actor[] =>
  world.actors.filter(({ id }) => planIn(leaderOf(world)).plan.voters.includes(id))

test('a cluster stops replacing servers, but still accepts settings changes, once its history of server changes is full (era.full)', async () => {
  const world = await withFullHistory()
  const { voters, members } = planIn(leaderOf(world)).plan
  const agent = defined(members.find(({ role }) => role === 'agent'))
  const dead = defined(serversIn(world).find((actor) => actor !== leaderOf(world)))
  expect(problemsIn(world, leaderOf(world))).toContain('era.full')
  runCommand(world, { verb: 'promote', node: agent.name })
  runCommand(world, { verb: 'demote', node: dead.id })
  world.switchOff(dead)
  world.pass(60_000)
  const leader = leaderOf(world)
  const { plan } = planIn(leader)
  expect(plan).toMatchObject({ voters, act: null })
  const step = { now: world.now, state: leader.state, crypto: leader.keys.crypto, effects: [], dirty: false }
  expect(describeNextServerChange(step, plan)).toBeNull()
  runCommand(world, { verb: 'config', settings: { admission: 'approve' }, acceptDowntime: false })
  expect(planIn(leader).plan.settings.admission).toBe('approve')
})

test('repeatedly removing and adding the same server does not fill the cluster’s limited history of server changes (era.full)', async () => {
  const world = await withVoterHistory((voters) =>
    Array.from({ length: VOTER_CHANGES_MAX - 1 }, (_, i) => (i % 2 === 0 ? voters.slice(1) : voters)),
  )
  const offline = defined(world.actors.find(({ id }) => !planIn(leaderOf(world)).plan.voters.includes(id)))
  world.switchOff(offline)
  runCommand(world, { verb: 'config', settings: { admission: 'approve' }, acceptDowntime: false })
  expect(planIn(leaderOf(world)).chain).toHaveLength(2)
  expect(problemsIn(world, leaderOf(world))).not.toContain('era.full')
  // The shortened chain proves the plan to a node that knows only the initial voters.
  world.switchOn(offline)
  world.until(() => planIn(offline).plan.settings.admission === 'approve')
  expect(planIn(offline).chain).toHaveLength(2)
})

test('confirming `muster recover` on every server starts a new cluster generation, which clears a full history of server changes (era.full)', async () => {
  const world = await withFullHistory()
  const servers = serversIn(world)
  const before = generationIn(leaderOf(world))
  for (const server of servers) {
    const found = proposed(survey(world, server))
    expect(found.survivors).toHaveLength(3)
    expect(answerTo(world, server, found.id)).toMatchObject({ ok: true })
  }
  world.until(() =>
    servers.every((server) => generationIn(server) !== before && server.state.replication.leader !== null),
  )
  expect(planIn(leaderOf(world)).chain).toEqual([])
  expect(problemsIn(world, leaderOf(world))).not.toContain('era.full')
  const demoted = servers.find((server) => server !== leaderOf(world))
  runCommand(world, { verb: 'demote', node: demoted?.id })
  world.until(() => planIn(leaderOf(world)).chain.length > 0)
})

test('`muster recover` with an operator key moves all machines to a new cluster generation if the history of server changes is full (era.full)', async () => {
  const operator = (await createWorld({ count: 1, off: () => true })).actor(0)
  const world = await withFullHistory([operator.id])
  const leader = leaderOf(world)
  const { id } = proposed(survey(world, leader))
  const signature = operator.keys.crypto.sign(generationStatement(id))
  expect(answerTo(world, leader, id, { operator: operator.id, signature })).toMatchObject({ ok: true })
  world.until(() => world.actors.every((actor) => generationIn(actor) === id))
})
