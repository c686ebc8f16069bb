import { describe, expect, test } from 'vitest'
import { OS_STEADY_MS } from '../../../src/core/base/timing.ts'
import { osProblems } from '../../../src/core/os/os-problems.ts'
import { DEFAULT_POLICY, type OsFacts } from '../../../src/core/plan/os.ts'
import { type Actor, leaderOf } from '../harness.ts'
import { osOrderOf, type SlotStage, slotted, upgrade } from '../os-harness.ts'

const stepOf = (server: Actor) => osOrderOf(server)?.step

function tell(stage: SlotStage, server: Actor, changes: Partial<OsFacts>): void {
  const slot = stage.slots.get(server)
  if (slot === undefined) throw new Error('no slots')
  slot.facts = { ...slot.facts, ...changes }
  stage.tell(server, { kind: 'os', facts: slot.facts })
}

describe('a server that is blocked because its new OS image changed the machine ID', () => {
  async function blocked(): Promise<{ stage: SlotStage; server: Actor }> {
    const stage = await slotted({ count: 3 })
    upgrade(stage, leaderOf(stage), 'good-1')
    stage.workUntil(() => stage.boots.length === 1)
    const [server] = stage.boots
    if (server === undefined) throw new Error('nobody booted')
    server.state.blocked = { code: 'state.other-machine', message: 'made on another machine', hint: 'x' }
    return { stage, server }
  }

  test('falls back without permits after the health deadline', async () => {
    const { stage, server } = await blocked()
    stage.pass(DEFAULT_POLICY.healthDeadlineMs - 60_000)
    expect(stepOf(server)?.kind).not.toBe('rollback')
    stage.pass(70_000)
    expect(stepOf(server)).toMatchObject({
      kind: 'rollback',
      reason: expect.stringMatching(/made on another machine/),
    })
  })

  test('does not fall back while its datastore runs, or if it is blocked for another reason', async () => {
    const { stage, server } = await blocked()
    const { distribution } = server.state
    stage.tell(server, { kind: 'distribution', facts: { ...distribution, running: true } })
    stage.pass(2 * DEFAULT_POLICY.healthDeadlineMs)
    expect(stepOf(server)?.kind).not.toBe('rollback')
    server.state.blocked = { code: 'plan.conflict', message: 'x', hint: 'x' }
    stage.tell(server, { kind: 'distribution', facts: { ...distribution, running: false } })
    stage.pass(1_000)
    expect(stepOf(server)?.kind).not.toBe('rollback')
  })
})

describe('in a cluster without an OS rollout', () => {
  test('a trial boot is reported as os.stray-trial, and confirmed once it is healthy', async () => {
    const stage = await slotted({ count: 3 })
    const server = stage.actor(1)
    tell(stage, server, { trial: 7, failedCheck: 'no' })
    stage.pass(2 * OS_STEADY_MS)
    expect(stepOf(server)).toEqual({ kind: 'wait' })
    expect(osProblems(server.state, stage.now).map(({ code }) => code)).toContain('os.stray-trial')
    tell(stage, server, { failedCheck: null })
    stage.pass(2 * OS_STEADY_MS)
    expect(stepOf(server)).toEqual({ kind: 'confirm', attempt: 7 })
  })

  test('an armed trial boot is disarmed', async () => {
    const stage = await slotted({ count: 3 })
    const server = stage.actor(1)
    expect(osOrderOf(server)).toBeNull()
    tell(stage, server, { armed: 7 })
    expect(stepOf(server)).toEqual({ kind: 'rest' })
  })
})
