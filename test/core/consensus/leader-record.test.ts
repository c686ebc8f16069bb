import { describe, expect, test } from 'vitest'
import { nodeId, term } from '../../../src/core/base/ids.ts'
import {
  decodeLeaderRecord,
  encodeLeaderRecord,
  type LeaderRecord,
  leaderRecordError,
  leaderRecordKey,
  newestLeaderRecord,
  verifyLeaderRecord,
} from '../../../src/core/consensus/leader-record.ts'
import { genesisRoot } from '../../../src/core/plan/plan.ts'
import { defined } from '../../defined.ts'
import { formed, genesisIn, leaderOf, logged, planIn } from '../harness.ts'

async function published() {
  const world = await formed({ count: 3 })
  world.pass(1_000)
  const leader = leaderOf(world)
  const record = defined(leader.effects.filter((effect) => effect.kind === 'publish').at(-1)?.record)
  const { genesis, id } = genesisIn(leader)
  const isValid = (found: LeaderRecord): boolean =>
    verifyLeaderRecord(leader.keys.crypto, genesisRoot(leader.keys.crypto, genesis, id), found)
  return { world, leader, record, genesis, id, holds: isValid }
}

describe('the DHT record that announces the elected leader', () => {
  test('is valid with the votes of a majority', async () => {
    const { record, holds: isValid } = await published()
    expect(isValid(record)).toBe(true)
    expect(record.votes.length).toBeGreaterThanOrEqual(2)
  })

  test('is invalid if its leader, term or cluster is changed', async () => {
    const { record, holds: isValid, world, leader, genesis } = await published()
    const other = world.actors.find((actor) => actor !== leader)
    expect(isValid({ ...record, leader: other?.id ?? nodeId('x') })).toBe(false)
    expect(isValid({ ...record, term: term(record.term + 1) })).toBe(false)
    expect(isValid({ ...record, era: genesis.networkId })).toBe(false)
  })

  test('is invalid with votes from a minority, duplicate votes or votes from non-members', async () => {
    const { record, holds: isValid } = await published()
    const vote = defined(record.votes[0])
    expect(isValid({ ...record, votes: [vote] })).toBe(false)
    expect(isValid({ ...record, votes: [vote, vote, vote] })).toBe(false)
    expect(
      isValid({ ...record, votes: record.votes.map((each) => ({ ...each, node: nodeId('stranger') })) }),
    ).toBe(false)
    const invented = {
      term: term(1),
      index: 1,
      plan: record.era,
      base: record.era,
      voters: [vote.node],
      signatures: [vote],
    }
    expect(isValid({ ...record, votes: [vote], chain: [invented] })).toBe(false)
  })

  test('prompts a disconnected node to connect to the leader, unless the record is forged', async () => {
    const { world, record, leader } = await published()
    const finder = defined(world.actors.find((actor) => actor !== leader))
    world.isolate(finder)
    const dials = () => finder.effects.filter(({ kind }) => kind === 'dial').length
    const before = dials()
    world.dispatch(finder, { kind: 'leader-records', records: [{ ...record, term: term(99) }] })
    expect(dials()).toBe(before)
    expect(logged(finder, 'leader-record.refused')).toHaveLength(1)
    world.dispatch(finder, { kind: 'leader-records', records: [record] })
    expect(dials()).toBe(before + 1)
    expect(finder.state.replication.leaderTerm).toBe(record.term)
  })

  test('can still be verified against the genesis after servers were added', async () => {
    const cluster = { servers: 3, promote: 'any' } as const
    const world = await formed({ count: 3, expect: 1, cluster, off: (i) => i > 0 })
    const first = leaderOf(world)
    for (const actor of world.actors.slice(1)) world.switchOn(actor)
    world.until(() => planIn(first).plan.voters.length === 3)
    world.switchOff(first)
    world.until(() => world.actors.some((actor) => actor.isOn && actor.state.replication.leadership !== null))
    const leader = leaderOf(world)
    world.pass(1_000)
    const record = defined(leader.effects.filter((effect) => effect.kind === 'publish').at(-1)?.record)
    expect(record.chain).toHaveLength(2)
    const { genesis, id } = genesisIn(leader)
    const { crypto } = leader.keys
    expect(verifyLeaderRecord(crypto, genesisRoot(crypto, genesis, id), record)).toBe(true)
    const dials = () => leader.effects.filter(({ kind }) => kind === 'dial').length
    const before = dials()
    world.dispatch(leader, { kind: 'leader-records', records: [record] })
    expect(dials()).toBe(before)
  })

  test('is unchanged by encoding and decoding', async () => {
    const { record } = await published()
    expect(decodeLeaderRecord(encodeLeaderRecord(record))).toEqual(record)
    expect(decodeLeaderRecord(new Uint8Array([1, 2, 3]))).toBeNull()
    expect(decodeLeaderRecord(new Uint8Array(65 * 1024))).toBeNull()
  })

  test('is selected from several lookup results by the highest Raft term', async () => {
    const { record } = await published()
    const values = [3, 9, 5].map((n) => encodeLeaderRecord({ ...record, term: term(n) }))
    expect(newestLeaderRecord([new Uint8Array([7]), ...values])).toBe(2)
    expect(newestLeaderRecord([new Uint8Array([7])])).toBe(0)
  })

  test('is rejected if it is stored under another cluster’s DHT key or has invalid votes', async () => {
    const { record, leader, genesis, id } = await published()
    const { crypto } = leader.keys
    const error = (known: boolean, key: string, value: Uint8Array) =>
      leaderRecordError(crypto, known ? genesisRoot(crypto, genesis, id) : null, key, value)
    const value = encodeLeaderRecord(record)
    const forged = encodeLeaderRecord({ ...record, term: term(99) })
    expect(error(true, leaderRecordKey(id), value)).toBeNull()
    expect(error(true, leaderRecordKey(id), forged)).toBe('votes do not prove the leader')
    expect(error(false, leaderRecordKey(id), forged)).toBeNull()
    // A node of another cluster generation cannot verify the record, but stores it for other nodes.
    const otherGeneration = { ...genesisRoot(crypto, genesis, id), id: genesis.networkId }
    expect(leaderRecordError(crypto, otherGeneration, leaderRecordKey(id), forged)).toBeNull()
    expect(error(true, leaderRecordKey(genesis.networkId), value)).toBe(
      'key and record name different clusters',
    )
    expect(error(true, leaderRecordKey(id), new Uint8Array([1]))).toBe('not a leader record')
  })
})
