import { describe, expect, test } from 'vitest'
import { atLeast, defined } from '../../defined.ts'
import { leaderOf, statusIn } from '../harness.ts'
import {
  agentsIn,
  bootedBy,
  command,
  isOver,
  osIn,
  reportSlots,
  type SlotWorld,
  serversIn,
  slotCluster,
  upgrade,
} from '../os-harness.ts'

const rollBack = (world: SlotWorld): string =>
  command(world, leaderOf(world), { verb: 'rollout', to: 'rollback' })

describe('an OS rollback', () => {
  test('returns every machine to its previous image, even if that image’s digest is unknown', async () => {
    const world = await slotCluster({ count: 5 }, null)
    upgrade(world, leaderOf(world), 'good-1')
    world.reconcileUntil(() => isOver(world))
    expect(rollBack(world)).toBe('ok')
    expect(statusIn(world, leaderOf(world)).rollout).toMatchObject({
      number: 2,
      target: 'the image before good-1',
      isBack: true,
    })
    world.reconcileUntil(() => isOver(world))
    expect(world.boots).toHaveLength(10)
    for (const actor of world.actors) expect(bootedBy(world, actor)).toBeNull()
    expect(statusIn(world, world.actor(0)).problems).toEqual([])
  })

  test('undoes a half-finished upgrade by rebooting only the machines that run the new OS image', async () => {
    const world = await slotCluster({ count: 5 }, null)
    upgrade(world, leaderOf(world), 'good-1')
    world.reconcileUntil(() => osIn(world)?.moved.length === 1)
    world.bad.set('good-1', 'it died')
    world.reconcileUntil(() => osIn(world)?.state === 'halted')
    const [first, fallen] = atLeast(2, world.boots)
    expect(rollBack(world)).toBe('ok')
    world.reconcileUntil(() => isOver(world))
    expect(world.boots).toEqual([first, fallen, first])
    expect(statusIn(world, fallen).problems).toEqual([])
  })

  test('rolls back all other machines and then halts if one machine has no previous OS image', async () => {
    const world = await slotCluster({ count: 5 }, null)
    upgrade(world, leaderOf(world), 'good-1')
    world.reconcileUntil(() => isOver(world))
    const stuck = defined(serversIn(world).find((actor) => actor !== leaderOf(world)))
    reportSlots(world, stuck, { isReversible: false })
    rollBack(world)
    world.reconcileUntil(() => osIn(world)?.state === 'halted')
    expect(world.actors.filter((actor) => bootedBy(world, actor) === 'good-1')).toEqual([stuck])
    expect(osIn(world)?.reason).toMatch(/^host-\d: there is nothing to roll back to/)
    const { problems } = statusIn(world, stuck)
    expect(problems.find(({ code }) => code === 'os.halted')?.hint).toMatch(
      /another image with `muster upgrade`/,
    )
  })

  test('reboots an agent into its previous image even if the agent is unhealthy', async () => {
    const world = await slotCluster({ count: 5 }, null)
    upgrade(world, leaderOf(world), 'good-1')
    world.reconcileUntil(() => isOver(world))
    const agent = defined(agentsIn(world)[0])
    world.dispatch(agent, { kind: 'mesh', observed: { up: false, peers: [], problems: [] } })
    world.until(() => statusIn(world, agent).self.stage !== 'ready')
    rollBack(world)
    world.reconcileUntil(() => world.boots.slice(5).includes(agent))
    expect(bootedBy(world, agent)).toBeNull()
  })
})
