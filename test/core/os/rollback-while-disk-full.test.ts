import { describe, expect, test } from 'vitest'
import { ISOLATED_AFTER_MS } from '../../../src/core/base/timing.ts'
import { rollbackWhileDiskFull } from '../../../src/core/os/rollback-while-disk-full.ts'
import type { ObservedDistributionState } from '../../../src/core/plan/specs.ts'
import { defined } from '../../defined.ts'
import { type Actor, patchPlan, planIn } from '../harness.ts'
import type { SlotWorld } from '../os-harness.ts'
import { inTrialBoot } from '../os-harness.ts'

const DEADLINE_MS = 60_000

/** One of three servers has just started a trial boot. */
async function onTrial(): Promise<{ world: SlotWorld; server: Actor }> {
  const { world, server } = await inTrialBoot({ healthDeadlineMs: DEADLINE_MS })
  const { settings, datastore, voters } = planIn(server).plan
  patchPlan(server, {
    settings: { ...settings, distribution: 'etcd' },
    datastore: { ...datastore, clusterId: 'c', members: [...voters] },
  })
  return { world, server }
}

/** Returns the state of a responsive datastore in which the `lost` members are down. */
function seenBy(server: Actor, ...lost: readonly string[]): Partial<ObservedDistributionState> {
  const { members } = planIn(server).plan
  return {
    healthy: true,
    members: members.map(({ name }) => ({ name, voter: true, healthy: !lost.includes(name) })),
  }
}

/** Returns the OS action after the server's disk has rejected writes for `ms`. */
function orderedAfter(
  { world, server }: { world: SlotWorld; server: Actor },
  ms: number,
  fields: Partial<ObservedDistributionState> = seenBy(server),
) {
  const { state, keys } = server
  const since = world.now
  const step = { now: (since + ms) as typeof since, crypto: keys.crypto, state, effects: [], dirty: false }
  const facts = { ...state.distribution, ...fields }
  return rollbackWhileDiskFull(step, since, [{ kind: 'distribution', observed: facts }])?.step ?? null
}

describe('a server whose disk rejects writes after an OS upgrade', () => {
  test('falls back to its previous image within 90 seconds after the trial boot times out', async () => {
    const fixture = await onTrial()
    expect(orderedAfter(fixture, ISOLATED_AFTER_MS - 1_000)).toBeNull()
    expect(orderedAfter(fixture, ISOLATED_AFTER_MS + DEADLINE_MS)).toMatchObject({
      kind: 'rollback',
      reason: expect.stringMatching(/refuses writes/),
    })
    expect(fixture.server.state.os.selfRollbackAt).not.toBeNull()
  })

  test('does not fall back to its previous image before the trial boot times out', async () => {
    const fixture = await onTrial()
    fixture.server.state.os.trialSince = (fixture.world.now + ISOLATED_AFTER_MS) as typeof fixture.world.now
    expect(orderedAfter(fixture, ISOLATED_AFTER_MS + DEADLINE_MS - 1_000)).toBeNull()
    const other = defined(fixture.world.actors.find((actor) => actor !== fixture.server))
    expect(orderedAfter({ ...fixture, server: other }, 10 * ISOLATED_AFTER_MS)).toBeNull()
  })

  test('postpones falling back to its previous image if the datastore does not respond or would lose its quorum', async () => {
    const fixture = await onTrial()
    const { server } = fixture
    const [lost] = planIn(server).plan.members.filter(({ id }) => id !== server.id)
    const late = ISOLATED_AFTER_MS + DEADLINE_MS
    expect(orderedAfter(fixture, late, seenBy(server, lost?.name ?? ''))).toBeNull()
    expect(orderedAfter(fixture, late, { healthy: false, leaderless: true })).toBeNull()
    expect(orderedAfter(fixture, late)?.kind).toBe('rollback')
  })

  test('falls back to its previous image once its datastore has had no leader for 90 seconds', async () => {
    const fixture = await onTrial()
    const orders = Array.from({ length: 20 }, (_, i) =>
      orderedAfter(fixture, DEADLINE_MS + i * 10_000, { healthy: false, leaderless: true }),
    )
    const first = orders.findIndex((step) => step !== null)
    expect(orders[first]?.kind).toBe('rollback')
    expect(first * 10_000).toBe(ISOLATED_AFTER_MS)
  })

  test('falls back to its previous image despite an unhealthy datastore if the operator has accepted downtime', async () => {
    const fixture = await onTrial()
    const { os } = planIn(fixture.server).plan
    if (os === null) throw new Error('no rollout')
    patchPlan(fixture.server, { os: { ...os, policy: { ...os.policy, acceptDowntime: true } } })
    expect(orderedAfter(fixture, ISOLATED_AFTER_MS + DEADLINE_MS, { healthy: false })?.kind).toBe('rollback')
  })

  test('clears its cache of the last OS command when falling back, so that the same command can be issued again later', async () => {
    const fixture = await onTrial()
    fixture.server.state.lastSpecs.os = 'the order of before'
    expect(orderedAfter(fixture, ISOLATED_AFTER_MS + DEADLINE_MS)?.kind).toBe('rollback')
    expect(fixture.server.state.lastSpecs.os).toBe('')
  })
})
