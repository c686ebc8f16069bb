import { describe, expect, test } from 'vitest'
import {
  DATASTORE_GAP_MAX_MS,
  ISOLATED_GAP_MS,
  ISOLATED_MS,
  OS_ROLLOUT_STEP_MS,
  RECALL_MS,
} from '../../../src/core/base/timing.ts'
import type { DistributionFacts } from '../../../src/core/plan/orders.ts'
import { nameOf } from '../../../src/core/plan/plan.ts'
import { type Actor, amend, leaderOf, planIn, sent, statusIn } from '../harness.ts'
import { osOrderOf, type SlotStage, slotted, upgrade } from '../os-harness.ts'

const DEADLINE_MS = 60_000

/** The machine's view of the mesh and the datastore. */
interface Seen {
  readonly path?: 'direct' | 'none'
  readonly datastore?: Partial<DistributionFacts>
  /** The number of other datastore members that are healthy. */
  readonly others?: number
}

function sees(stage: SlotStage, actor: Actor, seen: Seen): void {
  const { path = 'none', datastore = { healthy: false }, others = 2 } = seen
  const { mesh } = actor.state
  const { leaderless: _, ...distribution } = actor.state.distribution
  const ids = [actor.id, ...planIn(actor).plan.voters.filter((id) => id !== actor.id)]
  const members = ids.map((id, i) => ({
    name: nameOf(planIn(actor).plan, id),
    voter: true,
    healthy: i <= others,
  }))
  const peers = mesh.peers.map(({ id }) => ({ id, path }))
  stage.tell(actor, { kind: 'mesh', facts: { ...mesh, peers } })
  stage.tell(actor, { kind: 'distribution', facts: { ...distribution, members, ...datastore } })
}

/** One of three servers has just started a trial boot of an image that breaks its network. */
async function cutOff(seen: Seen = {}): Promise<{ stage: SlotStage; server: Actor }> {
  const stage = await slotted({ count: 3 })
  upgrade(stage, leaderOf(stage), 'good-1', { healthDeadlineMs: DEADLINE_MS })
  stage.workUntil(() => stage.boots.length === 1)
  const [server] = stage.boots
  if (server === undefined) throw new Error('nobody booted')
  stage.isolate(server)
  const { settings, datastore, voters } = planIn(server).plan
  amend(server, {
    settings: { ...settings, distribution: 'etcd' },
    datastore: { ...datastore, clusterId: 'c', members: [...voters] },
  })
  sees(stage, server, seen)
  return { stage, server }
}

const stepOf = (server: Actor) => osOrderOf(server)?.step

