import { expect, test } from 'vitest'
import { type ImageOrigin, versionFrom } from '../../../src/core/plan/os.ts'
import { type Actor, leaderOf, planIn } from '../harness.ts'
import { type SlotWorld, slotted, upgrade } from '../os-harness.ts'

/** Runs an OS rollout. `originOf` gives each machine's image origin in staging order, or null if it reports none. */
async function rolled(originOf: (turn: number) => ImageOrigin | null): Promise<SlotWorld> {
  const world = await slotted({ count: 3 })
  const origins = new Map<Actor, ImageOrigin | null>()
  upgrade(world, leaderOf(world), 'dup')
  const tell = (): void => {
    for (const actor of world.actors) {
      const slot = world.slots.get(actor)
      if (slot === undefined || !actor.isOn) continue
      if (slot.facts.armed !== null && !origins.has(actor)) origins.set(actor, originOf(origins.size))
      const origin = origins.get(actor) ?? null
      if (origin === null) continue
      const version = versionFrom('dup', origin)
      const { booted, armed } = slot.facts
      slot.facts = {
        ...slot.facts,
        booted: booted.digest === 'dup' ? { ...booted, version } : booted,
        armedVersion: armed === null ? null : version,
      }
      world.tell(actor, { kind: 'os', facts: slot.facts })
    }
  }
  const os = () => planIn(leaderOf(world)).plan.os
  world.workUntil(() => {
    tell()
    return os()?.state === 'halted' || os()?.moved.length === 3
  })
  return world
}

const osOf = (world: SlotWorld) => planIn(leaderOf(world)).plan.os

const on = (offer: string, repositories = 'amd64'): ImageOrigin => ({ repositories, offer })

test('a rollout of an OS image that each machine builds itself halts before the second machine reboots if the package repositories changed after the first build', async () => {
  const world = await rolled((turn) => (turn === 0 ? on('monday') : on('tuesday')))
  expect(osOf(world)).toMatchObject({
    state: 'halted',
    reason: expect.stringMatching(/^host-\d: the repositories changed/),
  })
  expect(world.boots).toHaveLength(1)
})

test.each<[string, (turn: number) => ImageOrigin | null]>([
  ['the package repositories do not change between the builds', () => on('monday')],
  [
    'one machine uses the package repositories of another CPU architecture',
    (turn) => (turn === 1 ? on('theirs', 'arm64') : on('monday')),
  ],
  [
    'some machines do not report which package repositories they used',
    (turn) => (turn === 1 ? on('monday') : null),
  ],
])('a rollout of an OS image that each machine builds locally completes if %s', async (_, originOf) => {
  const world = await rolled(originOf)
  expect(osOf(world)?.moved).toHaveLength(3)
})
