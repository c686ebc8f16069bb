import { describe, expect, test } from 'vitest'
import { statement } from '../../src/core/base/codec.ts'
import type { NodeId } from '../../src/core/base/ids.ts'
import {
  type Decline,
  type PlanChange,
  signDecline,
  signRebootResult,
} from '../../src/core/plan/change-schema.ts'
import { beginOsRollout, osUpgradeError } from '../../src/core/plan/changes/os.ts'
import { applyChange } from '../../src/core/plan/changes.ts'
import { DEFAULT_ROLLOUT_POLICY, type RolloutPolicy } from '../../src/core/plan/os.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import { rolloutsWithoutNode } from '../../src/core/plan/rollout.ts'
import { atLeast, defined } from '../defined.ts'
import { type Actor, leaderOf, planIn } from './harness.ts'
import { rolloutAfter, slotCluster, target } from './os-harness.ts'

/** Returns a plan with an OS upgrade in progress. */
async function setUp(policy: Partial<RolloutPolicy> = {}) {
  const world = await slotCluster({ count: 5 })
  const { plan } = planIn(world.actor(0))
  const { crypto } = world.actor(0).keys
  const given = { target: target('good-1'), policy: { ...DEFAULT_ROLLOUT_POLICY, ...policy } }
  const started: Plan = { ...plan, os: beginOsRollout(plan, given, null) }
  const leader = leaderOf(world)
  const apply = (to: Plan, what: PlanChange['what'], by = leader.id): Plan | null =>
    applyChange(crypto, to, { what, by, term: 1, index: 90, at: 3 })
  const isServer = ({ id }: { id: NodeId }): boolean => plan.voters.includes(id)
  const servers = world.actors.filter((actor) => isServer(actor) && actor !== leader)
  const [first, second] = atLeast(2, servers)
  const [agent, other] = atLeast(
    2,
    world.actors.filter((actor) => !isServer(actor)),
  )
  return { world, plan, begun: started, given, apply, leader, first, second, agent, other }
}

