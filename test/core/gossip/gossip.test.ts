import { beforeAll, describe, expect, test } from 'vitest'
import { sha256, symbolicKeyFactory } from '../../../sim/engine/crypto.ts'
import { randomFrom } from '../../../sim/engine/random.ts'
import { type NodeRecord, type SignedRecord, signRecord } from '../../../src/core/base/record.ts'
import {
  CLONE_GONE_AFTER_MS,
  LARGE_CLUSTER_MIN_MEMBERS,
  RECORD_RENEW_INTERVAL_MS,
  RECORD_REQUEST_INTERVAL_MS,
  RECORD_SEQ_BLOCK_SIZE,
  RECORDS_MAX,
} from '../../../src/core/base/timing.ts'
import { recordOf } from '../../../src/core/gossip/gossip.ts'
import {
  type Actor,
  createWorld,
  formed,
  leaderOf,
  logged,
  sent,
  statusIn,
  type TestWorld,
} from '../harness.ts'

const keymaker = symbolicKeyFactory()
let template: NodeRecord

beforeAll(async () => {
  const world = await createWorld({ count: 1, expect: 9 })
  const own = recordOf(world.actor(0).state, world.actor(0).id)
  if (own === undefined) throw new Error('no record')
  template = own
})

/** Signs a modified record with this node's keys. */
function alter(actor: Actor, changes: Partial<NodeRecord>): SignedRecord {
  return signRecord(actor.keys.crypto, { ...template, id: actor.id, session: 'another', ...changes })
}

const records = (...list: readonly SignedRecord[]) => ({ kind: 'records' as const, records: [...list] })

describe('gossiped node records', () => {
  test('reach every node', async () => {
    const world = await createWorld({ count: 5, expect: 9 })
    world.pass(5_000)
    for (const actor of world.actors) expect(actor.state.gossip.records.size).toBe(5)
  })

  test('reach every node within five seconds after a period of message loss ends', async () => {
    const world = await createWorld({ count: 4, expect: 9, off: () => true })
    world.drop = (_from, _to, message) => message.kind === 'records'
    for (const actor of world.actors) world.switchOn(actor)
    world.pass(2_000)
    expect(world.actor(0).state.gossip.records.size).toBe(1)
    // Gossip must deliver the missing records without waiting for the nodes to republish them.
    world.drop = () => false
    world.pass(5_000)
    for (const actor of world.actors) expect(actor.state.gossip.records.size).toBe(4)
  })

  test('are not sent again while all nodes already have the same records', async () => {
    const world = await formed({ count: 4 })
    world.pass(60_000)
    const before = world.actors.map(
      (actor) => sent(actor, 'records').length + sent(actor, 'inventory').length,
    )
    world.pass(120_000)
    const after = world.actors.map((actor) => sent(actor, 'records').length + sent(actor, 'inventory').length)
    expect(after).toEqual(before)
  })

  test('are replaced only by records with a higher sequence number', async () => {
    const world = await createWorld({ count: 3, expect: 9 })
    const [a, b, c] = [world.actor(0), world.actor(1), world.actor(2)]
    const { session } = b.state
    world.receive(a, c.id, records(alter(b, { session, seq: 5_000 })))
    expect(recordOf(a.state, b.id)?.seq).toBe(5_000)
    world.receive(a, c.id, records(alter(b, { session, seq: 4_999 })))
    world.receive(a, c.id, records(alter(b, { session, seq: 5_000, expect: 3 })))
    expect(recordOf(a.state, b.id)).toMatchObject({ seq: 5_000, expect: 9 })
  })

  test('are rejected if they are forged or belong to another network', async () => {
    const world = await createWorld({ count: 3, expect: 9 })
    const [a, b, c] = [world.actor(0), world.actor(1), world.actor(2)]
    const forged = signRecord(c.keys.crypto, { ...template, id: b.id, seq: 9_000 })
    world.receive(a, c.id, records(forged))
    world.receive(a, c.id, records(alter(b, { seq: 9_000, network: sha256(new Uint8Array(1)) })))
    expect(recordOf(a.state, b.id)?.seq).not.toBe(9_000)
    expect(logged(a, 'message.refused').map(({ fields }) => fields.from)).toEqual([c.id, c.id])
  })

  test('are stored up to a limit, beyond which only non-members’ records are evicted', async () => {
    const world = await formed({ count: 3 })
    const a = leaderOf(world)
    const list: SignedRecord[] = []
    for (let i = 0; i < RECORDS_MAX + 100; i++) {
      const keys = await keymaker(`sybil${i}`, randomFrom(7, `sybil ${i}`))
      list.push(signRecord(keys.crypto, { ...template, id: keys.id }))
    }
    // Skip signature checks, because only the limit matters here.
    const { crypto } = a.keys
    const verify = crypto.verify
    crypto.verify = () => true
    for (const signed of list) world.receive(a, world.actor(1).id, records(signed))
    crypto.verify = verify
    expect(a.state.gossip.records.size).toBe(RECORDS_MAX)
    for (const actor of world.actors) expect(recordOf(a.state, actor.id)).toBeDefined()
    expect(recordOf(a.state, list.at(-1)?.record.id ?? a.id)).toBeDefined()
    expect(recordOf(a.state, list[0]?.record.id ?? a.id)).toBeUndefined()
  })
})

