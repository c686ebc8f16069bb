import { describe, expect, test } from 'vitest'
import { digest, millis } from '../../src/core/base/ids.ts'
import { STALE_DISK_CHECK_TIMEOUT_MS } from '../../src/core/base/timing.ts'
import { bootstrapRefusal } from '../../src/core/bootstrap/refusal.ts'
import type { NodeStart } from '../../src/core/events.ts'
import { mayTakePartInBootstrap } from '../../src/core/gossip/gossip.ts'
import { type HardwareIds, NO_HARDWARE_IDS } from '../../src/core/membership/hardware-ids.ts'
import { start, step } from '../../src/core/node.ts'
import { computeStage } from '../../src/core/rollouts/node-stage.ts'
import { atLeast } from '../defined.ts'
import { type Actor, createWorld, FIRST_START, formed, sent, statusIn, type TestWorld } from './harness.ts'

/** Builds the start-up input from a node's disk, independent of the hardware. */
const startOf = ({ id, settings, claim, disk: durable }: Actor): NodeStart => ({
  ...FIRST_START,
  id,
  settings,
  claim,
  durable,
})

function startElsewhere(world: TestWorld, actor: Actor, name: string | null) {
  const fingerprint = name === null ? null : actor.keys.crypto.hash(new TextEncoder().encode(name))
  return start(actor.keys.crypto, world.now, { ...startOf(actor), fingerprint }).state
}

describe('a muster node', () => {
  test('goes through the start-up stages discovery, bootstrap and ready, in that order, when a new cluster forms', async () => {
    const world = await createWorld({ count: 3, off: () => true })
    const seen: string[] = []
    const recordStage = (): void => {
      const now = computeStage(world.actor(0).state, world.now)
      if (seen.at(-1) !== now) seen.push(now)
    }
    world.switchOn(world.actor(0))
    recordStage()
    world.drop = (_from, _to, message) => message.kind === 'prepare'
    world.switchOn(world.actor(1))
    world.switchOn(world.actor(2))
    recordStage()
    world.drop = () => false
    world.until(() => {
      recordStage()
      return seen.at(-1) === 'ready'
    })
    expect(seen).toEqual(['discovering', 'founding', 'ready'])
  })

  test('has the same persistent state on disk as in memory after the cluster has formed', async () => {
    const world = await formed({ count: 3 })
    for (const actor of world.actors) {
      expect(actor.disk).toEqual(actor.state.durable)
      expect(actor.outbox.length).toBeGreaterThan(0)
    }
  })

  test('keeps its ID, address and cluster after a restart', async () => {
    const world = await formed({ count: 3 })
    const [a] = atLeast(1, world.actors)
    const before = statusIn(world, a)
    world.switchOff(a)
    world.switchOn(a)
    world.pass(5_000)
    expect(statusIn(world, a).self).toMatchObject({ id: before.self.id, address: before.self.address })
    expect(statusIn(world, a).cluster.id).toBe(before.cluster.id)
  })

  test('becomes ready without a new bootstrap after a cluster-wide power cut', async () => {
    const world = await formed({ count: 3 })
    const before = world.actors.map(({ state }) => state.genesisId)
    for (const actor of world.actors) world.switchOff(actor)
    world.pass(60_000)
    const promises = world.actors.map((actor) => sent(actor, 'promise').length)
    for (const actor of world.actors) world.switchOn(actor)
    world.pass(10_000)
    expect(world.actors.map(({ state }) => state.genesisId)).toEqual(before)
    expect(world.actors.map((actor) => sent(actor, 'promise').length)).toEqual(promises)
    for (const actor of world.actors) expect(statusIn(world, actor).self.stage).toBe('ready')
  })

  test('stops waiting for an unreachable mesh peer at start-up, becomes ready, and later reports the problem mesh.unreachable', async () => {
    const world = await formed({ count: 3 })
    const [a, b] = atLeast(2, world.actors)
    world.switchOff(a)
    world.switchOn(a)
    const peers = world.actors
      .filter((actor) => actor !== a)
      .map(({ id }) => ({ id, path: id === b.id ? ('none' as const) : ('direct' as const) }))
    a.state.meshed = false
    world.dispatch(a, { kind: 'mesh', observed: { up: true, peers, problems: [] } })
    world.pass(5_000)
    expect(statusIn(world, a).self.stage).toBe('meshing')
    world.pass(20_000)
    expect(statusIn(world, a).self.stage).toBe('ready')
    const codes = () => statusIn(world, a).problems.map(({ code }) => code)
    expect(codes()).not.toContain('mesh.unreachable')
    world.until(() => codes().includes('mesh.unreachable'))
  })
})

