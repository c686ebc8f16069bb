/** Plans have a rollout in one of three places, by what it brings. */
import { beforeAll, describe, expect, test } from 'vitest'
import { completed, failedAt, paused, resumed } from '../../../src/core/plan/changes/rollout.ts'
import type { Plan } from '../../../src/core/plan/plan.ts'
import { ROLLOUT_KINDS, type Rollout, rolloutOf, storeRollout } from '../../../src/core/plan/rollout.ts'
import { holding, type PlanScene, scene } from './full-plan.ts'

let here: PlanScene
let plans: Readonly<Record<Rollout['kind'], Plan>>
beforeAll(async () => {
  here = await scene()
  const { plan, settings, image, server, agent: node, spare } = here
  const moved = [server]
  plans = {
    settings: settings({ state: 'paused', reason: 'why', moved, under: [node] }),
    image: image({
      ...{ state: 'halted', reason: 'why', moved, under: [{ node, attempt: 3 }] },
      failed: [{ node: spare, attempt: 2, reason: 'it died' }],
    }),
    command: {
      ...holding(plan, { kind: 'run', node, attempt: 5, acceptDowntime: false }),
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

const rolloutIn = (kind: Rollout['kind']): Rollout => {
  const rollout = rolloutOf(plans[kind], kind)
  if (rollout === null) throw new Error('none is under way')
  return rollout
}

describe.for([...ROLLOUT_KINDS])('a rollout of %s', (kind) => {
  test('is stored as it was read', () => {
    const plan = plans[kind]
    expect({ ...plan, ...storeRollout(plan, rolloutIn(kind)) }).toEqual(plan)
    expect(rolloutOf(here.plan, kind)).toBeNull()
  })

  test('goes on when a person says so, and then only stops when one says so again', () => {
    const running = resumed(rolloutIn(kind))
    expect(running).toMatchObject({ state: 'running', reason: null, failed: [] })
    expect(running && resumed(running)).toBeNull()
    const held = running && paused(running)
    expect(held?.state).toBe('paused')
    expect(held && paused(held)).toBeNull()
  })

  test('counts a machine as through, or halts for it, and its turn is over either way', () => {
    const running = resumed(rolloutIn(kind)) ?? rolloutIn(kind)
    const { agent: node } = here
    const hasTurn = ({ holder, under }: Rollout) =>
      holder === node || under.some((turn) => turn.node === node)
    expect(hasTurn(running)).toBe(true)
    const well = completed(plans[kind], running, node)
    expect([well.state, hasTurn(well), well.moved.includes(node), well.left.includes(node)]).toEqual([
      ...['running', false, true, false],
    ])
    const failed = failedAt(plans[kind], running, { node, attempt: 3 }, 'it died')
    expect([failed.state, hasTurn(failed), failed.moved.includes(node), failed.left.includes(node)]).toEqual([
      ...['halted', false, false, true],
    ])
    expect(failed.reason).toMatch(/^host-\d: it died$/)
  })
})
