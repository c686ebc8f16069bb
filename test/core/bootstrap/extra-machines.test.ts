import { describe, expect, test } from 'vitest'
import { sortedBy } from '../../../src/core/base/codec.ts'
import { BOOTSTRAP_MAJORITY_TIMEOUT_MS, RECORD_TTL_MS } from '../../../src/core/base/timing.ts'
import { nodeRank } from '../../../src/core/plan/genesis.ts'
import { defined } from '../../defined.ts'
import { type Actor, createWorld, genesisIn, statusIn, type TestWorld } from '../harness.ts'

const SETTLE_MS = 10_000
/** The time until the last of seven machines has had its turn as a candidate. */
const RANKS_MS = 9_000

const hasGenesis = ({ state }: Actor): boolean => state.genesisId !== null
const clusterCount = ({ actors }: TestWorld): number =>
  new Set(actors.filter(hasGenesis).map(({ state }) => state.genesisId)).size

/** Creates machines that expect three, and starts the first `running` of them. */
const rack = (count: number, running = count, settleMs = SETTLE_MS): Promise<TestWorld> =>
  createWorld({ count, expect: 3, settings: () => ({ settleMs }), off: (i) => i >= running })

/** Separates the first three machines from the others for this long. */
function partition(world: TestWorld, ms: number): void {
  const side = world.actors.slice(0, 3)
  const healedAt = world.now + ms
  world.drop = (from, to) => world.now < healedAt && side.includes(from) !== side.includes(to)
}

describe('the wait for more machines than expected', () => {
  test.each([
    [2_000, 0],
    [5_000, 5_000],
    [SETTLE_MS, 8_000],
    [3_600_000, 8_000],
  ])('with a `settle` of %i ms lasts %i ms', async (settleMs, waitMs) => {
    const world = await rack(3, 3, settleMs)
    world.until(() => world.actors.every(hasGenesis))
    expect(world.now).toBeGreaterThanOrEqual(waitMs)
    expect(world.now).toBeLessThan(waitMs + 1_000)
  })

  test('lets six machines form one cluster if the link between their two switches is five seconds late', async () => {
    const world = await rack(6, 0)
    partition(world, 5_000)
    for (const actor of world.actors) world.switchOn(actor)
    world.until(() => world.actors.every(hasGenesis))
    expect(genesisIn(world.actor(0)).genesis.members).toHaveLength(6)
  })

  test('restarts with each new machine, but ends after six times `settle`', async () => {
    const world = await rack(11, 0)
    const ranked = sortedBy(world.actors, ({ keys, settings }) =>
      nodeRank(keys.crypto, settings.networkId, keys.id),
    )
    for (const actor of ranked.slice(0, 3)) world.switchOn(actor)
    for (const actor of ranked.slice(3)) {
      world.pass(7_000)
      world.switchOn(actor)
    }
    expect(clusterCount(world)).toBe(0)
    const { waitingFor, problems } = statusIn(world, defined(ranked[0]))
    expect(waitingFor[0]).toContain('any further machines: 11 are here')
    expect(problems).toEqual([])
    world.pass(6 * SETTLE_MS - world.now)
    expect(clusterCount(world)).toBe(1)
  })

  test('does not delay a machine that joins an existing cluster', async () => {
    const world = await rack(4, 3)
    world.until(() => clusterCount(world) === 1)
    world.switchOn(world.actor(3))
    expect(hasGenesis(world.actor(3))).toBe(true)
  })
})

describe('a candidate that knows more machines than expected', () => {
  test('forms no cluster with half of them, and one cluster once the other half answers', async () => {
    const world = await rack(6)
    partition(world, 25_000)
    world.pass(24_000)
    expect(clusterCount(world)).toBe(0)
    world.until(() => world.actors.every(hasGenesis))
    expect(clusterCount(world)).toBe(1)
  })

  test('forms no cluster with a few of many overloaded machines, although the others take over a minute to answer', async () => {
    const world = await rack(16)
    const groupOf = (actor: Actor): number => world.actors.indexOf(actor) % 4
    world.drop = (from, to, { kind }) => kind === 'prepare' && groupOf(from) !== groupOf(to)
    world.pass(1.5 * BOOTSTRAP_MAJORITY_TIMEOUT_MS)
    expect(clusterCount(world)).toBe(0)

    world.drop = () => false
    world.until(() => world.actors.every(hasGenesis))
    expect(clusterCount(world)).toBe(1)
  })

  test('needs more votes if further machines appear during its candidacy', async () => {
    const world = await rack(8, 4)
    const mute = world.actors.slice(3)
    world.drop = (from, _to, { kind }) => mute.includes(from) && ['prepare', 'promise'].includes(kind)
    world.until(() => world.actors.some(({ state }) => state.bootstrap.candidacy?.quorumAt != null))
    for (const actor of world.actors.slice(4)) world.switchOn(actor)
    world.pass(5_000)
    expect(clusterCount(world)).toBe(0)
  })

  test('names the MTU as a possible cause if too few of them answer', async () => {
    const world = await rack(6)
    world.drop = (_from, _to, { kind }) => kind === 'propose'
    world.pass(50_000)
    expect(statusIn(world, world.actor(0)).problems).toMatchObject([
      { code: 'founding.unanswered', hint: expect.stringContaining('MTU') },
    ])
  })

  test('stops counting machines that have vanished', async () => {
    const world = await rack(7)
    for (const actor of world.actors.slice(3)) world.switchOff(actor)
    world.until(() => clusterCount(world) === 1)
    expect(world.now).toBeGreaterThanOrEqual(RECORD_TTL_MS)
    expect(world.now).toBeLessThan(RECORD_TTL_MS + RANKS_MS)
  })

  test.each(['promise', 'accepted'])(
    'waits only for a bounded time if most of them keep gossiping but never send `%s`',
    async (withheld) => {
      const world = await rack(7)
      const fakes = world.actors.slice(3)
      world.drop = (from, _to, { kind }) => fakes.includes(from) && ['prepare', withheld].includes(kind)
      world.until(() => clusterCount(world) === 1)
      expect(world.now).toBeGreaterThan(BOOTSTRAP_MAJORITY_TIMEOUT_MS)
      expect(world.now).toBeLessThan(3 * BOOTSTRAP_MAJORITY_TIMEOUT_MS)
    },
  )
})
