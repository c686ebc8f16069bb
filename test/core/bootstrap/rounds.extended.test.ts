/** A proposal has room for a limited number of Paxos rounds, which bootstrap must not exceed. */
import { expect, test } from 'vitest'
import { DISCOVERY_GRACE_MS } from '../../../src/core/base/timing.ts'
import { GENESIS_ROUNDS_MAX } from '../../../src/core/plan/genesis.ts'
import { durableSchema } from '../../../src/core/state.ts'
import { type Actor, createWorld, isFormed, statusIn, type TestWorld } from '../harness.ts'

const roundsOf = ({ disk }: Actor): number => disk?.founding.accepted?.layers.length ?? 0
const mostRounds = ({ actors }: TestWorld): number => Math.max(...actors.map(roundsOf))

async function losingAcceptances(count: number, isLostFrom: (sender: Actor, world: TestWorld) => boolean) {
  const world = await createWorld({ count, off: () => true })
  world.drop = (from, _to, { kind }) => kind === 'accepted' && isLostFrom(from, world)
  for (const actor of world.actors) world.switchOn(actor)
  return world
}

test.each([
  ['all machines', () => true],
  ['three machines', (sender: Actor, { actors }: TestWorld) => actors.indexOf(sender) >= 2],
])(
  'five machines form a cluster after the `accepted` messages of %s were lost for 15 minutes',
  async (_, isLostFrom) => {
    const world = await losingAcceptances(5, isLostFrom)
    world.pass(15 * 60_000)
    expect(isFormed(world)).toBe(false)
    expect(mostRounds(world)).toBeLessThanOrEqual(10)
    world.drop = () => false
    world.pass(20_000)
    expect(isFormed(world)).toBe(true)
  },
)

test('another machine takes over within a minute if the candidate of a late round loses power', async () => {
  const world = await losingAcceptances(5, () => true)
  world.pass(300_000)
  const candidates = world.actors.filter(({ state }) => state.bootstrap.candidacy !== null)
  expect(candidates).toHaveLength(1)
  for (const candidate of candidates) world.switchOff(candidate)
  world.drop = () => false
  world.pass(60_000)
  expect(world.actors.filter(({ state }) => state.genesisId !== null)).toHaveLength(4)
})

test('machines whose restarts have used up all rounds keep a readable state, and ask for a reset', async () => {
  const world = await losingAcceptances(3, () => true)
  for (let restarts = 0; restarts < GENESIS_ROUNDS_MAX + 3; restarts++) {
    for (const actor of world.actors) world.restart(actor)
    world.pass(8_000)
  }
  world.pass(DISCOVERY_GRACE_MS + 10_000)
  expect(mostRounds(world)).toBe(GENESIS_ROUNDS_MAX)
  for (const actor of world.actors) {
    expect(durableSchema.safeParse(actor.disk).success).toBe(true)
    const { problems } = statusIn(world, actor)
    expect(problems).toMatchObject([
      { code: 'founding.exhausted', hint: expect.stringContaining('muster reset') },
    ])
  }
})
