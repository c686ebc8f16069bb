import { describe, expect, test } from 'vitest'
import { DOWNTIME_GAP_MAX_MS, DOWNTIME_SAVE_INTERVAL_MS } from '../../../src/core/base/timing.ts'
import { downtimeMs } from '../../../src/core/membership/downtime.ts'
import { defined } from '../../defined.ts'
import { type Actor, followersOf, formed, isFormed, leaderOf, planIn, type TestWorld } from '../harness.ts'

const MINUTE = 60_000
const GRACE = 20 * MINUTE

/** Returns a cluster with two spare agents, in which one server is off. */
async function withOneLost(servers: 3 | 5): Promise<{ world: TestWorld; lost: Actor }> {
  const cluster = { servers, promote: 'any', replaceAfterMs: GRACE } as const
  const world = await formed({ count: servers + 2, cluster })
  world.pass(10_000)
  const lost = defined(followersOf(world)[0])
  world.switchOff(lost)
  return { world, lost }
}

const isVoter = (world: TestWorld, { id }: Actor): boolean => {
  const on = world.actors.filter((actor) => actor.isOn)
  return on.every((actor) => planIn(actor).plan.voters.includes(id))
}
function minutesUntilRemoved(world: TestWorld, lost: Actor): number {
  const from = world.now
  while (isVoter(world, lost) && world.now - from < 2 * GRACE) world.pass(5_000)
  return (world.now - from) / MINUTE
}
const powerCycle = (world: TestWorld, actor: Actor, ms: number): void => {
  world.switchOff(actor)
  world.pass(ms)
  world.switchOn(actor)
  world.until(() => isFormed(world))
}

describe('the countdown to replacing an unreachable server', () => {
  test('continues after a leader change', async () => {
    const { world, lost } = await withOneLost(5)
    world.pass(15 * MINUTE)
    world.switchOff(leaderOf(world))
    const minutes = minutesUntilRemoved(world, lost)
    expect(minutes).toBeGreaterThan(4.5)
    expect(minutes).toBeLessThan(6)
  })

  test('resumes where it stopped after all other machines were powered off for four minutes', async () => {
    const { world, lost } = await withOneLost(3)
    world.pass(15 * MINUTE)
    for (const actor of world.actors) if (actor.isOn) world.switchOff(actor)
    world.pass(4 * MINUTE)
    for (const actor of world.actors) if (actor !== lost) world.switchOn(actor)
    world.until(() => isFormed(world))
    const minutes = minutesUntilRemoved(world, lost)
    expect(minutes).toBeGreaterThan(4.5)
    expect(minutes).toBeLessThan(5 + (2 * DOWNTIME_SAVE_INTERVAL_MS) / MINUTE)
  })

  test('restarts if the server briefly came back while the leader was powered off', async () => {
    const { world, lost } = await withOneLost(3)
    world.pass(19 * MINUTE)
    const leader = leaderOf(world)
    world.switchOff(leader)
    world.switchOn(lost)
    world.pass(MINUTE)
    world.switchOff(lost)
    world.switchOn(leader)
    world.until(() => isFormed(world))
    const minutes = minutesUntilRemoved(world, lost)
    expect(minutes).toBeGreaterThan(19)
    expect(minutes).toBeLessThan(21)
  })

  test('restarts if the leader was powered off for over ten minutes', async () => {
    const { world, lost } = await withOneLost(3)
    world.pass(15 * MINUTE)
    const leader = leaderOf(world)
    powerCycle(world, leader, DOWNTIME_GAP_MAX_MS + MINUTE)
    world.pass(1_000)
    expect(downtimeMs(leader.state, lost.id, world.now)).toBeLessThan(MINUTE)
  })
})

test('the timer for replacing an unreachable server pauses while the cluster has no leader', async () => {
  const { world, lost } = await withOneLost(3)
  world.pass(5 * MINUTE)
  const leader = leaderOf(world)
  const other = defined(followersOf(world)[0])
  const before = downtimeMs(other.state, lost.id, world.now) ?? 0
  expect(before).toBeGreaterThan(4.5 * MINUTE)
  powerCycle(world, leader, 3 * MINUTE)
  world.pass(1_000)
  const after = downtimeMs(other.state, lost.id, world.now) ?? 0
  expect(after).toBeGreaterThanOrEqual(before)
  expect(after).toBeLessThan(before + MINUTE)
})