describe('in an OS rollout,', () => {
  test('the recorded pre-upgrade Kubernetes version is kept if an operator restarts the upgrade with the same image', async () => {
    const { plan } = await setUp()
    const begin = (on: Plan, digest: string, before: string): Plan => ({
      ...on,
      os: beginOsRollout(on, { target: target(digest), policy: DEFAULT_ROLLOUT_POLICY }, before),
    })
    const half = begin(plan, 'good-1', 'v1.30')
    expect(begin(half, 'good-1', 'v1.31').os?.before).toBe('v1.30')
    expect(begin(half, 'good-2', 'v1.31').os?.before).toBe('v1.31')
    const back = rolloutAfter(half, 'rollback', {})
    if (typeof back === 'string') throw new Error(back)
    expect(begin({ ...half, os: back }, 'good-1', 'v1.29').os?.before).toBe('v1.29')
  })

  test('a machine counts as rolled back as soon as it reports anything other than the upgrade’s target image', async () => {
    const { begun: started, apply, first } = await setUp()
    const back = rolloutAfter(started, 'rollback', {})
    if (typeof back === 'string') throw new Error(back)
    expect(back).toMatchObject({ number: 2, isBack: true, target: target('good-1'), moved: [] })
    const held = defined(apply({ ...started, os: back }, { kind: 'reboot', node: first.id }))
    const reportReboot = (digest: string | null): Plan | null => {
      const fields = { node: first.id, attempt: held.acts, number: 2, digest, fault: null }
      return apply(held, { kind: 'landed', landing: signRebootResult(first.keys.crypto, held.era, fields) })
    }
    expect(reportReboot('good-1')).toBeNull()
    for (const digest of [null, 'good-0'])
      expect(reportReboot(digest)).toMatchObject({ os: { moved: [first.id] } })
    // A second rollback still moves away from the upgrade's image. It does not undo the first rollback.
    expect(rolloutAfter({ ...started, os: back }, 'rollback', {})).toMatchObject({
      number: 3,
      target: back.target,
    })
  })

  test('only one server at a time gets the disruption lock, and never the current leader', async () => {
    const { begun: started, apply, first, second, leader } = await setUp()
    const held = defined(apply(started, { kind: 'reboot', node: first.id }))
    expect(held.act).toMatchObject({ kind: 'reboot', node: first.id })
    expect(apply(held, { kind: 'reboot', node: second.id })).toBeNull()
    expect(apply(started, { kind: 'reboot', node: leader.id })).toBeNull()
    expect(apply(started, { kind: 'reboot', node: leader.id }, first.id)).not.toBeNull()
  })

  test('a server’s success report is accepted only if the server signed the report and named the target image and the current disruption lock', async () => {
    const { begun: started, apply, first, second, world } = await setUp()
    const held = defined(apply(started, { kind: 'reboot', node: first.id }))
    const fields = { node: first.id, attempt: held.acts, number: 1, digest: 'good-1', fault: null }
    const reportReboot = (changes: Partial<typeof fields>, by: Actor = first): Plan | null =>
      apply(held, {
        kind: 'landed',
        landing: signRebootResult(by.keys.crypto, held.era, { ...fields, ...changes }),
      })
    expect(reportReboot({})).toMatchObject({ act: null, os: { moved: [first.id], state: 'running' } })
    expect(reportReboot({ digest: 'good-0' })).toBeNull()
    expect(reportReboot({ attempt: held.acts + 1 })).toBeNull()
    expect(reportReboot({ number: 2 })).toBeNull()
    expect(reportReboot({}, second)).toBeNull()
    const forged = { ...fields, signature: world.actor(0).keys.crypto.sign(statement('forged')) }
    expect(apply(held, { kind: 'landed', landing: forged })).toBeNull()
  })

  test('the disruption lock can be given back only with a request that has the current lock number and the holder’s signature', async () => {
    const { begun: started, apply, first, second } = await setUp()
    const held = defined(apply(started, { kind: 'reboot', node: first.id }))
    const fields = { act: 'reboot', node: first.id, attempt: held.acts } as const
    const giveBack = (changes: Partial<Omit<Decline, 'signature'>>, by: Actor = first): Plan | null =>
      apply(held, {
        kind: 'declined',
        decline: signDecline(by.keys.crypto, held.era, { ...fields, ...changes }),
      })
    expect(giveBack({})).toMatchObject({ act: null, os: { moved: [], failed: [], state: 'running' } })
    expect(giveBack({ act: 'upgrade' })).toBeNull()
    expect(giveBack({ attempt: held.acts + 1 })).toBeNull()
    expect(giveBack({ node: second.id }, second)).toBeNull()
    expect(giveBack({}, second)).toBeNull()
  })

  test('there is no pause after the canaries if every member was a canary, so a machine that joins later is upgraded too', async () => {
    const { plan, begun: started, apply, agent, leader } = await setUp({ canary: 4 })
    const others = plan.members.filter(({ id }) => id !== agent.id)
    let next: Plan = { ...started, members: others }
    for (const { id } of others) next = defined(apply(next, { kind: 'os-moved', node: id, number: 1 }))
    expect(next.os).toMatchObject({ state: 'running' })
    expect(
      apply({ ...next, members: plan.members }, { kind: 'os-turn', node: agent.id }, leader.id),
    ).not.toBeNull()
  })

  test('with a canary count of one, no server starts upgrading while the canary agent is upgrading', async () => {
    const { begun: started, apply, first, agent } = await setUp({ canary: 1 })
    expect(apply(started, { kind: 'reboot', node: first.id })).not.toBeNull()
    const agentUpgrading = defined(apply(started, { kind: 'os-turn', node: agent.id }))
    expect(apply(agentUpgrading, { kind: 'reboot', node: first.id })).toBeNull()
  })

  test('no machine starts upgrading while the rollout is halted, paused or aborted', async () => {
    const { begun: started, apply, first, agent } = await setUp()
    for (const state of ['halted', 'paused', 'aborted'] as const) {
      const stopped: Plan = { ...started, os: started.os === null ? null : { ...started.os, state } }
      expect(apply(stopped, { kind: 'reboot', node: first.id })).toBeNull()
      expect(apply(stopped, { kind: 'os-turn', node: agent.id })).toBeNull()
    }
  })

  test('no more agents upgrade at once than `--max-unavailable` allows', async () => {
    const { begun: started, apply, first, agent, other } = await setUp()
    const one = defined(apply(started, { kind: 'os-turn', node: agent.id }))
    expect(apply(one, { kind: 'os-turn', node: other.id })).toBeNull()
    expect(apply(started, { kind: 'os-turn', node: first.id })).toBeNull()
    const two = await setUp({ maxUnavailable: 2 })
    const both = defined(two.apply(two.begun, { kind: 'os-turn', node: two.agent.id }))
    expect(two.apply(both, { kind: 'os-turn', node: two.other.id })).not.toBeNull()
  })

  test('the stored reason for a halt is cleared when an operator resumes or aborts the halted rollout', async () => {
    const { begun: started, apply, agent } = await setUp()
    const { os } = started
    if (os === null) throw new Error('no rollout')
    const halted = defined(
      apply(started, { kind: 'os-halt', node: agent.id, number: os.number, reason: 'no space' }),
    )
    expect(halted.os?.reason).toContain('no space')
    for (const to of ['resume', 'abort'] as const)
      expect(rolloutAfter(halted, to, {})).toMatchObject({ reason: null })
  })

  test('changes to maxUnavailable and the maintenance window apply immediately without restarting the rollout', async () => {
    const { begun: started, apply, agent, other } = await setUp()
    const one = defined(apply(started, { kind: 'os-turn', node: agent.id }))
    expect(apply(one, { kind: 'os-turn', node: other.id })).toBeNull()
    const os = rolloutAfter(one, 'limit', { maxUnavailable: 2, window: '02:00-05:00' })
    if (typeof os === 'string') throw new Error(os)
    expect(os).toEqual({ ...one.os, policy: { ...one.os?.policy, maxUnavailable: 2, window: '02:00-05:00' } })
    expect(apply({ ...one, os }, { kind: 'os-turn', node: other.id })).not.toBeNull()
    const few = { ...one, voters: one.voters.slice(0, 1) }
    expect(rolloutAfter(few, 'limit', {})).toMatch(/no quorum while one reboots/)
    const aborted = { ...few, os: { ...os, state: 'aborted' as const, under: [] } }
    expect(rolloutAfter(aborted, 'rollback', {})).toMatch(/no quorum while one reboots/)
    expect(rolloutAfter(aborted, 'rollback', { acceptDowntime: true })).toMatchObject({ isBack: true })
    expect(rolloutAfter({ ...one, os: { ...os, state: 'aborted' } }, 'limit', {})).toMatch(/start a new one/)
  })

  test('the progress of a node is forgotten when the node is removed from the cluster', async () => {
    const { begun: started, apply, agent, other } = await setUp()
    const agentUpgrading = defined(apply(started, { kind: 'os-turn', node: agent.id }))
    const failed = {
      kind: 'os-failed',
      node: agent.id,
      attempt: agentUpgrading.acts,
      reason: 'died',
    } as const
    const after = defined(apply(agentUpgrading, failed))
    const { os } = after
    expect(os?.failed).toMatchObject([{ node: agent.id }])
    expect(rolloutsWithoutNode(after, other.id).os).toEqual(os)
    expect(rolloutsWithoutNode(after, agent.id).os).toEqual({ ...os, failed: [] })
  })

  test('an agent cannot be promoted to server while that agent is being upgraded', async () => {
    const { begun: started, apply, agent } = await setUp()
    const agentUpgrading = defined(apply(started, { kind: 'os-turn', node: agent.id }))
    const sealed = { node: agent.id, sealed: new Uint8Array(8) }
    const any: Plan = { ...agentUpgrading, settings: { ...agentUpgrading.settings, promote: 'any' } }
    expect(apply(any, { kind: 'promote', sealed })).toBeNull()
    expect(apply({ ...any, os: null }, { kind: 'promote', sealed })).not.toBeNull()
  })

  test('an agent’s failure report halts the rollout only if it is about the agent’s current upgrade attempt', async () => {
    const { begun: started, apply, agent } = await setUp()
    const agentUpgrading = defined(apply(started, { kind: 'os-turn', node: agent.id }))
    const failed = {
      kind: 'os-failed',
      node: agent.id,
      attempt: agentUpgrading.acts,
      reason: 'died',
    } as const
    expect(apply(agentUpgrading, failed)?.os).toMatchObject({ state: 'halted', under: [] })
    expect(apply(agentUpgrading, { ...failed, attempt: agentUpgrading.acts + 1 })).toBeNull()
  })

  test('a second upgrade command is refused while a machine is still upgrading', async () => {
    const { begun: started, apply, first, given, plan } = await setUp()
    expect(osUpgradeError(plan, given)).toBeNull()
    expect(osUpgradeError(defined(apply(started, { kind: 'reboot', node: first.id })), given)).toMatch(
      /changing to another image/,
    )
    const image = defined(given.target.images[0])
    expect(osUpgradeError(plan, { ...given, target: { version: null, images: [image, image] } })).toMatch(
      /the same digest/,
    )
  })
})
