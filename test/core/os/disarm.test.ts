/** A power cut must not boot an image whose rollout step ended before the reboot. */
import { expect, test } from 'vitest'
import { DECLINE_LOCK_AFTER_MS, OS_HEALTHY_AFTER_MS } from '../../../src/core/base/timing.ts'
import { wantsGuardedCommandPermit } from '../../../src/core/guarded-commands/phase.ts'
import { buildOsSpec } from '../../../src/core/os/os-rollout-step.ts'
import type { ObservedOsState } from '../../../src/core/plan/os.ts'
import { defined } from '../../defined.ts'
import { type Actor, leaderOf, patchPlan, planIn } from '../harness.ts'
import { command, osOrderOf, type SlotWorld, slotCluster, upgrade, upgrading } from '../os-harness.ts'

const slotOf = (world: SlotWorld, actor: Actor) => defined(world.slots.get(actor))

const factsOf = (world: SlotWorld, actor: Actor): ObservedOsState => slotOf(world, actor).facts

/** One of three servers is drained and has armed the trial boot, but gets no permits to reboot. */
async function armed(): Promise<{ world: SlotWorld; server: Actor }> {
  const world = await upgrading({ count: 3 })
  const find = () => world.actors.find((actor) => factsOf(world, actor).armed !== null)
  world.reconcileUntil(() => {
    if (find() !== undefined) world.drop = (_from, _to, { kind }) => kind === 'permit'
    return find() !== undefined
  })
  const server = defined(find())
  return { world, server }
}

test('aborting an OS rollout cancels the pending trial boot, then releases the disruption lock, without a reboot', async () => {
  const { world, server } = await armed()
  expect(command(world, leaderOf(world), { verb: 'rollout', to: 'abort', kind: 'os' })).toBe('ok')
  world.pass(2 * DECLINE_LOCK_AFTER_MS)
  expect(osOrderOf(server)?.step).toEqual({ kind: 'rest' })
  // The lock is held until the host has disarmed the trial boot.
  expect(planIn(leaderOf(world)).plan.act?.node).toBe(server.id)
  world.reconcile()
  expect(factsOf(world, server).armed).toBeNull()
  world.until(() => planIn(leaderOf(world)).plan.act === null)
  expect(world.boots).toEqual([])
})

test('a server may not run a guarded command until it has cancelled the trial boot of an interrupted upgrade', async () => {
  const { world, server } = await armed()
  const attempt = planIn(server).plan.act?.attempt ?? 0
  expect(command(world, leaderOf(world), { verb: 'act-break', attempt })).toBe('ok')
  expect(osOrderOf(server)?.step).toEqual({ kind: 'rest' })
  const act = { kind: 'run', node: server.id, attempt: 9, acceptDowntime: false } as const
  const asking = { kind: 'errand.begin', request: 'r', attempt: 9, process: 'p', reboots: true } as const
  const isWanted = (): boolean => {
    server.state.guardedCommand.pendingStart = { ...asking, until: world.now }
    return wantsGuardedCommandPermit(server.state, act)
  }
  expect(isWanted()).toBe(false)
  world.reconcile()
  expect(isWanted()).toBe(true)
})

test('a server that has booted the image of an aborted OS rollout needs the disruption lock to reboot into its previous image', async () => {
  const { world, server } = await armed()
  const { os, act } = planIn(server).plan
  if (os === null) throw new Error('no rollout')
  const trial = act?.attempt ?? 0
  world.dispatch(server, {
    kind: 'os',
    observed: { ...factsOf(world, server), armed: null, drained: null, trial, isOrdered: false },
  })
  world.pass(2 * OS_HEALTHY_AFTER_MS)
  const stepIn = (changes: Parameters<typeof patchPlan>[1]) => {
    patchPlan(server, changes)
    server.state.locks.permittedLockId = trial
    const { state, keys } = server
    return buildOsSpec({ now: world.now, crypto: keys.crypto, state, effects: [], dirty: false })?.step.kind
  }
  expect(stepIn({})).toBe('confirm')
  expect(stepIn({ os: { ...os, state: 'aborted' } })).toBe('rollback')
  expect(stepIn({ act: null })).toBe('disown')
})

test('a server’s pending fallback to its previous image starts when the next OS rollout gives the server the disruption lock', async () => {
  const world = await slotCluster({ count: 3 })
  const server = defined(world.actors.find((actor) => actor !== leaderOf(world)))
  const booted = { slot: 'active', digest: 'stray', version: 'stray' }
  const facts = { ...factsOf(world, server), booted, trial: 1, isOrdered: false, isLeaving: true }
  slotOf(world, server).facts = facts
  world.dispatch(server, { kind: 'os', observed: facts })
  world.pass(2 * OS_HEALTHY_AFTER_MS)
  upgrade(world, leaderOf(world), 'good-1')
  const orders = new Set<string | undefined>()
  world.until(() => {
    orders.add(osOrderOf(server)?.step.kind)
    return osOrderOf(server)?.step.kind === 'rollback'
  })
  expect(planIn(leaderOf(world)).plan.act?.node).toBe(server.id)
  expect(orders).not.toContain('confirm')
})
