import { expect, test } from 'vitest'
import type { Step } from '../../../src/core/base/step.ts'
import { quorumShortfallIfDown } from '../../../src/core/locks/reboot-preview.ts'
import type { Plan } from '../../../src/core/plan/plan.ts'
import { type RolloutStrategy, rolloutWaitReason } from '../../../src/core/rollouts/rollout-steps.ts'
import { followersOf, leaderOf, planIn } from '../harness.ts'
import { reconcile, running } from '../k3s-harness.ts'

/** Returns the leader of three servers, with the given health reported for the last server's datastore. */
async function leading(isLastHealthy: boolean) {
  const world = await running({ count: 3 })
  world.pass(5_000)
  reconcile(world)
  const leader = leaderOf(world)
  const [goes, last] = followersOf(world)
  if (goes === undefined || last === undefined) throw new Error('nobody follows')
  const { statuses: facts } = leader.state.heartbeats
  const reported = facts.get(last.id)
  if (reported?.datastore == null) throw new Error('it told of no datastore')
  facts.set(last.id, { ...reported, datastore: { ...reported.datastore, healthy: isLastHealthy } })
  const { crypto } = leader.keys
  const step: Step = { now: world.now, crypto, state: leader.state, effects: [], dirty: false }
  return { step, plan: planIn(leader).plan, goes: goes.id }
}

test('the quorum check allows a server to reboot if the other servers are reachable and have a healthy datastore', async () => {
  const { step, plan, goes } = await leading(true)
  expect(quorumShortfallIfDown(step, plan, goes)).toBeNull()
})

test('the quorum check refuses to let one of three servers reboot if another server’s datastore is unhealthy', async () => {
  const { step, plan, goes } = await leading(false)
  expect(quorumShortfallIfDown(step, plan, goes)).toEqual({
    group: 'servers',
    healthyCount: 1,
    totalCount: 3,
    unhealthyNames: ['host-1'],
  })
})

test('the quorum check refuses to let one of three servers reboot if another server is unhealthy, even with an external datastore', async () => {
  const { step, plan, goes } = await leading(false)
  const { k3s: settings } = plan.settings
  if (settings === null) throw new Error('no settings of k3s')
  const external: Plan = { ...plan, settings: { ...plan.settings, k3s: { ...settings, external: true } } }
  expect(quorumShortfallIfDown(step, external, goes)).toMatchObject({ group: 'servers', healthyCount: 1 })
})

test('a rollout waits before updating a server if etcd has a voting member that the plan does not list yet', async () => {
  const { step, plan, goes } = await leading(true)
  const strategy: RolloutStrategy = {
    rollout: {
      ...{ kind: 'settings', number: 1, state: 'running', reason: null, acceptDowntime: false },
      ...{ maxUnavailable: 1, canary: 0, isCanaryPassed: true },
      ...{ left: [goes], completed: [], holder: null, under: [], failed: [] },
    },
    ...{
      nextRole: 'servers',
      waitingNodes: [goes],
      servers: [],
      inProgress: [],
      unreachedNodes: [],
      stepTimeoutMs: 1,
    },
    waitReasonOf: () => null,
    errorOf: () => null,
    stepEndOf: () => null,
  }
  expect(rolloutWaitReason(step, plan, strategy, goes)).toBeNull()
  const members = plan.datastore.members.slice(1)
  const uncounted: Plan = { ...plan, datastore: { ...plan.datastore, members } }
  expect(rolloutWaitReason(step, uncounted, strategy, goes)).toBe(
    'waits for another server to join the datastore',
  )
})
