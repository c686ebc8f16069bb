import { describe, expect, test } from 'vitest'
import {
  DATASTORE_LEADERLESS_REPORT_TTL_MS,
  ISOLATED_AFTER_MS,
  ISOLATION_CHECK_GAP_MAX_MS,
  OS_ROLLOUT_STEP_TIMEOUT_MS,
  STALE_DISK_CHECK_TIMEOUT_MS,
} from '../../../src/core/base/timing.ts'
import { nameOf } from '../../../src/core/plan/plan.ts'
import type { ObservedDistributionState } from '../../../src/core/plan/specs.ts'
import { defined } from '../../defined.ts'
import { type Actor, patchPlan, planIn, sent, statusIn } from '../harness.ts'
import { inTrialBoot, osOrderOf, type SlotWorld } from '../os-harness.ts'

const DEADLINE_MS = 60_000

/** The machine's view of the mesh and the datastore. */
interface Observation {
  readonly path?: 'direct' | 'none'
  readonly datastore?: Partial<ObservedDistributionState>
  /** The number of other datastore members that are healthy. */
  readonly others?: number
}

function observe(world: SlotWorld, actor: Actor, seen: Observation): void {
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
  world.dispatch(actor, { kind: 'mesh', observed: { ...mesh, peers } })
  world.dispatch(actor, { kind: 'distribution', observed: { ...distribution, members, ...datastore } })
}

/** One of three servers has just started a trial boot of an image that breaks its network. */
async function cutOff(seen: Observation = {}): Promise<{ world: SlotWorld; server: Actor }> {
  const { world, server } = await inTrialBoot({ healthDeadlineMs: DEADLINE_MS })
  world.isolate(server)
  const { settings, datastore, voters } = planIn(server).plan
  patchPlan(server, {
    settings: { ...settings, distribution: 'etcd' },
    datastore: { ...datastore, clusterId: 'c', members: [...voters] },
  })
  observe(world, server, seen)
  return { world, server }
}

const stepOf = (server: Actor) => osOrderOf(server)?.step

