import { expect, test } from 'vitest'
import { type ImageOrigin, versionFrom } from '../../../src/core/plan/os.ts'
import { type Actor, leaderOf, planIn } from '../harness.ts'
import { type SlotStage, slotted, upgrade } from '../os-harness.ts'

/** @param originOf where each machine gets it, in the order of staging; null: it does not say */
async function rolled(originOf: (turn: number) => ImageOrigin | null): Promise<SlotStage> {
  const stage = await slotted({ count: 3 })
  const origins = new Map<Actor, ImageOrigin | null>()
  upgrade(stage, leaderOf(stage), 'dup')
  const tell = (): void => {
    for (const actor of stage.actors) {
      const slot = stage.slots.get(actor)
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
      stage.tell(actor, { kind: 'os', facts: slot.facts })
    }
  }
  const os = () => planIn(leaderOf(stage)).plan.os
  stage.workUntil(() => {
    tell()
    return os()?.state === 'halted' || os()?.moved.length === 3
  })
  return stage
}

const osOf = (stage: SlotStage) => planIn(leaderOf(stage)).plan.os

const on = (offer: string, repositories = 'amd64'): ImageOrigin => ({ repositories, offer })

test('a machine that got something else does not boot it, and the rollout halts with the reason', async () => {
  const stage = await rolled((turn) => (turn === 0 ? on('monday') : on('tuesday')))
  expect(osOf(stage)).toMatchObject({
    state: 'halted',
    reason: expect.stringMatching(/^host-\d: the repositories changed/),
  })
  expect(stage.boots).toHaveLength(1)
})

test.each<[string, (turn: number) => ImageOrigin | null]>([
  ['the same', () => on('monday')],
  ['it from other repositories', (turn) => (turn === 1 ? on('theirs', 'arm64') : on('monday'))],
  ['what they do not tell', (turn) => (turn === 1 ? on('monday') : null)],
])('machines that got %s all boot it', async (_, originOf) => {
  const stage = await rolled(originOf)
  expect(osOf(stage)?.moved).toHaveLength(3)
})
