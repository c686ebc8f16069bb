/** Tests whether a cluster's only server keeps a new OS image (protocol rule 17). */
import { expect, test } from 'vitest'
import { machines } from '../../sim/engine/scenario.ts'
import type { Fault } from '../../sim/faults/list.ts'
import { DEFAULT_ROLLOUT_POLICY } from '../../src/core/plan/os.ts'
import { crash, planOf, simulate } from './run-scenario.ts'

const AT = 100_000
const policy = { ...DEFAULT_ROLLOUT_POLICY, acceptDowntime: true, healthDeadlineMs: 120_000 }

/** Upgrades one server with one agent, and returns the server three minutes later. */
async function serverAfter(image: string, faults: readonly Fault[] = []) {
  const run = await simulate({
    expect: 2,
    machines: machines(2).map((_, index) => ({ preference: index === 0 ? 'prefer' : 'avoid' })),
    distribution: 'none',
    hasSlots: true,
    faults: [{ kind: 'upgrade', at: AT, machine: 0, image, policy }, ...faults],
    calmAt: 10 * AT,
    endAt: AT + 200_000,
  })
  return run.machine(0)
}

test.each(['alone-1', 'deaf-1', 'mute-1', 'shut-1'])(
  'an only server falls back from the image %s, which cuts it off from its agent',
  async (image) => {
    const server = await serverAfter(image)
    expect(server.os?.booted).toBe('good-0')
    expect(planOf(server).os).toMatchObject({
      state: 'halted',
      reason: expect.stringContaining('it reaches no other machine'),
    })
  },
)

test('an only server falls back from an image that cuts it off, even if its daemon restarts during the trial', async () => {
  const server = await serverAfter('alone-1', [crash(AT + 90_000, 0, 1_000, { power: false })])
  expect(server.os?.booted).toBe('good-0')
})

test.each([
  ['its agent reconnects', []],
  ['its agent was already off', [crash(20_000, 1, 10 * AT)]],
])('an only server keeps a working image if %s', async (_, faults) => {
  const server = await serverAfter('good-1', faults)
  expect(server.os).toMatchObject({ booted: 'good-1', isOnTrial: false })
})