describe('a server that is isolated during a trial boot', () => {
  test('falls back without permits after the health deadline and the isolation timeout, and gives the reason', async () => {
    const { stage, server } = await cutOff()
    stage.pass(ISOLATED_MS - 10_000)
    expect(stepOf(server)).toEqual({ kind: 'wait' })
    stage.pass(20_000)
    expect(stepOf(server)).toMatchObject({
      kind: 'rollback',
      reason: expect.stringMatching(/reaches no other machine/),
    })
  })

  test.each<[string, Seen]>([
    ['the mesh still has a path and its datastore does not respond', { path: 'direct' }],
    ['its datastore has a leader', { path: 'direct', datastore: { healthy: false, voter: true } }],
    ['the datastore’s quorum depends on it', { path: 'direct', datastore: { healthy: true }, others: 1 }],
  ])('does not fall back, and suggests a manual reboot, if %s', async (_, seen) => {
    const { stage, server } = await cutOff(seen)
    stage.pass(2 * ISOLATED_MS)
    expect(stepOf(server)).toEqual({ kind: 'wait' })
    const { problems } = statusIn(stage, server)
    expect(problems.find(({ code }) => code === 'os.kept-on-trial')?.hint).toContain('`reboot` here')
  })

  test('falls back if the datastore has a quorum without it', async () => {
    const { stage, server } = await cutOff({ path: 'direct', datastore: { healthy: true } })
    stage.pass(2 * ISOLATED_MS)
    expect(stepOf(server)?.kind).toBe('rollback')
  })

  test('falls back if it reaches some peers but no leader', async () => {
    const { stage, server } = await cutOff()
    const [other] = stage.actors.filter((actor) => actor !== server)
    if (other === undefined) throw new Error('nobody else')
    stage.tell(server, { kind: 'connected', peer: other.id })
    stage.pass(2 * ISOLATED_MS)
    expect(stepOf(server)).toMatchObject({
      kind: 'rollback',
      reason: expect.stringMatching(/sees no leader/),
    })
  })

  test('falls back if its datastore reports no leader, whatever the mesh state', async () => {
    const { stage, server } = await cutOff({
      path: 'direct',
      datastore: { healthy: false, leaderless: true },
    })
    stage.pass(2 * ISOLATED_MS)
    expect(stepOf(server)?.kind).toBe('rollback')
  })

  test('restarts the isolation timeout after contact with a leader', async () => {
    const { stage, server } = await cutOff()
    stage.pass(ISOLATED_MS - 10_000)
    // Drop only the permits that would let the server fall back.
    stage.drop = (_, to, { kind }) => to === server && kind === 'permit'
    stage.rejoin(server)
    stage.until(() => server.state.replication.leader !== null)
    stage.isolate(server)
    stage.pass(ISOLATED_MS - 10_000)
    expect(stepOf(server)).toEqual({ kind: 'wait' })
    stage.pass(20_000)
    expect(stepOf(server)?.kind).toBe('rollback')
  })

  test('tolerates a brief datastore restart, but restarts the isolation timeout after a long one', async () => {
    const says = (datastore: Partial<DistributionFacts>): Seen => ({ path: 'direct', datastore })
    const leaderless = says({ healthy: false, leaderless: true })
    const unreachable = says({ healthy: false })
    const { stage, server } = await cutOff(leaderless)
    stage.pass(ISOLATED_MS - 10_000)
    sees(stage, server, unreachable)
    stage.pass(DATASTORE_GAP_MAX_MS - 5_000)
    expect(stepOf(server)).toEqual({ kind: 'wait' })
    sees(stage, server, leaderless)
    expect(stepOf(server)?.kind).toBe('rollback')

    const late = await cutOff(leaderless)
    late.stage.pass(ISOLATED_MS - 10_000)
    sees(late.stage, late.server, unreachable)
    late.stage.pass(DATASTORE_GAP_MAX_MS + 5_000)
    sees(late.stage, late.server, leaderless)
    late.stage.pass(ISOLATED_MS - 5_000)
    expect(stepOf(late.server)).toEqual({ kind: 'wait' })
  })

  test('does not count the time in which its process was frozen', async () => {
    const { stage, server } = await cutOff()
    stage.pass(10_000)
    const { leaderless } = server.state.os
    if (leaderless === null) throw new Error('somebody leads')
    const seenAt = (leaderless.seenAt - ISOLATED_GAP_MS - 1) as typeof leaderless.seenAt
    server.state.os.leaderless = { ...leaderless, seenAt }
    stage.pass(ISOLATED_MS - 1_000)
    expect(stepOf(server)).toEqual({ kind: 'wait' })
  })

  test('grants no permits after deciding to fall back, until a timeout shows that it has not rebooted', async () => {
    const { stage, server } = await cutOff()
    stage.pass(2 * ISOLATED_MS)
    expect(stepOf(server)?.kind).toBe('rollback')
    expect(permitsAnother(stage, server)).toBe(false)
    stage.pass(OS_ROLLOUT_STEP_MS + 1_000)
    expect(permitsAnother(stage, server)).toBe(true)
  })

  test('still grants no permits if its daemon restarts before the fallback reboot', async () => {
    const { stage, server } = await cutOff()
    stage.pass(2 * ISOLATED_MS)
    stage.restart(server)
    const facts = stage.slots.get(server)?.facts
    if (facts === undefined) throw new Error('no slots')
    stage.tell(server, { kind: 'os', facts: { ...facts, isLeaving: true } })
    stage.pass(RECALL_MS)
    expect(permitsAnother(stage, server)).toBe(false)
    stage.pass(OS_ROLLOUT_STEP_MS)
    expect(permitsAnother(stage, server)).toBe(true)
  })
})

/** Heals the network, gives another server the disruption lock, and checks whether `server` grants a permit. */
function permitsAnother(stage: SlotStage, server: Actor): boolean {
  const other = stage.actors.find((actor) => actor !== server)
  if (other === undefined) throw new Error('nobody else')
  const { plan } = planIn(server)
  const act = { kind: 'reboot', node: other.id, attempt: plan.acts + 1 } as const
  amend(server, { act, acts: act.attempt })
  sees(stage, server, { path: 'direct', datastore: { healthy: true } })
  const before = sent(server, 'permit').length
  const { kind, attempt } = act
  stage.hear(server, other.id, { kind: 'permit.ask', era: plan.era, act: kind, attempt, nonce: 'n' })
  return sent(server, 'permit').length > before
}
