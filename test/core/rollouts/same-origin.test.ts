import { expect, test } from 'vitest'
import { type ImageOrigin, versionWithOrigin } from '../../../src/core/plan/os.ts'
import { type Actor, leaderOf, planIn } from '../harness.ts'
import { type SlotWorld, slotCluster, upgrade } from '../os-harness.ts'

/** Runs an OS rollout. `originOf` gives each machine's image origin in staging order, or null if it reports none. */
async function runRollout(originOf: (position: number) => ImageOrigin | null): Promise<SlotWorld> {
  const world = await slotCluster({ count: 3 })
  const origins = new Map<Actor, ImageOrigin | null>()
  upgrade(world, leaderOf(world), 'dup')
  const reportVersions = (): void => {
    for (const actor of world.actors) {
      const slot = world.slots.get(actor)
      if (slot === undefined || !actor.isOn) continue
      if (slot.facts.armed !== null && !origins.has(actor)) origins.set(actor, originOf(origins.size))
      const origin = origins.get(actor) ?? null
      if (origin === null) continue
      const version = versionWithOrigin('dup', origin)
      const { booted, armed } = slot.facts
      slot.facts = {
        ...slot.facts,
        booted: booted.digest === 'dup' ? { ...booted, version } : booted,
        armedVersion: armed === null ? null : version,
      }
      world.dispatch(actor, { kind: 'os', observed: slot.facts })
    }
  }
  const os = () => planIn(leaderOf(world)).plan.os
  world.reconcileUntil(() => {
    reportVersions()
    return os()?.state === 'halted' || os()?.moved.length === 3
  })
  return world
}

const osOf = (world: SlotWorld) => planIn(leaderOf(world)).plan.os

const on = (offer: string, repositories = 'amd64'): ImageOrigin => ({
  repositories,
  contentFingerprint: offer,
})

test('a rollout of a locally built OS image halts after the first machine if the package repositories change between builds', async () => {
  const world = await runRollout((position) => (position === 0 ? on('monday') : on('tuesday')))
  expect(osOf(world)).toMatchObject({
    state: 'halted',
    reason: expect.stringMatching(/^host-\d: the repositories changed/),
  })
  expect(world.boots).toHaveLength(1)
})

test.each<[string, (position: number) => ImageOrigin | null]>([
  ['the package repositories do not change between the builds', () => on('monday')],
  [
    'one machine uses the package repositories of another CPU architecture',
    (position) => (position === 1 ? on('theirs', 'arm64') : on('monday')),
  ],
  [
    'some machines do not report which package repositories they used',
    (position) => (position === 1 ? on('monday') : null),
  ],
])('a rollout of an OS image that each machine builds locally completes if %s', async (_, originOf) => {
  const world = await runRollout(originOf)
  expect(osOf(world)?.moved).toHaveLength(3)
})