describe('a server that loses contact with the leader during a trial boot', () => {
  test('reboots into its previous image after 90 seconds, without the other servers’ permission', async () => {
    const { world, server } = await cutOff()
    world.pass(ISOLATED_AFTER_MS - 10_000)
    expect(stepOf(server)).toEqual({ kind: 'wait' })
    world.pass(20_000)
    expect(stepOf(server)).toMatchObject({
      kind: 'rollback',
      reason: expect.stringMatching(/reaches no other machine/),
    })
  })

  test.each<[string, Observation]>([
    ['the mesh still works but the local datastore does not respond', { path: 'direct' }],
    [
      'the datastore still has an etcd leader',
      { path: 'direct', datastore: { healthy: false, voter: true } },
    ],
    [
      'the datastore would lose its quorum without this server',
      { path: 'direct', datastore: { healthy: true }, others: 1 },
    ],
  ])('stays on the new image, and suggests a manual reboot, if %s', async (_, seen) => {
    const { world, server } = await cutOff(seen)
    world.pass(2 * ISOLATED_AFTER_MS)
    expect(stepOf(server)).toEqual({ kind: 'wait' })
    const { problems } = statusIn(world, server)
    expect(problems.find(({ code }) => code === 'os.kept-on-trial')?.hint).toContain('`reboot` here')
  })

  test('falls back to the previous image if the datastore has a quorum without this server', async () => {
    const { world, server } = await cutOff({ path: 'direct', datastore: { healthy: true } })
    world.pass(2 * ISOLATED_AFTER_MS)
    expect(stepOf(server)?.kind).toBe('rollback')
  })

  test('falls back to the previous image if it reaches some peers but no leader', async () => {
    const { world, server } = await cutOff()
    const other = defined(world.actors.filter((actor) => actor !== server)[0])
    world.dispatch(server, { kind: 'connected', peer: other.id })
    world.pass(2 * ISOLATED_AFTER_MS)
    expect(stepOf(server)).toMatchObject({
      kind: 'rollback',
      reason: expect.stringMatching(/sees no leader/),
    })
  })

  test('falls back to the previous image if its datastore has no leader, even if the mesh still works', async () => {
    const { world, server } = await cutOff({
      path: 'direct',
      datastore: { healthy: false, leaderless: true },
    })
    world.pass(2 * ISOLATED_AFTER_MS)
    expect(stepOf(server)?.kind).toBe('rollback')
  })

  test('restarts its countdown to falling back to the previous image after any contact with a leader', async () => {
    const { world, server } = await cutOff()
    world.pass(ISOLATED_AFTER_MS - 10_000)
    // Drop only the permits that would let the server fall back.
    world.drop = (_, to, { kind }) => to === server && kind === 'permit'
    world.rejoin(server)
    world.until(() => server.state.replication.leader !== null)
    world.isolate(server)
    world.pass(ISOLATED_AFTER_MS - 10_000)
    expect(stepOf(server)).toEqual({ kind: 'wait' })
    world.pass(20_000)
    expect(stepOf(server)?.kind).toBe('rollback')
  })

  test('restarts its countdown to falling back to the previous image if its datastore does not respond for over 30 seconds', async () => {
    const withMeshUp = (datastore: Partial<ObservedDistributionState>): Observation => ({
      path: 'direct',
      datastore,
    })
    const leaderless = withMeshUp({ healthy: false, leaderless: true })
    const unreachable = withMeshUp({ healthy: false })
    const { world, server } = await cutOff(leaderless)
    world.pass(ISOLATED_AFTER_MS - 10_000)
    observe(world, server, unreachable)
    world.pass(DATASTORE_LEADERLESS_REPORT_TTL_MS - 5_000)
    expect(stepOf(server)).toEqual({ kind: 'wait' })
    observe(world, server, leaderless)
    expect(stepOf(server)?.kind).toBe('rollback')

    const late = await cutOff(leaderless)
    late.world.pass(ISOLATED_AFTER_MS - 10_000)
    observe(late.world, late.server, unreachable)
    late.world.pass(DATASTORE_LEADERLESS_REPORT_TTL_MS + 5_000)
    observe(late.world, late.server, leaderless)
    late.world.pass(ISOLATED_AFTER_MS - 5_000)
    expect(stepOf(late.server)).toEqual({ kind: 'wait' })
  })

  test('does not count time during which its daemon was suspended towards the timeout for falling back to the previous image', async () => {
    const { world, server } = await cutOff()
    world.pass(10_000)
    const { leaderless } = server.state.os
    if (leaderless === null) throw new Error('somebody leads')
    const seenAt = (leaderless.seenAt - ISOLATION_CHECK_GAP_MAX_MS - 1) as typeof leaderless.seenAt
    server.state.os.leaderless = { ...leaderless, seenAt }
    world.pass(ISOLATED_AFTER_MS - 1_000)
    expect(stepOf(server)).toEqual({ kind: 'wait' })
  })

  test('denies other servers permission to restart while its own reboot into the previous image is pending', async () => {
    const { world, server } = await cutOff()
    world.pass(2 * ISOLATED_AFTER_MS)
    expect(stepOf(server)?.kind).toBe('rollback')
    expect(permitsAnother(world, server)).toBe(false)
    world.pass(OS_ROLLOUT_STEP_TIMEOUT_MS + 1_000)
    expect(permitsAnother(world, server)).toBe(true)
  })

  test('keeps denying other servers permission to reboot while its own fallback is pending, even after a daemon restart', async () => {
    const { world, server } = await cutOff()
    world.pass(2 * ISOLATED_AFTER_MS)
    world.restart(server)
    const facts = defined(world.slots.get(server)?.facts)
    world.dispatch(server, { kind: 'os', observed: { ...facts, isLeaving: true } })
    world.pass(STALE_DISK_CHECK_TIMEOUT_MS)
    expect(permitsAnother(world, server)).toBe(false)
    world.pass(OS_ROLLOUT_STEP_TIMEOUT_MS)
    expect(permitsAnother(world, server)).toBe(true)
  })
})

/** Heals the network, gives another server the disruption lock, and checks whether `server` grants a permit. */
function permitsAnother(world: SlotWorld, server: Actor): boolean {
  const other = defined(world.actors.find((actor) => actor !== server))
  const { plan } = planIn(server)
  const act = { kind: 'reboot', node: other.id, attempt: plan.acts + 1 } as const
  patchPlan(server, { act, acts: act.attempt })
  observe(world, server, { path: 'direct', datastore: { healthy: true } })
  const before = sent(server, 'permit').length
  const { kind, attempt } = act
  world.receive(server, other.id, { kind: 'permit.ask', era: plan.era, act: kind, attempt, nonce: 'n' })
  return sent(server, 'permit').length > before
}
