/** A power cut must not boot an image whose rollout step ended before the reboot. */
import { expect, test } from 'vitest'
import { DECLINE_MS, OS_STEADY_MS } from '../../../src/core/base/timing.ts'
import { wantsGuardedCommandPermit } from '../../../src/core/guarded-commands/phase.ts'
import { osOrder } from '../../../src/core/os/os-rollout-step.ts'
import type { OsFacts } from '../../../src/core/plan/os.ts'
import { type Actor, amend, leaderOf, planIn } from '../harness.ts'
import { command, osOrderOf, type SlotStage, slotted, upgrade } from '../os-harness.ts'

const slotOf = (stage: SlotStage, actor: Actor) => {
  const slot = stage.slots.get(actor)
  if (slot === undefined) throw new Error('no slots')
  return slot
}

const factsOf = (stage: SlotStage, actor: Actor): OsFacts => slotOf(stage, actor).facts

/** One of three servers is drained and has armed the trial boot, but gets no permits to reboot. */
async function armed(): Promise<{ stage: SlotStage; server: Actor }> {
  const stage = await slotted({ count: 3 })
  upgrade(stage, leaderOf(stage), 'good-1')
  const find = () => stage.actors.find((actor) => factsOf(stage, actor).armed !== null)
  stage.workUntil(() => {
    if (find() !== undefined) stage.drop = (_from, _to, { kind }) => kind === 'permit'
    return find() !== undefined
  })
  const server = find()
  if (server === undefined) throw new Error('nothing is armed')
  return { stage, server }
}

test('aborting an OS rollout disarms the trial boot, then releases the disruption lock, without a reboot', async () => {
  const { stage, server } = await armed()
  expect(command(stage, leaderOf(stage), { verb: 'rollout', to: 'abort', kind: 'os' })).toBe('ok')
  stage.pass(2 * DECLINE_MS)
  expect(osOrderOf(server)?.step).toEqual({ kind: 'rest' })
  // The lock is held until the host has disarmed the trial boot.
  expect(planIn(leaderOf(stage)).plan.act?.node).toBe(server.id)
  stage.work()
  expect(factsOf(stage, server).armed).toBeNull()
  stage.until(() => planIn(leaderOf(stage)).plan.act === null)
  expect(stage.boots).toEqual([])
})

test('after `lock break`, a machine disarms its trial boot before it can start a guarded command', async () => {
  const { stage, server } = await armed()
  const attempt = planIn(server).plan.act?.attempt ?? 0
  expect(command(stage, leaderOf(stage), { verb: 'act-break', attempt })).toBe('ok')
  expect(osOrderOf(server)?.step).toEqual({ kind: 'rest' })
  const act = { kind: 'run', node: server.id, attempt: 9, acceptDowntime: false } as const
  const asking = { kind: 'errand.begin', request: 'r', attempt: 9, process: 'p', reboots: true } as const
  const isWanted = (): boolean => {
    server.state.errand.asking = { ...asking, until: stage.now }
    return wantsGuardedCommandPermit(server.state, act)
  }
  expect(isWanted()).toBe(false)
  stage.work()
  expect(isWanted()).toBe(true)
})

test('a trial boot caused by a power cut falls back after an abort, but only with the disruption lock; otherwise the image is just rejected', async () => {
  const { stage, server } = await armed()
  const { os, act } = planIn(server).plan
  if (os === null) throw new Error('no rollout')
  const trial = act?.attempt ?? 0
  stage.tell(server, {
    kind: 'os',
    facts: { ...factsOf(stage, server), armed: null, drained: null, trial, isOrdered: false },
  })
  stage.pass(2 * OS_STEADY_MS)
  const stepIn = (changes: Parameters<typeof amend>[1]) => {
    amend(server, changes)
    server.state.acts.permitted = trial
    const { state, keys } = server
    return osOrder({ now: stage.now, crypto: keys.crypto, state, effects: [], dirty: false })?.step.kind
  }
  expect(stepIn({})).toBe('confirm')
  expect(stepIn({ os: { ...os, state: 'aborted' } })).toBe('rollback')
  expect(stepIn({ act: null })).toBe('disown')
})

test('a machine that runs a rejected image falls back in its step of the next rollout, even if it is healthy', async () => {
  const stage = await slotted({ count: 3 })
  const server = stage.actors.find((actor) => actor !== leaderOf(stage))
  if (server === undefined) throw new Error('all lead')
  const booted = { slot: 'active', digest: 'stray', version: 'stray' }
  const facts = { ...factsOf(stage, server), booted, trial: 1, isOrdered: false, isLeaving: true }
  slotOf(stage, server).facts = facts
  stage.tell(server, { kind: 'os', facts })
  stage.pass(2 * OS_STEADY_MS)
  upgrade(stage, leaderOf(stage), 'good-1')
  const orders = new Set<string | undefined>()
  stage.until(() => {
    orders.add(osOrderOf(server)?.step.kind)
    return osOrderOf(server)?.step.kind === 'rollback'
  })
  expect(planIn(leaderOf(stage)).plan.act?.node).toBe(server.id)
  expect(orders).not.toContain('confirm')
})
