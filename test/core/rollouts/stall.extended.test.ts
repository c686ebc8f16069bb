import { describe, expect, test } from 'vitest'
import { STALL_LIMIT_MS } from '../../../src/core/rollouts/stall.ts'
import {
  buildClusterEvents,
  type ClusterEvent,
  type DeliveredEvents,
} from '../../../src/core/status/cluster-events.ts'
import { defined } from '../../defined.ts'
import {
  type Actor,
  followersOf,
  leaderOf,
  planIn,
  runCommand,
  statusIn,
  type TestWorld,
} from '../harness.ts'
import { configure, reconcile, reconcileUntil, running } from '../k3s-harness.ts'
import { reportSlots, type SlotWorld, slotCluster, upgrade } from '../os-harness.ts'
import { ROTATE, runAll, siteWithAbsentAgent, upgradeK3s, upgradeOs } from './absent-agent.ts'

const MINUTE = 60_000

const stallsOn = (world: TestWorld, actor: Actor = leaderOf(world)) =>
  statusIn(world, actor).problems.filter(({ code }) => code.endsWith('.stalled'))

/** Returns a function that looks for new events on every machine, and returns those about stalls. */
function watchAlerts(world: TestWorld): () => ClusterEvent[] {
  const records = new Map<Actor, DeliveredEvents>()
  return () =>
    world.actors
      .filter(({ isOn }) => isOn)
      .flatMap((actor) => {
        const wallMs = world.now + actor.state.wallOffsetMs
        const { told, events } = buildClusterEvents(
          records.get(actor) ?? null,
          statusIn(world, actor),
          [],
          wallMs,
        )
        records.set(actor, told)
        return events.filter(({ id }) => id.includes('.stalled:'))
      })
}

const idsOf = (events: readonly ClusterEvent[]): string[] => [...new Set(events.map(({ id }) => id))]

function changeLeader(world: TestWorld): void {
  const formerLeader = leaderOf(world)
  world.isolate(formerLeader)
  world.pass(30_000)
  world.rejoin(formerLeader)
  world.pass(MINUTE)
  expect(leaderOf(world)).not.toBe(formerLeader)
}

/** Starts a k3s upgrade for which no machine has the files yet. */
async function downloading(): Promise<TestWorld> {
  const world = await running({ count: 3 })
  configure(world, { version: 'v1.30.4+k3s1' })
  return world
}

describe('a k3s upgrade that waits', () => {
  async function waitingForApp(): Promise<TestWorld> {
    const world = await downloading()
    reconcileUntil(world, () => planIn(leaderOf(world)).plan.act !== null)
    world.shortApps = ['default/shop']
    reconcileUntil(world, () => planIn(leaderOf(world)).plan.act === null)
    return world
  }

  test('raises one alert that outlasts a change of the leader, and resolves it when it continues', async () => {
    const world = await waitingForApp()
    const newAlerts = watchAlerts(world)
    const [latecomer] = followersOf(world) as [Actor]
    world.pass(STALL_LIMIT_MS - MINUTE)
    expect(newAlerts()).toEqual([])

    world.switchOff(latecomer)
    world.pass(2 * MINUTE)
    const alerts = newAlerts()
    const alert = {
      event: 'problem.appeared',
      isShared: true,
      message: expect.stringContaining('waits for all replicas of default/shop'),
      hint: expect.stringContaining('`muster rollout pause`'),
    }
    expect(alerts).toMatchObject([alert, alert])
    const ids = idsOf(alerts)
    expect(ids).toHaveLength(1)

    // A member that learns of the stall later gives it the same ID, so that it sends no second alert.
    world.pass(3 * MINUTE)
    world.switchOn(latecomer)
    reconcile(world)
    world.pass(MINUTE)
    expect(idsOf(newAlerts())).toEqual(ids)

    changeLeader(world)
    expect(newAlerts()).toEqual([])

    world.shortApps = []
    reconcileUntil(world, () => world.actors.every((actor) => stallsOn(world, actor).length === 0))
    expect(idsOf(newAlerts())).toEqual([`${ids[0]}:over`])
  })

  test.each([1, 3])('halts if the backup of the first of %i servers hangs', async (count) => {
    const world = await running({ count })
    configure(world, { version: 'v1.30.4+k3s1' }, true)
    const hasLock = () => planIn(leaderOf(world)).plan.act !== null
    reconcileUntil(world, hasLock, () => ({ snapshot: null }))

    world.pass(STALL_LIMIT_MS)
    expect(planIn(leaderOf(world)).plan.history.map(({ cause }) => cause)).toContain('halt')
  })

  test('does not stall while it is paused, and counts from zero when it is resumed', async () => {
    const world = await downloading()
    world.pass(STALL_LIMIT_MS - MINUTE)
    runCommand(world, leaderOf(world), { verb: 'rollout', to: 'pause' })
    world.pass(STALL_LIMIT_MS + MINUTE)
    expect(stallsOn(world)).toEqual([])

    runCommand(world, leaderOf(world), { verb: 'rollout', to: 'resume' })
    world.pass(2 * MINUTE)
    expect(stallsOn(world)).toEqual([])
  })
})

