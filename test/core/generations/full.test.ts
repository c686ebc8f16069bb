import { expect, test } from 'vitest'
import { type NodeId, nodeId } from '../../../src/core/base/ids.ts'
import { VOTER_CHANGES_MAX } from '../../../src/core/base/timing.ts'
import { generationStatement } from '../../../src/core/generations/generation.ts'
import { serversChange } from '../../../src/core/membership/server-replacement.ts'
import { planStatement, type VoterChange } from '../../../src/core/plan/plan.ts'
import { type Actor, type Cast, cast, leaderOf, planIn } from '../harness.ts'
import { answerTo, generationIn, problemsIn, proposed, settled, survey } from './lost-quorum.ts'

/** Returns four machines, one of which replaced a server, with a validly signed history of these voter sets. */
async function after(
  between: (voters: NodeId[]) => NodeId[][],
  operators: readonly NodeId[] = [],
): Promise<Cast> {
  const cluster = { servers: 3, replaceAfterMs: 10_000, promote: 'any', operators } as const
  const stage = await settled({ count: 4, cluster })
  const { voters: first, members } = planIn(leaderOf(stage)).plan
  give(stage, { verb: 'promote', node: members.find(({ role }) => role === 'agent')?.id })
  const demoted = serversIn(stage).find((actor) => actor !== leaderOf(stage) && first.includes(actor.id))
  give(stage, { verb: 'demote', node: demoted?.id })
  stage.until(() => serversIn(stage).length === 3)
  // This command changes no voters. The test fabricates the chain of voter changes.
  give(stage, { verb: 'config', settings: { replaceAfterMs: 9_000 }, acceptDowntime: false })
  const { plan, base, term } = planIn(leaderOf(stage))
  const chain: VoterChange[] = []
  for (const voters of [...between([...first]), plan.voters]) {
    const before = chain.at(-1)?.voters ?? first
    const at = { term, index: chain.length + 1 }
    const signatures = stage.actors
      .filter(({ id }) => before.includes(id) || voters.includes(id))
      .map(({ id, keys: { crypto } }) => ({
        node: id,
        signature: crypto.sign(
          planStatement(crypto, plan.era, { outgoing: before, incoming: voters }, at, base, base),
        ),
      }))
    chain.push({ ...at, plan: base, base, voters, signatures })
  }
  for (const { state } of stage.actors) {
    const { certified } = state.durable
    if (certified !== null) state.durable = { ...state.durable, certified: { ...certified, chain } }
  }
  return stage
}

/** Reaches the limit of voter changes, without repeating a voter set. */
const full = (operators: readonly NodeId[] = []): Promise<Cast> =>
  after(
    (voters) => Array.from({ length: VOTER_CHANGES_MAX - 1 }, (_, i) => [...voters, nodeId(`another-${i}`)]),
    operators,
  )

const give = (stage: Cast, command: object) => {
  const given = { request: `at ${stage.now}`, who: 'ann', why: null, operator: null }
  stage.tell(leaderOf(stage), { kind: 'command', command: command as never, ...given })
  stage.pass(5_000)
}

const serversIn = (stage: Cast): Actor[] =>
  stage.actors.filter(({ id }) => planIn(leaderOf(stage)).plan.voters.includes(id))

test('a cluster at the limit of voter changes replaces no server, but accepts other changes', async () => {
  const stage = await full()
  const { voters, members } = planIn(leaderOf(stage)).plan
  const agent = members.find(({ role }) => role === 'agent')
  const dead = serversIn(stage).find((actor) => actor !== leaderOf(stage))
  if (agent === undefined || dead === undefined) throw new Error('other roles')
  expect(problemsIn(stage, leaderOf(stage))).toContain('era.full')
  give(stage, { verb: 'promote', node: agent.name })
  give(stage, { verb: 'demote', node: dead.id })
  stage.switchOff(dead)
  stage.pass(60_000)
  const leader = leaderOf(stage)
  const { plan } = planIn(leader)
  expect(plan).toMatchObject({ voters, act: null })
  const step = { now: stage.now, state: leader.state, crypto: leader.keys.crypto, effects: [], dirty: false }
  expect(serversChange(step, plan)).toBeNull()
  give(stage, { verb: 'config', settings: { admission: 'approve' }, acceptDowntime: false })
  expect(planIn(leader).plan.settings.admission).toBe('approve')
})

test('repeatedly removing and adding the same server does not exhaust the limit of voter changes', async () => {
  const stage = await after((voters) =>
    Array.from({ length: VOTER_CHANGES_MAX - 1 }, (_, i) => (i % 2 === 0 ? voters.slice(1) : voters)),
  )
  const sleeper = stage.actors.find(({ id }) => !planIn(leaderOf(stage)).plan.voters.includes(id))
  if (sleeper === undefined) throw new Error('no agent')
  stage.switchOff(sleeper)
  give(stage, { verb: 'config', settings: { admission: 'approve' }, acceptDowntime: false })
  expect(planIn(leaderOf(stage)).chain).toHaveLength(2)
  expect(problemsIn(stage, leaderOf(stage))).not.toContain('era.full')
  // The shortened chain proves the plan to a node that knows only the initial voters.
  stage.switchOn(sleeper)
  stage.until(() => planIn(sleeper).plan.settings.admission === 'approve')
  expect(planIn(sleeper).chain).toHaveLength(2)
})

test('at the limit of voter changes, confirming recovery on each server starts a new cluster generation', async () => {
  const stage = await full()
  const servers = serversIn(stage)
  const before = generationIn(leaderOf(stage))
  for (const server of servers) {
    const found = proposed(survey(stage, server))
    expect(found.survivors).toHaveLength(3)
    expect(answerTo(stage, server, found.id)).toMatchObject({ ok: true })
  }
  stage.until(() =>
    servers.every((server) => generationIn(server) !== before && server.state.replication.leader !== null),
  )
  expect(planIn(leaderOf(stage)).chain).toEqual([])
  expect(problemsIn(stage, leaderOf(stage))).not.toContain('era.full')
  const demoted = servers.find((server) => server !== leaderOf(stage))
  give(stage, { verb: 'demote', node: demoted?.id })
  stage.until(() => planIn(leaderOf(stage)).chain.length > 0)
})

test('at the limit of voter changes, an operator-signed recovery on the leader moves all machines to a new generation', async () => {
  const operator = (await cast({ count: 1, off: () => true })).actor(0)
  const stage = await full([operator.id])
  const leader = leaderOf(stage)
  const { id } = proposed(survey(stage, leader))
  const signature = operator.keys.crypto.sign(generationStatement(id))
  expect(answerTo(stage, leader, id, { operator: operator.id, signature })).toMatchObject({ ok: true })
  stage.until(() => stage.actors.every((actor) => generationIn(actor) === id))
})
