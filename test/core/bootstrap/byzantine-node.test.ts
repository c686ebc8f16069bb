import { describe, expect, test } from 'vitest'
import { type NodeId, term } from '../../../src/core/base/ids.ts'
import { type NodeRecord, signRecord } from '../../../src/core/base/record.ts'
import { GENESIS_PROOF_TIMEOUT_MS, ORPHAN_DATA_TIMEOUT_MS } from '../../../src/core/base/timing.ts'
import type { Message } from '../../../src/core/protocol.ts'
import { type Actor, createWorld, statusIn, type TestWorld } from '../harness.ts'

interface Attacker {
  readonly id: NodeId
  readonly send: (to: Actor, message: Message) => void
  /** Publishes a fresh record of the malicious node. */
  readonly show: (changes: Partial<NodeRecord>) => void
}

/** Starts the honest nodes and one extra, malicious node that has the token. */
async function withAttacker(
  honest: number,
): Promise<{ world: TestWorld; initialMembers: readonly Actor[]; attacker: Attacker }> {
  const world = await createWorld({ count: honest + 1, expect: honest, off: () => true })
  const initialMembers = world.actors.slice(0, honest)
  const { id, keys, claim } = world.actor(honest)
  const send = (to: Actor, message: Message): void => world.receive(to, id, message)
  let seq = 0
  const show = (changes: Partial<NodeRecord>): void => {
    seq += 1
    for (const founder of initialMembers) {
      const own = founder.state.gossip.records.get(founder.id)?.signed.record
      if (own === undefined) throw new Error('a founder has no record')
      const record = { ...own, id, claim, seq, session: 'lie', addresses: [], endpoints: [], ...changes }
      send(founder, { kind: 'records', records: [signRecord(keys.crypto, record)] })
    }
  }
  return { world, initialMembers, attacker: { id, send, show } }
}

const isFormed = (founders: readonly Actor[]): boolean =>
  founders.every(({ state }) => state.genesisId !== null)

/** Runs the attack ten times a second until the cluster has formed, and returns the elapsed milliseconds. */
function delayMs(world: TestWorld, founders: readonly Actor[], attack: (round: number) => void): number {
  const from = world.now
  for (let round = 0; !isFormed(founders) && world.now - from < 900_000; round++) {
    attack(round)
    world.pass(100)
  }
  return world.now - from
}

describe('bootstrap', () => {
  test('completes after a timeout even if a malicious node keeps claiming to have the datastore of an earlier cluster', async () => {
    const { world, initialMembers, attacker } = await withAttacker(3)
    for (const founder of initialMembers) world.switchOn(founder)
    const claim = { datastore: true, founding: false }
    // The honest nodes see the claim before they see each other.
    const ms = delayMs(world, initialMembers, (round) => {
      if (round % 50 === 0) attacker.show(claim)
      if (round === 1_000)
        expect(statusIn(world, world.actor(0)).problems.map(({ code }) => code)).toContain(
          'founding.datastore-found',
        )
    })
    expect(ms).toBeLessThan(ORPHAN_DATA_TIMEOUT_MS + 10_000)
  })

  test('completes after a timeout even if a malicious node keeps advertising clusters that do not exist', async () => {
    const { world, initialMembers, attacker } = await withAttacker(3)
    world.drop = () => true
    for (const founder of initialMembers) world.switchOn(founder)
    attacker.show({ genesis: world.actor(0).keys.crypto.hash(Uint8Array.of(255)) })
    world.drop = () => false
    const ms = delayMs(world, initialMembers, (round) => {
      if (round % 50 === 0)
        attacker.show({ genesis: world.actor(0).keys.crypto.hash(Uint8Array.of(round / 50)) })
    })
    expect(ms).toBeLessThan(3 * GENESIS_PROOF_TIMEOUT_MS + 10_000)
  })

  test.each([3, 4, 5])(
    'completes within a minute with %i machines even if a malicious node keeps starting new Paxos rounds',
    async (count) => {
      for (const termJump of [1, 1_000]) {
        for (const reach of [1, 2, count]) {
          const { world, initialMembers, attacker } = await withAttacker(count)
          world.drop = () => true
          for (const founder of initialMembers) world.switchOn(founder)
          world.drop = () => false
          const ms = delayMs(world, initialMembers, (round) => {
            if (round % 50 === 0) attacker.show({ founding: true })
            for (const founder of initialMembers.slice(0, reach)) {
              const next = term(founder.state.durable.founding.term + termJump)
              attacker.send(founder, { kind: 'prepare', term: next, expect: count })
            }
          })
          expect(ms, `${reach} are asked, ${termJump} terms ahead`).toBeLessThan(60_000)
        }
      }
    },
  )

  test('completes within a minute even if a malicious node refuses the Paxos requests of all honest nodes', async () => {
    for (const alsoProposes of [false, true]) {
      const { world, initialMembers, attacker } = await withAttacker(3)
      world.drop = (_from, _to, message) => message.kind === 'propose'
      for (const founder of initialMembers) world.switchOn(founder)
      const ms = delayMs(world, initialMembers, (round) => {
        if (round === 1) world.drop = () => false
        if (round % 50 === 0) attacker.show({ founding: true })
        for (const founder of initialMembers) {
          const inTerm = founder.state.durable.founding.term
          const promised = term(inTerm + 1_000)
          attacker.send(founder, {
            kind: 'founding.refused',
            term: inTerm,
            reason: 'term',
            promised,
            expect: 3,
          })
          if (alsoProposes) attacker.send(founder, { kind: 'prepare', term: promised, expect: 3 })
        }
      })
      expect(ms, alsoProposes ? 'it stands besides' : 'it refuses').toBeLessThan(60_000)
    }
  })

  test('completes after a timeout if two candidates reject each other and a malicious node never answers', async () => {
    const { world, initialMembers, attacker } = await withAttacker(2)
    world.drop = (_from, _to, message) => message.kind === 'prepare'
    for (const founder of initialMembers) world.switchOn(founder)
    world.until(() => initialMembers.every(({ state }) => state.bootstrap.candidacy?.term === 1))
    world.drop = () => false
    const ms = delayMs(world, initialMembers, (round) => {
      if (round % 50 === 0) attacker.show({ founding: true })
    })
    expect(ms).toBeLessThan(70_000)
  })

  test('completes within a minute even if a malicious node keeps repeating the same Paxos prepare request', async () => {
    const { world, initialMembers, attacker } = await withAttacker(3)
    world.drop = () => true
    for (const founder of initialMembers) world.switchOn(founder)
    world.drop = () => false
    const ms = delayMs(world, initialMembers, () => {
      for (const founder of initialMembers)
        attacker.send(founder, { kind: 'prepare', term: term(900), expect: 3 })
    })
    expect(ms).toBeLessThan(60_000)
  })
})
