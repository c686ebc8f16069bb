import { describe, expect, test } from 'vitest'
import { type Actor, createWorld, statusIn, type TestWorld } from '../harness.ts'

const reportPreflight = (world: TestWorld, actor: Actor, ...codes: string[]): void =>
  world.dispatch(actor, { kind: 'preflight', codes })
const countFormed = ({ actors }: TestWorld): number =>
  actors.filter(({ state }) => state.genesisId !== null).length

async function disconnectedNodes(count = 3): Promise<TestWorld> {
  const world = await createWorld({ count, off: () => true })
  world.drop = () => true
  for (const actor of world.actors) world.switchOn(actor)
  return world
}

describe('bootstrap with failed preflight checks', () => {
  test.each(['k3s.range-overlap', 'k0s.range-overlap', 'mesh.range-overlap', 'datastore.port-taken'])(
    'waits until the problem %s is fixed, and every node’s status names the affected machine',
    async (code) => {
      const world = await disconnectedNodes()
      reportPreflight(world, world.actor(1), code, 'disk.small')
      world.drop = () => false
      world.pass(120_000)
      expect(countFormed(world)).toBe(0)
      for (const actor of world.actors) {
        const { waitingFor, problems } = statusIn(world, actor)
        const isHere = actor === world.actor(1)
        expect(waitingFor[0]).toContain(`an operator to fix what keeps ${isHere ? 'this machine' : 'host-1'}`)
        // The affected machine shows the preflight problem itself.
        const hint = problems.find((problem) => problem.code === 'founding.held')?.hint
        expect(hint?.includes('muster status')).toBe(isHere ? undefined : true)
        expect(problems.map((problem) => problem.code)).not.toContain('founding.machines-missing')
      }
      reportPreflight(world, world.actor(1), 'disk.small')
      world.pass(15_000)
      expect(countFormed(world)).toBe(3)
    },
  )

  test('still forms the cluster if the problems, such as disk.small, can be fixed afterwards', async () => {
    const world = await disconnectedNodes()
    for (const actor of world.actors)
      reportPreflight(world, actor, 'disk.small', 'mesh.no-wg', 'mesh.port-taken')
    world.drop = () => false
    world.pass(15_000)
    expect(countFormed(world)).toBe(3)
  })

  test('proceeds with four of five machines if only the fifth fails a check, and the fifth joins afterwards', async () => {
    const world = await disconnectedNodes(5)
    reportPreflight(world, world.actor(1), 'k3s.range-overlap')
    world.drop = () => false
    world.pass(60_000)
    expect(countFormed(world)).toBe(5)
    expect(new Set(world.actors.map(({ state }) => state.genesisId)).size).toBe(1)
  })
})
