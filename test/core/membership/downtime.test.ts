import { describe, expect, test } from 'vitest'
import { DOWNTIME_GAP_MAX_MS, DOWNTIME_SAVE_MS } from '../../../src/core/base/timing.ts'
import { downtimeMs } from '../../../src/core/membership/downtime.ts'
import { type Actor, type Cast, followersOf, formed, isFormed, leaderOf, planIn } from '../harness.ts'

const MINUTE = 60_000
const GRACE = 20 * MINUTE

/** Returns a cluster with two spares, in which one server is off. */
async function withOneLost(servers: 3 | 5): Promise<{ stage: Cast; lost: Actor }> {
  const cluster = { servers, promote: 'any', replaceAfterMs: GRACE } as const
  const stage = await formed({ count: servers + 2, cluster })
  stage.pass(10_000)
  const [lost] = followersOf(stage)
  if (lost === undefined) throw new Error('nobody follows')
  stage.switchOff(lost)
  return { stage, lost }
}

const isIn = (stage: Cast, { id }: Actor): boolean => {
  const on = stage.actors.filter((actor) => actor.isOn)
  return on.every((actor) => planIn(actor).plan.voters.includes(id))
}
function minutesIn(stage: Cast, lost: Actor): number {
  const from = stage.now
  while (isIn(stage, lost) && stage.now - from < 2 * GRACE) stage.pass(5_000)
  return (stage.now - from) / MINUTE
}
const off = (stage: Cast, actor: Actor, ms: number): void => {
  stage.switchOff(actor)
  stage.pass(ms)
  stage.switchOn(actor)
  stage.until(() => isFormed(stage))
}

describe('the downtime counter of a lost server', () => {
  test('continues after a leader change', async () => {
    const { stage, lost } = await withOneLost(5)
    stage.pass(15 * MINUTE)
    stage.switchOff(leaderOf(stage))
    const minutes = minutesIn(stage, lost)
    expect(minutes).toBeGreaterThan(4.5)
    expect(minutes).toBeLessThan(6)
  })

  test('continues after all other daemons restart, excluding the time they were down', async () => {
    const { stage, lost } = await withOneLost(3)
    stage.pass(15 * MINUTE)
    for (const actor of stage.actors) if (actor.isOn) stage.switchOff(actor)
    stage.pass(4 * MINUTE)
    for (const actor of stage.actors) if (actor !== lost) stage.switchOn(actor)
    stage.until(() => isFormed(stage))
    const minutes = minutesIn(stage, lost)
    expect(minutes).toBeGreaterThan(4.5)
    expect(minutes).toBeLessThan(5 + (2 * DOWNTIME_SAVE_MS) / MINUTE)
  })

  test('restarts if the server was up while the leader was off', async () => {
    const { stage, lost } = await withOneLost(3)
    stage.pass(19 * MINUTE)
    const leader = leaderOf(stage)
    stage.switchOff(leader)
    stage.switchOn(lost)
    stage.pass(MINUTE)
    stage.switchOff(lost)
    stage.switchOn(leader)
    stage.until(() => isFormed(stage))
    const minutes = minutesIn(stage, lost)
    expect(minutes).toBeGreaterThan(19)
    expect(minutes).toBeLessThan(21)
  })

  test('restarts on an observing server that was itself off for a long time', async () => {
    const { stage, lost } = await withOneLost(3)
    stage.pass(15 * MINUTE)
    const leader = leaderOf(stage)
    off(stage, leader, DOWNTIME_GAP_MAX_MS + MINUTE)
    stage.pass(1_000)
    expect(downtimeMs(leader.state, lost.id, stage.now)).toBeLessThan(MINUTE)
  })
})

test('a server does not count a peer’s downtime while it is frozen or has no leader', async () => {
  const { stage, lost } = await withOneLost(3)
  stage.pass(5 * MINUTE)
  const leader = leaderOf(stage)
  const [other] = followersOf(stage)
  if (other === undefined) throw new Error('nobody follows')
  const before = downtimeMs(other.state, lost.id, stage.now) ?? 0
  expect(before).toBeGreaterThan(4.5 * MINUTE)
  off(stage, leader, 3 * MINUTE)
  stage.pass(1_000)
  const after = downtimeMs(other.state, lost.id, stage.now) ?? 0
  expect(after).toBeGreaterThanOrEqual(before)
  expect(after).toBeLessThan(before + MINUTE)
})
