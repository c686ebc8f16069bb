import { describe, expect, test } from 'vitest'
import { OS_HEALTHY_AFTER_MS } from '../../../src/core/base/timing.ts'
import { osProblems } from '../../../src/core/os/os-problems.ts'
import { DEFAULT_ROLLOUT_POLICY } from '../../../src/core/plan/os.ts'
import type { Actor } from '../harness.ts'
import { osOrderOf, reportSlots, type SlotWorld, slotCluster, upgrading } from '../os-harness.ts'

const stepOf = (server: Actor) => osOrderOf(server)?.step

describe('a server that is blocked because its new OS image changed the machine ID', () => {
  async function blocked(): Promise<{ world: SlotWorld; server: Actor }> {
    const world = await upgrading({ count: 3 })
    world.reconcileUntil(() => world.boots.length === 1)
    const [server] = world.boots
    if (server === undefined) throw new Error('nobody booted')
    server.state.blocked = { code: 'state.other-machine', message: 'made on another machine', hint: 'x' }
    return { world, server }
  }

  test('falls back to its previous image without the other servers’ permission when the trial boot times out', async () => {
    const { world, server } = await blocked()
    world.pass(DEFAULT_ROLLOUT_POLICY.healthDeadlineMs - 60_000)
    expect(stepOf(server)?.kind).not.toBe('rollback')
    world.pass(70_000)
    expect(stepOf(server)).toMatchObject({
      kind: 'rollback',
      reason: expect.stringMatching(/made on another machine/),
    })
  })

  test('does not fall back to its previous image while its datastore is still running', async () => {
    const { world, server } = await blocked()
    const { distribution } = server.state
    world.dispatch(server, { kind: 'distribution', observed: { ...distribution, running: true } })
    world.pass(2 * DEFAULT_ROLLOUT_POLICY.healthDeadlineMs)
    expect(stepOf(server)?.kind).not.toBe('rollback')
    server.state.blocked = { code: 'plan.conflict', message: 'x', hint: 'x' }
    world.dispatch(server, { kind: 'distribution', observed: { ...distribution, running: false } })
    world.pass(1_000)
    expect(stepOf(server)?.kind).not.toBe('rollback')
  })
})

describe('in a cluster without an OS rollout', () => {
  test('a machine that finds itself in a trial boot reports the problem os.stray-trial, and keeps the new image after becoming healthy', async () => {
    const world = await slotCluster({ count: 3 })
    const server = world.actor(1)
    reportSlots(world, server, { trial: 7, failedCheck: 'no' })
    world.pass(2 * OS_HEALTHY_AFTER_MS)
    expect(stepOf(server)).toEqual({ kind: 'wait' })
    expect(osProblems(server.state, world.now).map(({ code }) => code)).toContain('os.stray-trial')
    reportSlots(world, server, { failedCheck: null })
    world.pass(2 * OS_HEALTHY_AFTER_MS)
    expect(stepOf(server)).toEqual({ kind: 'confirm', attempt: 7 })
  })

  test('a trial boot that is scheduled for a machine’s next reboot is cancelled', async () => {
    const world = await slotCluster({ count: 3 })
    const server = world.actor(1)
    expect(osOrderOf(server)).toBeNull()
    reportSlots(world, server, { armed: 7 })
    expect(stepOf(server)).toEqual({ kind: 'rest' })
  })
})
