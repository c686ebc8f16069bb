import { expect, test } from 'vitest'
import { sortedBy } from '../../../src/core/base/codec.ts'
import { CANDIDATE_STAGGER_DELAY_MS } from '../../../src/core/base/timing.ts'
import { eligibleBootstrapMembers } from '../../../src/core/bootstrap/bootstrap.ts'
import { nodeRank } from '../../../src/core/plan/genesis.ts'
import { defined } from '../../defined.ts'
import { type Actor, createWorld, type TestWorld } from '../harness.ts'

const MACHINES = 40
const SETTINGS = { settleMs: 10_000 }

const isCandidate = ({ state }: Actor): boolean => state.bootstrap.candidacy !== null
const hasGenesis = ({ state }: Actor): boolean => state.genesisId !== null
const ranked = ({ actors }: TestWorld): Actor[] =>
  sortedBy(actors, ({ keys, settings }) => nodeRank(keys.crypto, settings.networkId, keys.id))
const sentCount = ({ outbox }: Actor, kind: string): number =>
  outbox.filter(({ message }) => message.kind === kind).length

test('a candidate that needs ten seconds to reach forty machines gets no rival, and repeats its requests rarely', async () => {
  const world = await createWorld({ count: MACHINES, settings: () => SETTINGS })
  world.drop = (_from, _to, { kind }) => kind === 'promise'
  world.until(() => world.actors.some(isCandidate))
  world.pass(10_000)
  world.drop = () => false
  world.until(() => world.actors.every(hasGenesis))

  const requestCounts = world.actors.map((actor) => sentCount(actor, 'prepare')).filter((count) => count > 0)
  expect(requestCounts).toHaveLength(1)
  expect(requestCounts[0]).toBeLessThan(10 * MACHINES)
})

test('agent-only machines that rank before the first candidate get no extra time', async () => {
  const ranking = await createWorld({ count: MACHINES, off: () => true })
  const server = ranking.actors.indexOf(defined(ranked(ranking)[4]))
  const preferenceOf = (index: number) =>
    ({ serverPreference: index === server ? 'neutral' : 'never' }) as const
  const world = await createWorld({
    count: MACHINES,
    settings: (index) => ({ ...SETTINGS, ...preferenceOf(index) }),
    claim: preferenceOf,
  })

  world.until(() => world.actors.some(hasGenesis))
  expect(world.now).toBeLessThan(SETTINGS.settleMs + 4 * CANDIDATE_STAGGER_DELAY_MS)
})

test('a candidate dials the machines that it knows only from gossip', async () => {
  const world = await createWorld({ count: 16, settings: () => SETTINGS })
  const [first, second] = ranked(world)
  const [candidate, distant] = [defined(first), defined(second)]
  world.dispatch(candidate, { kind: 'disconnected', peer: distant.id })

  world.until(() => hasGenesis(candidate))
  expect(candidate.effects.filter(({ kind }) => kind === 'dial')).toMatchObject([{ peer: distant.id }])
})

test('forty machines that wait for more renew their records and gossip less often, but keep counting each other', async () => {
  const world = await createWorld({ count: MACHINES, expect: 100 })
  const actor = world.actor(0)
  world.pass(10_000)
  const before = { digests: sentCount(actor, 'digest'), seq: actor.state.gossip.seq }
  world.switchOff(world.actor(1))

  world.pass(40_000)
  expect(sentCount(actor, 'digest') - before.digests).toBeLessThanOrEqual(10)
  expect(actor.state.gossip.seq - before.seq).toBe(2)
  expect(eligibleBootstrapMembers(actor.state, world.now)).toHaveLength(MACHINES)
  world.pass(20_000)
  expect(eligibleBootstrapMembers(actor.state, world.now)).toHaveLength(MACHINES - 1)
})
