import { describe, expect, test } from 'vitest'
import type { Command } from '../../../src/core/plan/commands.ts'
import { leaderOf, planIn, statusIn, type TestWorld } from '../harness.ts'
import { configure, reconcileUntil, running } from '../k3s-harness.ts'

const rolloutIn = (world: TestWorld) => planIn(leaderOf(world)).plan.rollout
const isDone = (world: TestWorld) => (): boolean => rolloutIn(world)?.state === 'done'

function workFor(world: TestWorld, ms: number): void {
  const end = world.now + ms
  reconcileUntil(world, () => world.now >= end)
}

function runCommand(world: TestWorld, command: Command): void {
  const request = `${world.now}`
  world.dispatch(leaderOf(world), {
    kind: 'command',
    request,
    command,
    who: 'root',
    why: null,
    operator: null,
  })
  world.pass(1_000)
}

/** Starts a rollout, and waits until the first server holds the disruption lock. */
async function rolling(shortBefore: readonly string[] = []): Promise<TestWorld> {
  const world = await running({ count: 3 })
  world.shortApps = shortBefore
  configure(world, { version: 'v1.30.4+k3s1' })
  reconcileUntil(world, () => planIn(leaderOf(world)).plan.act !== null)
  return world
}

describe('a rollout', () => {
  test('does not go on to the next machine while an app lacks replicas, and the status names that app', async () => {
    const world = await rolling()
    world.shortApps = ['default/shop']
    workFor(world, 60_000)
    expect(rolloutIn(world)?.moved).toHaveLength(1)
    for (const actor of world.actors)
      expect(statusIn(world, actor).rollout?.nodes.map(({ detail }) => detail)).toContain(
        'waits for all replicas of default/shop',
      )
    world.shortApps = []
    reconcileUntil(world, isDone(world))
  })

  test('stops waiting after five minutes for a PodDisruptionBudget whose pods are gone', async () => {
    const world = await rolling()
    world.shortApps = world.emptyBudgets = ['default/nightly']
    workFor(world, 240_000)
    expect(rolloutIn(world)?.moved).toHaveLength(1)
    workFor(world, 120_000)
    expect(rolloutIn(world)?.state).toBe('done')
  })

  test('does not wait for an app that already lacked replicas before the rollout began', async () => {
    const world = await rolling(['default/broken'])
    const startedAt = world.now
    reconcileUntil(world, isDone(world))
    expect(world.now - startedAt).toBeLessThan(60_000)
  })

  test('waits only for apps that lost replicas during the rollout, and not for apps that were already broken, even after the leader changes', async () => {
    const world = await rolling(['default/broken'])
    world.shortApps = ['default/broken', 'default/shop']
    workFor(world, 30_000)
    const former = leaderOf(world)
    world.switchOff(former)
    world.pass(15_000)
    world.switchOn(former)
    workFor(world, 30_000)
    expect(leaderOf(world)).not.toBe(former)
    expect(statusIn(world, leaderOf(world)).rollout?.nodes.map(({ detail }) => detail)).toContain(
      'waits for all replicas of default/shop',
    )
    world.shortApps = ['default/broken']
    const repairedAt = world.now
    reconcileUntil(world, isDone(world))
    expect(world.now - repairedAt).toBeLessThan(60_000)
  })

  test('reports rollout.apps after waiting five minutes for an app’s missing replicas, and stops waiting once an operator pauses and resumes the rollout', async () => {
    const world = await rolling()
    world.shortApps = ['default/shop']
    workFor(world, 400_000)
    expect(rolloutIn(world)?.moved).toHaveLength(1)
    expect(statusIn(world, leaderOf(world)).problems).toContainEqual(
      expect.objectContaining({
        code: 'rollout.apps',
        hint: expect.stringContaining('muster rollout pause'),
      }),
    )
    runCommand(world, { verb: 'rollout', to: 'pause' })
    runCommand(world, { verb: 'rollout', to: 'resume' })
    reconcileUntil(world, isDone(world))
  })

  test('updates no machine while a storage volume is rebuilding its replicas, even if Kubernetes stops responding', async () => {
    const world = await running({ count: 3 })
    world.rebuilding = ['the volume default/till (rebuilding on rack-1)']
    configure(world, { version: 'v1.30.4+k3s1' })
    for (const answer of [[], null, 'silent', []] as const) {
      world.shortApps = answer
      workFor(world, 100_000)
      expect(rolloutIn(world)?.moved).toEqual([])
    }
    world.rebuilding = []
    reconcileUntil(world, isDone(world))
  })

  test.each([
    ['fails', null],
    ['gets no response', 'silent'],
  ] as const)(
    'still completes if the Kubernetes API request for the apps’ replica counts %s',
    async (_, answer) => {
      const world = await rolling()
      world.shortApps = answer
      reconcileUntil(world, isDone(world))
      expect(rolloutIn(world)?.state).toBe('done')
    },
  )
})

describe('a rollout that reboots machines', () => {
  const hasBegun = (world: TestWorld): boolean => planIn(leaderOf(world)).plan.act !== null
  const stoppedWaiting = (world: TestWorld): string | undefined =>
    statusIn(world, leaderOf(world)).problems.find(({ code }) => code === 'rollout.stopped-waiting')?.message

  /** Starts the rollout while a replica is starting, as it is straight after another rollout. */
  async function rebooting(): Promise<TestWorld> {
    const world = await running({ count: 3 })
    world.shortApps = ['default/shop']
    world.startingApps = ['default/shop']
    runCommand(world, {
      verb: 'run-all',
      words: ['reboot'],
      reboots: true,
      drains: false,
      timeoutMs: 600_000,
      acceptDowntime: false,
    })
    return world
  }

  test('waits for a starting replica through an API stall and a resume', async () => {
    const world = await rebooting()
    for (const answer of [null, 'silent', ['default/shop']] as const) {
      world.shortApps = answer
      workFor(world, 40_000)
      runCommand(world, { verb: 'rollout', to: 'pause' })
      runCommand(world, { verb: 'rollout', to: 'resume' })
      expect(hasBegun(world)).toBe(false)
    }
    world.shortApps = []
    workFor(world, 10_000)
    expect(hasBegun(world)).toBe(true)
    expect(stoppedWaiting(world)).toBeUndefined()
  })

  test.each([
    [5, 'the replica does not become ready', ['default/shop']],
    [2, 'the Kubernetes API stays down', null],
  ])('goes on after %i minutes if %s, and names the app until it is paused', async (minutes, _, answer) => {
    const world = await rebooting()
    world.shortApps = answer
    workFor(world, minutes * 60_000 - 10_000)
    expect(hasBegun(world)).toBe(false)
    workFor(world, 20_000)
    expect(hasBegun(world)).toBe(true)
    expect(stoppedWaiting(world)).toContain('stopped waiting for all replicas of default/shop')
    runCommand(world, { verb: 'rollout', to: 'pause' })
    expect(stoppedWaiting(world)).toBeUndefined()
  })
})