test('a download that advances is progress, and one that has stopped is named', async () => {
  const world = await downloading()
  const downloader = defined(followersOf(world)[0])
  world.dispatch(downloader, { kind: 'downloads', isAdvancing: true })
  world.pass(STALL_LIMIT_MS + MINUTE)
  expect(stallsOn(world)).toEqual([])

  world.dispatch(downloader, { kind: 'downloads', isAdvancing: false })
  world.pass(STALL_LIMIT_MS + MINUTE)
  expect(stallsOn(world, downloader)).toMatchObject([
    { code: 'rollout.stalled', message: expect.stringContaining('is downloading the files') },
  ])
})

test.each([
  ['a k3s upgrade', 'rollout.stalled', (site: Parameters<typeof upgradeK3s>[0]) => upgradeK3s(site, 31)],
  ['a token rotation', 'rollout.stalled', () => ROTATE],
  ['`muster run --all`', 'errand.stalled', () => runAll('true')],
  ['an OS upgrade', 'os.stalled', () => upgradeOs('good-1')],
])(
  '%s stalls while it waits for an absent agent, and not after the agent has caught up',
  async (_, code, commandFor) => {
    const site = await siteWithAbsentAgent()
    site.complete(commandFor(site))
    site.world.pass(STALL_LIMIT_MS + MINUTE)
    expect(stallsOn(site.world)).toMatchObject([
      { code, message: expect.stringContaining(`${site.absentName} is unreachable`) },
    ])

    site.bringBack()
    site.settle()
    site.world.pass(10_000)
    expect(stallsOn(site.world)).toEqual([])
  },
)

test('a command within its time limit has not stalled, but another rollout that gets nowhere meanwhile has', async () => {
  const site = await siteWithAbsentAgent()
  const { world } = site
  site.send(upgradeOs('good-1'))
  site.send({ ...runAll('slow'), timeoutMs: 2 * STALL_LIMIT_MS })
  world.until(() => site.plan().act !== null)

  world.pass(STALL_LIMIT_MS + MINUTE)
  expect(site.plan().errand?.state).toBe('running')
  expect(stallsOn(world)).toMatchObject([{ code: 'os.stalled' }])
})

describe('an OS rollout', () => {
  function setWindow(world: SlotWorld, isInWindow: boolean): void {
    for (const actor of world.actors) reportSlots(world, actor, { isInWindow })
  }

  test('does not count the wait for its window, but adds up the open windows in which it gets nowhere', async () => {
    const world = await slotCluster({ count: 3 })
    setWindow(world, false)
    upgrade(world, leaderOf(world), 'good-1', { window: '02:00-02:15' })
    world.reconcile()
    world.pass(STALL_LIMIT_MS + MINUTE)
    expect(stallsOn(world)).toEqual([])

    // Without the third server, no server may reboot.
    world.switchOff(defined(followersOf(world)[0]))
    world.pass(MINUTE)
    for (const expected of [
      [],
      [{ code: 'os.stalled', message: expect.stringContaining('to be healthy') }],
    ]) {
      setWindow(world, true)
      world.pass(15 * MINUTE)
      setWindow(world, false)
      world.pass(10 * MINUTE)
      expect(stallsOn(world)).toHaveLength(expected.length)
      setWindow(world, true)
      world.pass(10_000)
      expect(stallsOn(world)).toMatchObject(expected)
    }
  })

  test('halts if a drain or backup hangs, and stalls if new leaders keep restarting that time limit', async () => {
    const startStep = async (): Promise<SlotWorld> => {
      const world = await slotCluster({ count: 3 })
      upgrade(world, leaderOf(world), 'good-1')
      world.reconcile()
      world.until(() => planIn(leaderOf(world)).plan.act !== null)
      return world
    }

    const steady = await startStep()
    steady.pass(2 * STALL_LIMIT_MS)
    expect(planIn(leaderOf(steady)).plan.history.map(({ cause }) => cause)).toContain('os-halt')

    const unsteady = await startStep()
    for (let round = 0; round < 4; round++) {
      changeLeader(unsteady)
      unsteady.pass(15 * MINUTE)
    }
    expect(stallsOn(unsteady)).toMatchObject([{ code: 'os.stalled' }])
  })

  test('makes no progress if a download keeps starting over', async () => {
    const world = await slotCluster({ count: 3 })
    setWindow(world, true)
    upgrade(world, leaderOf(world), 'good-1')
    const fetch = (bytes: number): void => {
      reportSlots(world, leaderOf(world), { fetched: { bytes, size: 100 } })
      world.pass(8 * MINUTE)
    }

    for (const bytes of [10, 20, 30]) fetch(bytes)
    expect(stallsOn(world)).toEqual([])
    for (const bytes of [10, 20]) fetch(bytes)
    expect(stallsOn(world)).toMatchObject([{ code: 'os.stalled' }])
  })
})