describe('gossip in a large cluster', () => {
  /** Returns two nodes with the records of a large cluster, and the records of new nodes. */
  const largeCluster = async () => {
    const world = await formed({ count: 2 })
    const strangers: SignedRecord[] = []
    const { genesisId } = world.actor(0).state
    for (let i = 0; i < LARGE_CLUSTER_MIN_MEMBERS + 30; i++) {
      const keys = await keymaker(`other${i}`, randomFrom(8, `other ${i}`))
      const genesis = i < LARGE_CLUSTER_MIN_MEMBERS ? genesisId : null
      strangers.push(signRecord(keys.crypto, { ...template, id: keys.id, genesis }))
    }
    for (const { keys } of world.actors) keys.crypto.verify = () => true
    const [a, b] = [world.actor(0), world.actor(1)]
    for (const actor of world.actors) {
      for (const signed of strangers.slice(0, LARGE_CLUSTER_MIN_MEMBERS))
        world.receive(actor, a.id, records(signed))
    }
    return { world, a, b, newcomers: strangers.slice(LARGE_CLUSTER_MIN_MEMBERS) }
  }

  test('makes a member republish its own node record at most once per renewal interval, however many new nodes appear', async () => {
    const { world, a, b, newcomers } = await largeCluster()
    world.pass(3 * RECORD_RENEW_INTERVAL_MS)
    const before = recordOf(a.state, a.id)?.seq ?? 0
    for (const signed of newcomers) world.receive(a, b.id, records(signed))
    expect(recordOf(a.state, a.id)?.seq).toBe(before + 1)
    world.pass(RECORD_RENEW_INTERVAL_MS)
    expect(recordOf(a.state, a.id)?.seq).toBe(before + 2)
  })

  test('lets only the peer with the lower node ID start synchronising node records over a new connection', async () => {
    const { world, a, b } = await largeCluster()
    const compared = (actor: Actor): number => sent(actor, 'digest').filter(({ pull }) => pull).length
    const before = [a, b].map(compared)
    world.isolate(a)
    world.rejoin(a)
    const [first = 0, second = 0] = [a, b].map((actor, i) => compared(actor) - (before[i] ?? 0))
    expect(first + second).toBe(1)
    expect(first === 1).toBe(a.id < b.id)
  })

  test('synchronises only those buckets of node records whose hashes differ between two peers', async () => {
    const { world, a, b } = await largeCluster()
    world.drop = () => true
    world.pass(RECORD_REQUEST_INTERVAL_MS)
    world.receive(a, b.id, {
      kind: 'digest',
      records: 'f'.repeat(16),
      genesis: null,
      plan: null,
      era: null,
      pull: true,
    })
    const parts = sent(a, 'summary').at(-1)?.parts ?? []
    expect(parts.length).toBeGreaterThan(1)
    const before = sent(a, 'inventory').length
    world.receive(a, b.id, { kind: 'summary', parts })
    expect(sent(a, 'inventory')).toHaveLength(before)
    world.receive(a, b.id, { kind: 'summary', parts: parts.with(3, 'another') })
    expect(sent(a, 'inventory').slice(before)).toMatchObject([{ parts: [3], pull: true }])
  })
})

describe('gossip with many peers', () => {
  test('sends a new node the full set of node records from at most two of its eleven peers', async () => {
    const world = await createWorld({ count: 12, expect: 20, off: (i) => i === 11 })
    world.pass(5_000)
    const newcomer = world.actor(11)
    world.switchOn(newcomer)
    world.pass(RECORD_REQUEST_INTERVAL_MS - 1)
    expect(newcomer.state.gossip.records.size).toBe(12)
    const full = world.actors
      .flatMap(({ outbox }) => outbox)
      .filter(
        ({ to, message }) => to === newcomer.id && message.kind === 'records' && message.records.length > 1,
      )
    expect(full.length).toBeLessThanOrEqual(2)
  })
})

describe('the sequence number of a node’s gossip record', () => {
  test('never exceeds the number that the node has reserved on disk', async () => {
    const world = await createWorld({ count: 2, expect: 9 })
    world.pass(120_000)
    const a = world.actor(0)
    expect(recordOf(a.state, a.id)?.seq).toBeLessThanOrEqual(a.disk?.seq ?? -1)
  })

  test('is not reused after a restart', async () => {
    const world = await createWorld({ count: 2, expect: 9 })
    const a = world.actor(0)
    const before = recordOf(a.state, a.id)?.seq ?? Number.POSITIVE_INFINITY
    world.switchOff(a)
    world.switchOn(a)
    expect(recordOf(a.state, a.id)?.seq).toBeGreaterThan(before)
    expect(recordOf(world.actor(1).state, a.id)?.session).toBe(a.state.session)
  })

  test('jumps ahead if a peer has a higher-numbered record from an earlier run of the node', async () => {
    const world = await createWorld({ count: 2, expect: 9 })
    const [a, b] = [world.actor(0), world.actor(1)]
    world.receive(a, b.id, records(alter(a, { seq: 7 * RECORD_SEQ_BLOCK_SIZE })))
    expect(recordOf(a.state, a.id)).toMatchObject({
      seq: 7 * RECORD_SEQ_BLOCK_SIZE + 1,
      session: a.state.session,
    })
    expect(a.disk?.seq).toBeGreaterThan(7 * RECORD_SEQ_BLOCK_SIZE)
    expect(a.state.blocked).toBeNull()
  })
})

