/** The plan stores a rollout in one of three fields, depending on its kind. */
import { beforeAll, describe, expect, test } from 'vitest'
import {
  pausedRollout,
  resumedRollout,
  withStepCompleted,
  withStepFailed,
} from '../../../src/core/plan/changes/rollout.ts'
import type { Plan } from '../../../src/core/plan/plan.ts'
import { ROLLOUT_KINDS, type Rollout, rolloutOf, storeRollout } from '../../../src/core/plan/rollout.ts'
import { defined } from '../../defined.ts'
import { type PlanFixture, planFixture, withLock } from './full-plan.ts'

let fixture: PlanFixture
let plans: Readonly<Record<Rollout['kind'], Plan>>
beforeAll(async () => {
  fixture = await planFixture()
  const { plan, settings, image, server, agent: node, spare } = fixture
  const moved = [server]
  plans = {
    settings: settings({ state: 'paused', reason: 'why', moved, under: [node] }),
    image: image({
      ...{ state: 'halted', reason: 'why', moved, under: [{ node, attempt: 3 }] },
      failed: [{ node: spare, attempt: 2, reason: 'it died' }],
    }),
    command: {
      ...withLock(plan, { kind: 'run', node, attempt: 5, acceptDowntime: false }),
      errand: {
        ...{
          words: ['apt', 'upgrade'],
          reboots: false,
          drains: false,
          timeoutMs: 60_000,
          acceptDowntime: true,
        },
        ...{
          number: 7,
          state: 'halted',
          reason: 'why',
          left: [node, spare],
          moved,
          attempt: 5,
          failed: spare,
        },
      },
    },
  }
})

const rolloutIn = (kind: Rollout['kind']): Rollout => defined(rolloutOf(plans[kind], kind))

describe.for([...ROLLOUT_KINDS])('a rollout of the kind "%s"', (kind) => {
  test('can be read from the plan and written back without changing the plan', () => {
    const plan = plans[kind]
    expect({ ...plan, ...storeRollout(plan, rolloutIn(kind)) }).toEqual(plan)
    expect(rolloutOf(fixture.plan, kind)).toBeNull()
  })

  test('cannot be paused if already paused, or resumed if already running', () => {
    const running = resumedRollout(rolloutIn(kind))
    expect(running).toMatchObject({ state: 'running', reason: null, failed: [] })
    expect(running && resumedRollout(running)).toBeNull()
    const held = running && pausedRollout(running)
    expect(held?.state).toBe('paused')
    expect(held && pausedRollout(held)).toBeNull()
  })

  test('keeps running when a machine’s update succeeds, and halts when a machine’s update fails', () => {
    const running = resumedRollout(rolloutIn(kind)) ?? rolloutIn(kind)
    const { agent: node } = fixture
    const hasStep = ({ holder, under }: Rollout) =>
      holder === node || under.some((step) => step.node === node)
    expect(hasStep(running)).toBe(true)
    const succeeded = withStepCompleted(plans[kind], running, node)
    expect([
      succeeded.state,
      hasStep(succeeded),
      succeeded.completed.includes(node),
      succeeded.left.includes(node),
    ]).toEqual([...['running', false, true, false]])
    const failed = withStepFailed(plans[kind], running, { node, attempt: 3 }, 'it died')
    expect([
      failed.state,
      hasStep(failed),
      failed.completed.includes(node),
      failed.left.includes(node),
    ]).toEqual([...['halted', false, false, true]])
    expect(failed.reason).toMatch(/^host-\d: it died$/)
  })
})