describe('a node with an ephemeral state directory', () => {
  test('takes no part in bootstrap and does not join an existing cluster', async () => {
    const world = await createWorld({
      count: 3,
      expect: 3,
      ephemeral: (i) => (i === 2 ? 'a live system' : null),
    })
    world.pass(60_000)
    const [a, , c] = atLeast(3, world.actors)
    expect(a.state.genesisId).toBeNull()
    expect(sent(c, 'promise')).toEqual([])
    expect(statusIn(world, a).nodes.map(({ name }) => name)).toContain('host-2')
    const joined = await formed({
      count: 4,
      expect: 3,
      off: (i) => i === 3,
      ephemeral: (i) => (i === 3 ? 'x' : null),
    })
    joined.switchOn(joined.actor(3))
    joined.pass(10_000)
    expect(joined.actor(3).state.genesisId).toBeNull()
  })

  test('takes part in bootstrap if ephemeral state is explicitly allowed', async () => {
    const world = await createWorld({
      count: 3,
      ephemeral: () => 'tmpfs',
      settings: () => ({ allowEphemeral: true }),
    })
    world.pass(5_000)
    expect(new Set(world.actors.map(({ state }) => state.genesisId)).size).toBe(1)
    expect(world.actor(0).state.genesisId).not.toBeNull()
  })
})

describe('a node whose disk was moved or copied to another machine', () => {
  test('is blocked until an operator runs `muster adopt`', async () => {
    const world = await formed({ count: 3 })
    const a = world.actor(0)
    world.isolate(a)
    a.state = startElsewhere(world, a, 'another machine')
    expect(a.state.blocked?.code).toBe('state.other-machine')
    expect(a.state.replication.role).toBe('idle')
    world.dispatch(a, { kind: 'adopt' })
    expect(a.state.blocked).toBeNull()
    expect(a.disk?.fingerprint).toBe(a.state.fingerprint)
    expect(a.state.replication.role).toBe('idle')
    world.pass(STALE_DISK_CHECK_TIMEOUT_MS)
    expect(a.state.replication.role).not.toBe('idle')
  })

  test('detects the move from the changed hardware IDs, even if the machine ID is unchanged', async () => {
    const world = await formed({ count: 1 })
    const a = world.actor(0)
    const hardwareIdsOf = (part: string): HardwareIds => ({
      ...NO_HARDWARE_IDS,
      board: digest(part.repeat(64)),
    })
    const startWith = (storedHardwareIds: HardwareIds | null) => {
      const fingerprint = a.disk?.fingerprint ?? null
      const more = { hardwareIds: hardwareIdsOf('b'), storedHardwareIds, fingerprint }
      return start(a.keys.crypto, world.now, { ...startOf(a), ...more })
    }
    // Before bootstrap, and at format level 15, the hardware IDs are stored outside the state file.
    const fresh = start(a.keys.crypto, world.now, {
      ...startOf(a),
      durable: null,
      hardwareIds: hardwareIdsOf('b'),
    })
    expect(fresh.effects).toContainEqual({ kind: 'hardware-ids', hardwareIds: hardwareIdsOf('b') })
    expect(fresh.state.durable).not.toHaveProperty('hardware')
    expect(startWith(null).state.durable.hardware).toEqual(hardwareIdsOf('b'))
    const moved = startWith(hardwareIdsOf('a')).state
    expect(moved.blocked?.code).toBe('state.other-machine')
    // From now on, the state file contains the hardware IDs.
    a.disk = moved.durable
    const { state } = startWith(null)
    expect(state.blocked?.code).toBe('state.other-machine')
    step(a.keys.crypto, state, world.now, { kind: 'adopt' })
    expect(state.durable.hardware).toEqual(hardwareIdsOf('b'))
    expect(state.blocked).toBeNull()
  })

  test('reports the problem state.no-fingerprint instead of being blocked if the new machine has no machine ID', async () => {
    const world = await formed({ count: 3 })
    const a = world.actor(0)
    a.state = startElsewhere(world, a, null)
    expect(a.state.blocked).toBeNull()
    expect(statusIn(world, a).problems.map(({ code }) => code)).toContain('state.no-fingerprint')
  })

  test('stays blocked after `muster adopt` if the node was detected as a clone', async () => {
    const world = await formed({ count: 3 })
    const a = world.actor(0)
    a.state.blocked = { code: 'node.cloned', message: '', hint: '' }
    world.dispatch(a, { kind: 'adopt' })
    expect(a.state.blocked?.code).toBe('node.cloned')
  })
})

describe('a node with a damaged state file', () => {
  test('takes no part in bootstrap, because it cannot know how it voted before', async () => {
    const world = await createWorld({ count: 1, expect: 9 })
    const a = world.actor(0)
    const damaged = { message: 'torn', hint: 'reset' }
    const first = start(a.keys.crypto, millis(0), { ...startOf(a), damaged, durable: null })
    expect(first.state.blocked).toMatchObject({ code: 'state.damaged', message: 'torn' })
    expect(mayTakePartInBootstrap(first.state)).toBe(false)
    expect(bootstrapRefusal(first.state, millis(0))).toBe('blocked')
  })
})