describe('the detection of two machines with the same node identity', () => {
  const hearOwnRecord = (world: TestWorld, of: Actor, session: string, by = 1): void => {
    const seq = (recordOf(of.state, of.id)?.seq ?? 0) + by
    world.receive(of, world.actor(1).id, records(alter(of, { seq, session })))
  }

  test('blocks a node with node.cloned when another process keeps publishing newer records with its identity', async () => {
    const world = await createWorld({ count: 2, expect: 9 })
    const a = world.actor(0)
    hearOwnRecord(world, a, 'copy')
    hearOwnRecord(world, a, 'copy')
    expect(a.state.blocked?.code).toBe('node.cloned')
    expect(statusIn(world, a).self.stage).toBe('blocked')
    expect(statusIn(world, a).problems.map(({ code }) => code)).toContain('node.cloned')
    expect(statusIn(world, a).waitingFor[0]).toContain('an operator')
  })

  test('does not mistake records from the node’s earlier runs for a clone', async () => {
    const world = await createWorld({ count: 2, expect: 9 })
    const a = world.actor(0)
    hearOwnRecord(world, a, 'monday')
    hearOwnRecord(world, a, 'tuesday')
    expect(a.state.blocked).toBeNull()
  })

  test('does not mistake a replayed old record for a clone', async () => {
    const world = await createWorld({ count: 2, expect: 9 })
    const a = world.actor(0)
    hearOwnRecord(world, a, 'monday', 5)
    hearOwnRecord(world, a, 'monday', -3)
    expect(a.state.blocked).toBeNull()
  })

  test('blocks a server with node.cloned while its clone is running, and unblocks the server once the clone is gone', async () => {
    const world = await formed({ count: 3 })
    const server = world.actors.find(({ id, state }) => state.durable.certified?.plan.voters.includes(id))
    if (server === undefined) throw new Error('nobody serves')
    world.dispatch(server, { kind: 'clone', address: '192.168.0.9' })
    world.pass(CLONE_GONE_AFTER_MS - 1_000)
    const problem = statusIn(world, server).problems.find(({ code }) => code === 'node.cloned')
    expect(problem?.message).toContain('192.168.0.9')
    world.dispatch(server, { kind: 'clone', address: '192.168.0.9' })
    world.pass(CLONE_GONE_AFTER_MS - 1_000)
    expect(server.state.blocked?.code).toBe('node.cloned')
    world.pass(5_000)
    expect(server.state.blocked).toBeNull()
    expect(statusIn(world, server).problems).toEqual([])
  })

  test('makes a third machine report a clone if it receives gossip from two daemons with the same node ID', async () => {
    const world = await formed({ count: 3 })
    const [a, b] = [world.actor(0), world.actor(1)]
    const { seq } = recordOf(a.state, a.id) ?? { seq: 0 }
    const deliver = (by: number, session: string): void =>
      world.receive(b, a.id, records(alter(a, { seq: seq + by, session })))
    const reportsClone = (): boolean =>
      statusIn(world, b).problems.some(({ code }) => code === 'node.cloned.host-0')
    world.drop = () => true
    deliver(1_000, 'copy')
    // The last record of an earlier run may arrive late.
    deliver(1, a.state.session)
    expect(reportsClone()).toBe(false)
    deliver(2, a.state.session)
    expect(reportsClone()).toBe(true)
    const forwarded = sent(b, 'records').at(-1)?.records[0]?.record
    expect(forwarded).toMatchObject({ id: a.id, session: 'copy' })
  })

  test('stops a cloned node from voting in bootstrap', async () => {
    const world = await createWorld({ count: 3 })
    const a = world.actor(0)
    const promises = sent(a, 'promise').length
    hearOwnRecord(world, a, 'copy')
    hearOwnRecord(world, a, 'copy')
    world.receive(a, world.actor(1).id, { kind: 'prepare', term: 9 as never, expect: 3 })
    expect(sent(a, 'promise')).toHaveLength(promises)
  })
})

describe('the table of recently seen peers', () => {
  test('stays bounded as non-members connect and disconnect, and keeps all members', async () => {
    const world = await formed({ count: 3 })
    const a = world.actor(0)
    for (let i = 0; i < RECORDS_MAX + 50; i++) {
      const peer = `stranger-${i}` as Actor['id']
      world.dispatch(a, { kind: 'connected', peer })
      world.dispatch(a, { kind: 'disconnected', peer })
    }
    expect(a.state.lastSeen.size).toBeLessThanOrEqual(RECORDS_MAX)
    for (const other of world.actors.slice(1)) expect(a.state.lastSeen.has(other.id)).toBe(true)
  })
})
