import { describe, expect, test } from 'vitest'
import type { Command } from '../../../src/core/plan/commands.ts'
import { type Cast, leaderOf, planIn, statusIn } from '../harness.ts'
import { configure, running, workUntil } from '../k3s-harness.ts'

const rolloutIn = (stage: Cast) => planIn(leaderOf(stage)).plan.rollout
const isDone = (stage: Cast) => (): boolean => rolloutIn(stage)?.state === 'done'

function workFor(stage: Cast, ms: number): void {
  const end = stage.now + ms
  workUntil(stage, () => stage.now >= end)
}

function give(stage: Cast, command: Command): void {
  const request = `${stage.now}`
  stage.tell(leaderOf(stage), { kind: 'command', request, command, who: 'root', why: null, operator: null })
  stage.pass(1_000)
}

/** Starts a rollout, and waits until the first server is in its step. */
async function rolling(shortBefore: readonly string[] = []): Promise<Cast> {
  const stage = await running({ count: 3 })
  stage.shortApps = shortBefore
  configure(stage, { version: 'v1.30.4+k3s1' })
  workUntil(stage, () => planIn(leaderOf(stage)).plan.act !== null)
  return stage
}

describe('a rollout', () => {
  test('waits between machines until apps have all their replicas, and shows that in the status', async () => {
    const stage = await rolling()
    stage.shortApps = ['default/shop']
    workFor(stage, 60_000)
    expect(rolloutIn(stage)?.moved).toHaveLength(1)
    for (const actor of stage.actors)
      expect(statusIn(stage, actor).rollout?.nodes.map(({ detail }) => detail)).toContain(
        'waits for all replicas of default/shop',
      )
    stage.shortApps = []
    workUntil(stage, isDone(stage))
  })

  test('does not wait for an app that lacked replicas before it began', async () => {
    const stage = await rolling(['default/broken'])
    const begun = stage.now
    workUntil(stage, isDone(stage))
    expect(stage.now - begun).toBeLessThan(60_000)
  })

  test('still tells an app that was broken before from one that broke later, after the leader changes', async () => {
    const stage = await rolling(['default/broken'])
    stage.shortApps = ['default/broken', 'default/shop']
    workFor(stage, 30_000)
    const former = leaderOf(stage)
    stage.switchOff(former)
    stage.pass(15_000)
    stage.switchOn(former)
    workFor(stage, 30_000)
    expect(leaderOf(stage)).not.toBe(former)
    expect(statusIn(stage, leaderOf(stage)).rollout?.nodes.map(({ detail }) => detail)).toContain(
      'waits for all replicas of default/shop',
    )
    stage.shortApps = ['default/broken']
    const repairedAt = stage.now
    workUntil(stage, isDone(stage))
    expect(stage.now - repairedAt).toBeLessThan(60_000)
  })

  test('reports a problem after waiting five minutes for an app, and continues after a pause and resume', async () => {
    const stage = await rolling()
    stage.shortApps = ['default/shop']
    workFor(stage, 400_000)
    expect(rolloutIn(stage)?.moved).toHaveLength(1)
    expect(statusIn(stage, leaderOf(stage)).problems).toContainEqual(
      expect.objectContaining({
        code: 'rollout.apps',
        hint: expect.stringContaining('muster rollout pause'),
      }),
    )
    give(stage, { verb: 'rollout', to: 'pause' })
    give(stage, { verb: 'rollout', to: 'resume' })
    workUntil(stage, isDone(stage))
  })

  test('waits for a volume rebuild that started earlier, even while Kubernetes does not respond', async () => {
    const stage = await running({ count: 3 })
    stage.rebuilding = ['the volume default/till (rebuilding on rack-1)']
    configure(stage, { version: 'v1.30.4+k3s1' })
    for (const answer of [[], null, 'silent', []] as const) {
      stage.shortApps = answer
      workFor(stage, 100_000)
      expect(rolloutIn(stage)?.moved).toEqual([])
    }
    stage.rebuilding = []
    workUntil(stage, isDone(stage))
  })

  test.each([null, 'silent'] as const)(
    'continues if Kubernetes gives no replica counts (%s)',
    async (answer) => {
      const stage = await rolling()
      stage.shortApps = answer
      workUntil(stage, isDone(stage))
      expect(rolloutIn(stage)?.state).toBe('done')
    },
  )
})
