import { expect, it } from 'vitest'
import { randomFrom } from '../../../sim/random.ts'
import { SimulatedServer } from '../../../sim/volumes/server.ts'
import { FULL_BYTES, Host, MINUTE, World } from '../../../sim/volumes/world.ts'

const metadata = { name: 'till', namespace: 'shop' }

/** Starts one server with one app, and runs until the app is in a datastore backup. */
async function settledWorld(): Promise<World> {
  const [world, host] = [new World(randomFrom(1, '')), new Host('a', true)]
  world.hosts = [host]
  world.install(host, FULL_BYTES)
  new SimulatedServer(world, host, new Map())
  await world.run(MINUTE)
  expect(world.datastoreBackups).toHaveLength(1)
  return world
}

it.each([
  ['secrets', 'data'],
  ['configmaps', 'binaryData'],
  ['services', 'spec'],
  ['ingresses', 'spec'],
])('backs up the datastore when one of the %s is created, and when its %s changes', async (plural, field) => {
  const world = await settledWorld()
  for (const value of ['old', 'new']) {
    const stored = world.kubernetes.put(plural, { metadata, [field]: { value } })
    await world.run(11 * MINUTE)
    expect(world.datastoreBackups.at(-1)?.objects.get(`${plural}/till`)).toBe(stored)
  }
})

it('makes one backup in ten minutes for a ConfigMap that keeps changing, and none for its annotations', async () => {
  const world = await settledWorld()
  world.every(MINUTE, () =>
    world.kubernetes.put('configmaps', {
      metadata: { ...metadata, annotations: { renewed: String(world.now) } },
      data: { count: String(Math.min(world.now, 19 * MINUTE)) },
    }),
  )
  await world.run(35 * MINUTE)
  expect(world.datastoreBackups).toHaveLength(3)
})
