import { beforeAll, describe, expect, test } from 'vitest'
import { type NodeId, nodeId } from '../../../src/core/base/ids.ts'
import { removeMember } from '../../../src/core/plan/changes/membership.ts'
import { breakRolloutStep } from '../../../src/core/plan/changes/rollout.ts'
import { DEFAULT_ROLLOUT_POLICY } from '../../../src/core/plan/os.ts'
import { DEPARTED_MAX, type DepartedMember, type Plan } from '../../../src/core/plan/plan.ts'
import { defined } from '../../defined.ts'
import { rolloutAfter } from '../os-harness.ts'
import { DEPARTED, type PlanFixture, planFixture, withLock } from './full-plan.ts'

let fixture: PlanFixture
beforeAll(async () => {
  fixture = await planFixture()
})

const applied = (...given: Parameters<PlanFixture['apply']>): Plan => defined(fixture.apply(...given))

describe('removing a machine from the plan', () => {
  const gone = (i: number, why: DepartedMember['why']): DepartedMember => ({
    ...DEPARTED,
    id: nodeId(`gone ${i}`),
    name: `gone-${i}`,
    address: '10.86.9.9',
    why,
    server: false,
  })

  test('discards the oldest record of a non-revoked former member if the list of former members is full', () => {
    const { datastore, leader, server, other: node } = fixture
    const leftAfter = (reasons: (i: number) => DepartedMember['why']): readonly NodeId[] | null => {
      const departed = Array.from({ length: DEPARTED_MAX }, (_, i) => gone(i, reasons(i)))
      const lock = { kind: 'remove', node, attempt: 5, why: 'dead', successor: null } as const
      const out = withLock({ ...datastore({ members: [leader, server] }), departed }, lock)
      return fixture.apply([out, { kind: 'left', node, attempt: 5 }])?.departed.map(({ id }) => id) ?? null
    }
    const left = leftAfter((i) => (i === 1 ? 'dead' : 'revoked'))
    expect(left).toHaveLength(DEPARTED_MAX)
    expect(left).not.toContain('gone 1')
    expect(left?.slice(0, 2)).toEqual(['gone 0', 'gone 2'])
    expect(left?.at(-1)).toBe(node)
    expect(leftAfter(() => 'revoked')).not.toContain(node)
    const full = {
      ...fixture.plan,
      departed: Array.from({ length: DEPARTED_MAX }, (_, i) => gone(i, 'revoked')),
    }
    const member = defined(full.members[0])
    expect(removeMember(full, member, 'revoked', null)).toBeNull()
    const rotated = { ...full, agentGeneration: full.agentGeneration + 1 }
    expect(removeMember({ ...rotated, level: 17 }, member, 'revoked', null)).toBeNull()
    expect(removeMember({ ...rotated, level: 18 }, member, 'revoked', null)?.departed[0]?.id).toBe('gone 1')
  })

  test('cannot be advanced or cancelled by a plan change that names a different machine', () => {
    const { plan, server, other } = fixture
    const held = withLock(plan, { kind: 'remove', node: other, attempt: 5, why: 'dead', successor: null })
    for (const kind of ['datastore-left', 'stay'] as const) {
      expect(fixture.apply([held, { kind, node: server, attempt: 5 }])).toBeNull()
      expect(fixture.apply([held, { kind, node: other, attempt: 5 }])).not.toBeNull()
    }
  })
})

describe('in a rollout,', () => {
  test('one agent’s update stays in progress when another agent’s update succeeds, fails or is cancelled', () => {
    const { image, settings, agent, spare } = fixture
    const [own, others] = [
      { node: agent, attempt: 1 },
      { node: spare, attempt: 2 },
    ]
    const both = image({ under: [own, others] })
    const failed = applied([both, { kind: 'os-failed', node: agent, attempt: 1, reason: 'it fell back' }])
    expect(failed.os?.under).toEqual([others])
    expect(breakRolloutStep(both, 2)).toMatchObject({ node: spare, changes: { os: { under: [own] } } })
    const changing = settings({ under: [agent, spare], maxUnavailable: 2 })
    expect(applied([changing, { kind: 'turned', node: agent, number: 3 }]).rollout?.under).toEqual([spare])
  })

  test('the state returns from "halted" to "running" when the last machine finishes its OS upgrade, unless another machine has failed', () => {
    const { image, plan, agent: node } = fixture
    const moved = plan.members.flatMap(({ id }) => (id === node ? [] : [id]))
    const stateAfter = (failed: NonNullable<Plan['os']>['failed']) =>
      applied([image({ state: 'halted', moved, failed }), { kind: 'os-moved', node, number: 4 }]).os?.state
    expect(stateAfter([])).toBe('running')
    expect(stateAfter([{ node: moved[0] ?? node, attempt: 1, reason: 'it fell back' }])).toBe('halted')
  })
})

test('`muster rollout` refuses to resume a running rollout, abort an aborted rollout, or restore a snapshot from a demoted server', () => {
  const { image, server: node, agent } = fixture
  const after = (changes: Parameters<PlanFixture['image']>[0], to: Parameters<typeof rolloutAfter>[1]) =>
    rolloutAfter(image(changes), to)
  expect(after({}, 'resume')).toBe('the rollout is already running')
  expect(after({ state: 'paused' }, 'resume')).toMatchObject({ state: 'running' })
  expect(after({ state: 'aborted' }, 'abort')).toBe('the rollout was already aborted')
  expect(after({}, 'abort')).toMatchObject({ state: 'aborted' })
  const rollBack = (holder: NodeId) =>
    rolloutAfter(
      image({ snapshot: { name: 'before', node: holder, generation: 0 } }),
      'rollback',
      DEFAULT_ROLLOUT_POLICY,
      true,
    )
  expect(rollBack(node)).toMatchObject({ isBack: true, restore: { node } })
  expect(rollBack(agent)).toContain('which is no longer a server')
})
