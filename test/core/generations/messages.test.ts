import { expect, test } from 'vitest'
import { type Digest, digest, generationTag, term } from '../../../src/core/base/ids.ts'
import { simpleConfig } from '../../../src/core/plan/joint-config.ts'
import { planStatement } from '../../../src/core/plan/plan.ts'
import type { Message } from '../../../src/core/protocol.ts'
import { type Actor, followersOf, leaderOf, planIn, type TestWorld } from '../harness.ts'
import { settled } from './lost-quorum.ts'

const OTHER_ID = digest('e'.repeat(64))

interface Fixture {
  readonly world: TestWorld
  readonly leader: Actor
  readonly voter: Actor
  readonly other: Actor
}

async function fixture(): Promise<Fixture> {
  const world = await settled({ count: 3 })
  const leader = leaderOf(world)
  const [voter, other] = followersOf(world)
  if (voter === undefined || other === undefined) throw new Error('nobody follows')
  // Drop all traffic, so that only the injected message has an effect.
  world.drop = () => true
  return { world, leader, voter, other }
}

/** Messages that have an effect in the receiver's own cluster generation, and must have none from another. */
const MESSAGES: Readonly<
  Record<string, (fixture: Fixture, era: Digest) => readonly [from: Actor, to: Actor, message: Message]>
> = {
  'a leader’s heartbeat': ({ leader, voter }, era) => {
    const planIndex = planIn(leader).index + 1
    const { leaderTerm } = leader.state.replication
    return [leader, voter, { kind: 'lead', era: generationTag(era), term: leaderTerm, planIndex, view: null }]
  },
  'a member’s heartbeat': ({ leader, voter }, era) => {
    const { leaderTerm } = leader.state.replication
    const fields = { term: leaderTerm, planIndex: 0, seen: 0, facts: null }
    return [voter, leader, { kind: 'beat', era: generationTag(era), ...fields }]
  },
  'a heartbeat reply': ({ leader, voter }, era) => {
    const { index } = planIn(leader)
    const fields = { term: leader.state.replication.leaderTerm, planIndex: index + 1, view: null }
    return [leader, voter, { kind: 'beat.answer', era: generationTag(era), leader: 'me', ...fields }]
  },
  'a vote request': ({ voter, other }, era) => {
    const { term: lastTerm, index: lastIndex } = planIn(voter)
    return [other, voter, { kind: 'poll', pre: true, era, term: term(9), lastTerm, lastIndex }]
  },
  'a vote reply': ({ voter, other }, era) => [
    other,
    voter,
    { kind: 'poll.answer', pre: false, era, term: term(9), granted: false, signature: null },
  ],
  'a leader’s step-down message': ({ leader, voter }, era) => {
    const { leaderTerm } = leader.state.replication
    return [leader, voter, { kind: 'resign', era, term: leaderTerm, successor: null }]
  },
  'a proposed Raft log entry': ({ leader, voter }, era) => {
    const { index, term: inTerm } = planIn(leader)
    const ahead = { index: index + 2, baseIndex: index + 1, plan: OTHER_ID, base: OTHER_ID }
    return [leader, voter, { kind: 'offer', era, term: inTerm, ...ahead, causes: [] }]
  },
  'a Raft commit message': ({ leader, voter }, era) => {
    const { index, term: inTerm } = planIn(leader)
    const fields = { term: inTerm, index: index + 1, plan: OTHER_ID, signatures: [] }
    return [leader, voter, { kind: 'certify', era, ...fields }]
  },
  'a peer’s query for the peer’s last Raft signature': ({ voter, other }, era) => [
    other,
    voter,
    { kind: 'recall', era },
  ],
  'a message that reports the node’s last Raft signature': ({ voter, other }, era) => {
    // The voter signed this log entry in generation `era`, but the entry is missing from its disk.
    const { crypto } = voter.keys
    const { voters } = planIn(voter).plan
    const at = { term: term(9), index: 99 }
    const signature = crypto.sign(planStatement(crypto, era, simpleConfig(voters), at, OTHER_ID, OTHER_ID))
    const fields = { before: [...voters], voters: [...voters], plan: OTHER_ID, base: OTHER_ID, signature }
    return [other, voter, { kind: 'recalled', era, entry: { ...at, ...fields }, vote: null }]
  },
}

test.each(Object.entries(MESSAGES))(
  'a node ignores %s if the sender is in another cluster generation',
  async (_kind, build) => {
    const here = await fixture()
    const hasEffect = (era: Digest): boolean => {
      const [from, to, message] = build(here, era)
      const seen = (): string =>
        JSON.stringify([to.outbox.length, to.effects.length, to.state.durable, to.state.replication.leader])
      here.world.dispatch(to, { kind: 'timer' })
      const before = seen()
      here.world.receive(to, from.id, message)
      return seen() !== before
    }
    expect(hasEffect(OTHER_ID)).toBe(false)
    expect(hasEffect(planIn(here.voter).plan.era)).toBe(true)
  },
)
