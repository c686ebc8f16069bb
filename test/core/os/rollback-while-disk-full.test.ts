import { describe, expect, test } from 'vitest'
import { ISOLATED_MS } from '../../../src/core/base/timing.ts'
import { rollbackWhileDiskFull } from '../../../src/core/os/rollback-while-disk-full.ts'
import type { DistributionFacts } from '../../../src/core/plan/orders.ts'
import { type Actor, amend, leaderOf, planIn } from '../harness.ts'
import { type SlotStage, slotted, upgrade } from '../os-harness.ts'

const DEADLINE_MS = 60_000

/** One of three has just booted an image on trial. */
async function onTrial(): Promise<{ stage: SlotStage; server: Actor }> {
  const stage = await slotted({ count: 3 })
  upgrade(stage, leaderOf(stage), 'good-1', { healthDeadlineMs: DEADLINE_MS })
  stage.workUntil(() => stage.boots.length === 1)
  const [server] = stage.boots
  if (server === undefined) throw new Error('nobody booted')
  const { settings, datastore, voters } = planIn(server).plan
  amend(server, {
    settings: { ...settings, distribution: 'etcd' },
    datastore: { ...datastore, clusterId: 'c', members: [...voters] },
  })
  return { stage, server }
}

/** A datastore that answers, without the lost members. */
function seenBy(server: Actor, ...lost: readonly string[]): Partial<DistributionFacts> {
  const { members } = planIn(server).plan
  return {
    healthy: true,
    members: members.map(({ name }) => ({ name, voter: true, healthy: !lost.includes(name) })),
  }
}

/** @param ms for which its disk has refused */
function orderedAfter(
  { stage, server }: { stage: SlotStage; server: Actor },
  ms: number,
  said: Partial<DistributionFacts> = seenBy(server),
) {
  const { state, keys } = server
  const since = stage.now
  const step = { now: (since + ms) as typeof since, crypto: keys.crypto, state, effects: [], dirty: false }
  const facts = { ...state.distribution, ...said }
  return rollbackWhileDiskFull(step, since, [{ kind: 'distribution', facts }])?.step ?? null
}

describe('a server that cannot write', () => {
  test('gives its trial up once that had its time, and nobody counts on the server any more', async () => {
    const scene = await onTrial()
    expect(orderedAfter(scene, ISOLATED_MS - 1_000)).toBeNull()
    expect(orderedAfter(scene, ISOLATED_MS + DEADLINE_MS)).toMatchObject({
      kind: 'rollback',
      reason: expect.stringMatching(/refuses writes/),
    })
    expect(scene.server.state.os.selfRollbackAt).not.toBeNull()
  })

  test('leaves an image alone that still has time, and a machine that is on no trial', async () => {
    const scene = await onTrial()
    scene.server.state.os.trialSince = (scene.stage.now + ISOLATED_MS) as typeof scene.stage.now
    expect(orderedAfter(scene, ISOLATED_MS + DEADLINE_MS - 1_000)).toBeNull()
    const other = scene.stage.actors.find((actor) => actor !== scene.server)
    if (other === undefined) throw new Error('nobody else')
    expect(orderedAfter({ ...scene, server: other }, 10 * ISOLATED_MS)).toBeNull()
  })

  test('stays while the datastore would lose its majority without it, and while that does not answer', async () => {
    const scene = await onTrial()
    const { server } = scene
    const [lost] = planIn(server).plan.members.filter(({ id }) => id !== server.id)
    const late = ISOLATED_MS + DEADLINE_MS
    expect(orderedAfter(scene, late, seenBy(server, lost?.name ?? ''))).toBeNull()
    expect(orderedAfter(scene, late, { healthy: false, leaderless: true })).toBeNull()
    expect(orderedAfter(scene, late)?.kind).toBe('rollback')
  })

  test('goes back where its datastore has had no leader for as long, as one that the full disk ended', async () => {
    const scene = await onTrial()
    const orders = Array.from({ length: 20 }, (_, i) =>
      orderedAfter(scene, DEADLINE_MS + i * 10_000, { healthy: false, leaderless: true }),
    )
    const first = orders.findIndex((step) => step !== null)
    expect(orders[first]?.kind).toBe('rollback')
    expect(first * 10_000).toBe(ISOLATED_MS)
  })

  test('rolls back despite an unhealthy datastore if downtime was accepted', async () => {
    const scene = await onTrial()
    const { os } = planIn(scene.server).plan
    if (os === null) throw new Error('no rollout')
    amend(scene.server, { os: { ...os, policy: { ...os.policy, acceptDowntime: true } } })
    expect(orderedAfter(scene, ISOLATED_MS + DEADLINE_MS, { healthy: false })?.kind).toBe('rollback')
  })

  test('is told what comes next as soon as it can write again', async () => {
    const scene = await onTrial()
    scene.server.state.lastOrders.os = 'the order of before'
    expect(orderedAfter(scene, ISOLATED_MS + DEADLINE_MS)?.kind).toBe('rollback')
    expect(scene.server.state.lastOrders.os).toBe('')
  })
})
