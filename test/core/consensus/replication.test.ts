import { describe, expect, test } from 'vitest'
import { term } from '../../../src/core/base/ids.ts'
import type { Step } from '../../../src/core/base/step.ts'
import { CAUSES_MAX } from '../../../src/core/base/timing.ts'
import { propose } from '../../../src/core/consensus/replication.ts'
import type { Cause } from '../../../src/core/plan/causes.ts'
import { applyCauses } from '../../../src/core/plan/changes.ts'
import { simpleConfig } from '../../../src/core/plan/joint-config.ts'
import { planHashOf, planStatement } from '../../../src/core/plan/plan.ts'
import type { MessageOf } from '../../../src/core/protocol.ts'
import { type Actor, type Cast, followersOf, formed, leaderOf, logged, planIn, sent } from '../harness.ts'

/** Proposes a change that is easy to see. */
const proposeInitialise = (stage: Cast, leader: Actor, node: Actor): void =>
  ask(stage, leader, { kind: 'initialise', node: node.id })

function ask(stage: Cast, leader: Actor, what: Cause['what']): void {
  const turn: Step = {
    now: stage.now,
    crypto: leader.keys.crypto,
    state: leader.state,
    effects: [],
    dirty: false,
  }
  propose(turn, what)
  leader.disk = leader.state.durable
  for (const effect of turn.effects) {
    if (effect.kind === 'send') leader.said.push({ to: effect.to, message: effect.message })
  }
}

const offerOf = (leader: Actor): MessageOf<'offer'> => {
  const offer = sent(leader, 'offer').at(-1)
  if (offer === undefined) throw new Error('nothing was offered')
  return offer
}

/** Builds an AppendEntries message with these causes and the resulting plan. */
function offerWith(leader: Actor, whats: readonly Cause['what'][], ahead = 1): MessageOf<'offer'> {
  const { index: baseIndex, plan: before } = planIn(leader)
  const { crypto } = leader.keys
  const { term } = leader.state.durable.voting
  const index = baseIndex + ahead
  const causes = whats.map((what) => ({ what, by: leader.id, term, index, at: 3 }))
  const plan = applyCauses(crypto, before, causes)
  if (plan === null) throw new Error('it does not follow')
  const base = planHashOf(crypto, before)
  return {
    kind: 'offer',
    era: plan.era,
    term,
    index,
    plan: planHashOf(crypto, plan),
    base,
    baseIndex,
    causes,
  }
}

/** All steps of a server's removal. */
const removal = ({ id: node }: Actor, attempt: number): Cause['what'][] => [
  { kind: 'remove', node, why: 'dead' },
  { kind: 'left', node, attempt },
]

const third = (stage: Cast, ...others: readonly Actor[]): Actor => {
  const left = stage.actors.find((actor) => !others.includes(actor))
  if (left === undefined) throw new Error('nobody is left')
  return left
}

async function three(): Promise<{ stage: Cast; leader: Actor; voter: Actor; other: Actor }> {
  const stage = await formed({ count: 3, cluster: { distribution: 'none' } })
  stage.pass(2_000)
  const leader = leaderOf(stage)
  const [voter, other] = followersOf(stage)
  if (voter === undefined || other === undefined) throw new Error('no followers')
  return { stage, leader, voter, other }
}

describe('a log entry', () => {
  test('is committed once a majority has signed it, and reaches every node', async () => {
    const { stage, leader, voter } = await three()
    const before = planIn(leader).index
    proposeInitialise(stage, leader, voter)
    stage.pass(2_000)
    for (const actor of stage.actors) {
      expect(planIn(actor).index).toBe(before + 1)
      expect(planIn(actor).plan.act?.node).toBe(voter.id)
    }
  })

  test('is not committed if only the leader has signed it', async () => {
    const { stage, leader, voter } = await three()
    stage.drop = (from, to) => from === leader || to === leader
    const before = planIn(leader).index
    proposeInitialise(stage, leader, voter)
    stage.pass(1_000)
    expect(planIn(leader).index).toBe(before)
    expect(leader.state.durable.voting.accepted?.plan.act?.node).toBe(voter.id)
  })

  test('is persisted by a voter in the same step that signs it', async () => {
    const { stage, leader, voter } = await three()
    stage.drop = (_from, _to, message) => message.kind === 'offer' || message.kind === 'signed'
    proposeInitialise(stage, leader, voter)
    const offer = offerOf(leader)
    stage.hear(voter, leader.id, offer)
    expect(sent(voter, 'signed').at(-1)).toMatchObject({ term: offer.term, index: offer.index })
    expect(voter.disk?.voting.accepted).toMatchObject({ term: offer.term, index: offer.index })
  })

  test('is signed only if its plan follows from its base plan and causes', async () => {
    const { stage, leader, voter, other } = await three()
    stage.drop = (_from, _to, message) => message.kind === 'offer' || message.kind === 'signed'
    proposeInitialise(stage, leader, voter)
    const offer = offerOf(leader)
    const count = sent(voter, 'signed').length
    stage.hear(voter, leader.id, { ...offer, causes: [] })
    const lie = offer.causes.map((cause) => ({
      ...cause,
      what: { kind: 'initialise' as const, node: other.id },
    }))
    stage.hear(voter, leader.id, { ...offer, causes: lie })
    expect(sent(voter, 'signed')).toHaveLength(count)
    expect(logged(voter, 'message.refused').at(-1)?.fields.why).toContain('plan does not follow')
    stage.hear(voter, leader.id, offer)
    expect(sent(voter, 'signed')).toHaveLength(count + 1)
  })

  test('is rejected if the voter signed a different plan at that position, even after a restart', async () => {
    const { stage, leader, voter, other } = await three()
    stage.drop = (_from, _to, message) => message.kind === 'offer' || message.kind === 'signed'
    proposeInitialise(stage, leader, voter)
    const offer = offerOf(leader)
    stage.hear(voter, leader.id, offer)
    const count = sent(voter, 'signed').length
    const causes = offer.causes.map((cause) => ({
      ...cause,
      what: { kind: 'initialise' as const, node: other.id },
    }))
    const forged = {
      ...offer,
      causes,
      plan: planHashOf(voter.keys.crypto, { ...planIn(voter).plan, acts: 9 }),
    }
    stage.hear(voter, leader.id, forged)
    expect(logged(voter, 'message.refused').at(-1)?.fields.why).toContain('another entry was signed')
    stage.switchOff(voter)
    stage.switchOn(voter)
    stage.until(() => voter.state.recall.until === null)
    stage.hear(voter, leader.id, forged)
    expect(sent(voter, 'signed')).toHaveLength(count)
    stage.hear(voter, leader.id, offer)
    expect(sent(voter, 'signed')).toHaveLength(count + 1)
  })

  test('is not signed by a voter that has moved to a higher term', async () => {
    const { stage, leader, voter, other } = await three()
    stage.drop = (_from, _to, message) => message.kind === 'offer' || message.kind === 'signed'
    proposeInitialise(stage, leader, voter)
    const offer = offerOf(leader)
    stage.hear(voter, other.id, {
      kind: 'poll.answer',
      pre: false,
      era: planIn(voter).plan.era,
      term: offer.term + 1,
      granted: false,
      signature: null,
    } as MessageOf<'poll.answer'>)
    const count = sent(voter, 'signed').length
    stage.hear(voter, leader.id, offer)
    expect(sent(voter, 'signed')).toHaveLength(count)
  })

  test('is not signed at an index that is already committed', async () => {
    const { stage, leader, voter, other } = await three()
    const count = sent(voter, 'signed').length
    const what = { kind: 'initialise', node: other.id } as const
    stage.drop = (_from, _to, message) => message.kind === 'signed'
    stage.hear(voter, leader.id, offerWith(leader, [what], 0))
    expect(sent(voter, 'signed')).toHaveLength(count)
    stage.hear(voter, leader.id, offerWith(leader, [what]))
    expect(sent(voter, 'signed')).toHaveLength(count + 1)
  })

  test('is not signed by an agent that it does not promote', async () => {
    const stage = await formed({ count: 4, cluster: { distribution: 'none', servers: 3 } })
    stage.pass(2_000)
    const leader = leaderOf(stage)
    const agent = stage.actors.find(({ id }) => !planIn(leader).plan.voters.includes(id))
    if (agent === undefined) throw new Error('all are servers')
    stage.hear(agent, leader.id, offerWith(leader, [{ kind: 'initialise', node: leader.id }]))
    expect(sent(agent, 'signed')).toEqual([])
    expect(agent.state.durable.voting.accepted).toBeNull()
  })

  test('that promotes an agent makes the agent persist the entry’s term when it signs', async () => {
    const stage = await formed({ count: 4, cluster: { distribution: 'none', servers: 3 } })
    stage.pass(2_000)
    const leader = leaderOf(stage)
    const agent = stage.actors.find(({ id }) => !planIn(leader).plan.voters.includes(id))
    if (agent === undefined) throw new Error('all are servers')
    const sealed = { node: agent.id, sealed: new Uint8Array(8) }
    const offer = offerWith(leader, [{ kind: 'promote', sealed }])
    const later = { ...offer, term: term(offer.term + 1) }
    stage.drop = (_from, _to, message) => message.kind === 'signed'
    stage.hear(agent, leader.id, later)
    expect(sent(agent, 'signed')).toHaveLength(1)
    expect(agent.disk?.voting).toMatchObject({ term: later.term, accepted: { term: later.term } })
  })

  test('is not signed at an index below one that the voter has already signed', async () => {
    const { stage, leader, voter, other } = await three()
    const count = sent(voter, 'signed').length
    stage.drop = (_from, _to, message) => message.kind === 'signed'
    const offer = offerWith(leader, [{ kind: 'initialise', node: other.id }])
    stage.hear(voter, leader.id, { ...offer, index: offer.index + 1 })
    expect(sent(voter, 'signed')).toHaveLength(count + 1)
    stage.hear(voter, leader.id, offer)
    expect(sent(voter, 'signed')).toHaveLength(count + 1)
  })

  test('counts as committed only with a majority’s signatures on that exact entry', async () => {
    const { stage, leader, voter } = await three()
    stage.drop = (_from, _to, message) => message.kind !== 'offer'
    proposeInitialise(stage, leader, voter)
    const offer = offerOf(leader)
    stage.hear(voter, leader.id, offer)
    const { index } = planIn(voter)
    const { era, term: inTerm, plan } = offer
    const certify: MessageOf<'certify'> = {
      kind: 'certify',
      era,
      term: inTerm,
      index: offer.index,
      plan,
      signatures: [],
    }
    stage.hear(voter, leader.id, certify)
    expect(logged(voter, 'message.refused').at(-1)?.fields.what).toBe('certify')
    // If the certificate is for an entry that the voter did not sign, the voter requests the whole plan.
    const asked = (): number => sent(voter, 'plan.pull').length
    for (const [i, other] of [
      { index: offer.index + 1 },
      { term: term(inTerm + 1) },
      { plan: era },
    ].entries()) {
      stage.hear(voter, leader.id, { ...certify, ...other })
      expect(asked()).toBe(i + 1)
    }
    stage.hear(voter, leader.id, { ...certify, index })
    expect(asked()).toBe(3)
    expect(planIn(voter).index).toBe(index)
  })

  test('is unaffected by late signatures, which are not logged as errors', async () => {
    const { stage, leader, voter, other } = await three()
    stage.drop = (_from, _to, message) => message.kind === 'offer' || message.kind === 'signed'
    proposeInitialise(stage, leader, voter)
    const offer = offerOf(leader)
    stage.hear(voter, leader.id, offer)
    const signed = sent(voter, 'signed').at(-1)
    if (signed === undefined) throw new Error('not signed')
    const { index, term: inTerm } = signed
    for (const late of [{ index: index - 1 }, { term: term(inTerm - 1) }, { era: planIn(other).base }])
      stage.hear(leader, voter.id, { ...signed, ...late })
    expect(logged(leader, 'message.refused')).toEqual([])
    expect(planIn(leader).index).toBe(index - 1)
  })

  test('whose base plan the voter lacks makes the voter request that plan', async () => {
    const { stage, leader, voter } = await three()
    stage.isolate(voter)
    proposeInitialise(stage, leader, voter)
    stage.pass(1_500)
    expect(planIn(leader).index).toBeGreaterThan(planIn(voter).index)
    const offer = { ...offerOf(leader), baseIndex: planIn(leader).index }
    stage.hear(voter, leader.id, offer)
    expect(voter.said.at(-1)?.message).toMatchObject({ kind: 'plan.pull', index: planIn(voter).index })
  })

  test('is not committed by a non-voter’s signature or by a signature on another entry', async () => {
    const stage = await formed({ count: 4, cluster: { distribution: 'none' } })
    stage.pass(2_000)
    const leader = leaderOf(stage)
    const [voter, other] = followersOf(stage)
    if (voter === undefined || other === undefined) throw new Error('no followers')
    const agent = third(stage, leader, voter, other)
    stage.drop = (_from, _to, message) => message.kind === 'offer' || message.kind === 'signed'
    const before = planIn(leader).index
    proposeInitialise(stage, leader, voter)
    const offer = offerOf(leader)
    stage.hear(voter, leader.id, offer)
    const signed = sent(voter, 'signed').at(-1)
    if (signed === undefined) throw new Error('not signed')
    const { crypto } = agent.keys
    const { voters } = planIn(leader).plan
    const own = crypto.sign(
      planStatement(crypto, offer.era, simpleConfig(voters), offer, offer.plan, offer.base),
    )
    stage.hear(leader, agent.id, { ...signed, signature: { node: agent.id, signature: own } })
    const stolen = { node: other.id, signature: signed.signature.signature }
    stage.hear(leader, other.id, { ...signed, signature: stolen })
    expect(planIn(leader).index).toBe(before)
    stage.hear(leader, voter.id, signed)
    expect(planIn(leader).index).toBe(before + 1)
    expect(planIn(leader).signatures.map(({ node }) => node)).not.toContain(agent.id)
  })
})

describe('a voter change', () => {
  const five = async () => {
    const stage = await formed({ count: 5, cluster: { distribution: 'none', servers: 5 } })
    stage.pass(2_000)
    const leader = leaderOf(stage)
    const [voter, one, two] = followersOf(stage)
    if (voter === undefined || one === undefined || two === undefined) throw new Error('too few followers')
    const { acts } = planIn(leader).plan
    return { stage, leader, voter, changes: [removal(one, acts + 1), removal(two, acts + 2)] as const }
  }

  test('is rejected if it is the second since the last committed plan', async () => {
    const { stage, leader, voter, changes } = await five()
    stage.drop = (_from, _to, message) => message.kind === 'signed'
    const count = sent(voter, 'signed').length
    stage.hear(voter, leader.id, offerWith(leader, changes.flat()))
    expect(sent(voter, 'signed')).toHaveLength(count)
    expect(logged(voter, 'message.refused').at(-1)?.fields.why).toBe('it changes the voters twice')
    stage.hear(voter, leader.id, offerWith(leader, changes[0]))
    expect(sent(voter, 'signed')).toHaveLength(count + 1)
  })

  test('gets its own log entry, so that two queued removals both commit', async () => {
    const { stage, leader, changes } = await five()
    for (const what of changes.flat()) ask(stage, leader, what)
    stage.pass(5_000)
    expect(planIn(leader).plan.history.filter(({ cause }) => cause === 'left')).toHaveLength(2)
  })
})

describe('the leader’s queue of proposed changes', () => {
  test('drops a change that has become invalid or unsafe', async () => {
    const { stage, leader, voter, other } = await three()
    const proposed = (what: Cause['what']): boolean => {
      const before = sent(leader, 'offer').length
      ask(stage, leader, what)
      expect(leader.state.replication.leadership?.queue).toEqual([])
      return sent(leader, 'offer').length > before
    }
    const { acts } = planIn(leader).plan
    expect(proposed({ kind: 'stay', node: voter.id, attempt: acts })).toBe(false)
    // With the other follower unresponsive, the removal would leave the leader alone.
    const { acked } = leader.state.replication
    const heard = acked.get(other.id) ?? stage.now
    acked.delete(other.id)
    expect(proposed({ kind: 'remove', node: voter.id, why: 'dead' })).toBe(false)
    acked.set(other.id, heard)
    expect(proposed({ kind: 'remove', node: voter.id, why: 'dead' })).toBe(true)
  })

  test('is split into several entries if it exceeds the limit of one entry', async () => {
    const { stage, leader } = await three()
    const { leadership } = leader.state.replication
    const before = sent(leader, 'offer').length
    for (let i = 0; i <= CAUSES_MAX; i++) leadership?.queue.push({ kind: 'lead' })
    stage.tell(leader, { kind: 'timer' })
    const sizes = new Set(
      sent(leader, 'offer')
        .slice(before)
        .map(({ causes }) => causes.length),
    )
    expect([...sizes]).toEqual([CAUSES_MAX, 1])
  })
})

describe('a new leader', () => {
  test('first proposes an inherited uncommitted entry again in its own term (Raft, figure 8)', async () => {
    const { stage, leader, voter, other } = await three()
    // The entry reaches one voter, and the leader crashes before any other node learns of it.
    stage.drop = (_from, to, message) => message.kind === 'offer' && to === other
    proposeInitialise(stage, leader, voter)
    const offer = offerOf(leader)
    stage.isolate(leader)
    stage.hear(voter, leader.id, offer)
    stage.isolate(other)
    stage.rejoin(other)
    stage.switchOff(leader)
    stage.drop = () => false
    stage.until(() =>
      stage.actors.some((actor) => actor !== leader && actor.state.replication.leadership !== null),
    )
    // Only the voter that signed has the newest entry, and can be elected.
    expect(leaderOf(stage)).toBe(voter)
    stage.pass(2_000)
    expect(planIn(voter)).toMatchObject({ term: offer.term + 1, index: offer.index + 1 })
    expect(planIn(voter).plan.act?.node).toBe(voter.id)
    expect(planIn(other).plan.act?.node).toBe(voter.id)
    // The old leader finds its own change in the new leader's plan.
    stage.switchOn(leader)
    stage.rejoin(leader)
    stage.pass(5_000)
    expect(planIn(leader).index).toBe(planIn(voter).index)
    expect(leader.state.durable.voting.accepted).toBeNull()
  })

  test('overwrites an uncommitted entry that it never received', async () => {
    const { stage, leader, voter, other } = await three()
    stage.isolate(leader)
    proposeInitialise(stage, leader, voter)
    expect(leader.state.durable.voting.accepted?.plan.act?.node).toBe(voter.id)
    stage.until(() => [voter, other].some((actor) => actor.state.replication.leadership !== null))
    stage.pass(1_000)
    stage.rejoin(leader)
    stage.pass(5_000)
    expect(planIn(leader).plan.act).toBeNull()
    expect(leader.state.durable.voting.accepted).toBeNull()
    expect(planIn(leader).index).toBe(planIn(voter).index)
  })

  test('that learns of a newer committed plan immediately proposes its remaining changes again', async () => {
    const { stage, leader, voter, other } = await three()
    // `voter` signed the entry, and becomes leader without knowing that it is certified.
    stage.drop = (_from, to, message) =>
      to === voter && (message.kind === 'certify' || message.kind === 'plan.share' || message.kind === 'lead')
    proposeInitialise(stage, leader, voter)
    for (const { to, message } of leader.said.slice(-2)) {
      if (message.kind === 'offer') stage.hear(to === voter.id ? voter : other, leader.id, message)
    }
    const signed = [voter, other].map((actor) => sent(actor, 'signed').at(-1))
    for (const [i, actor] of [voter, other].entries()) {
      const message = signed[i]
      if (message !== undefined) stage.hear(leader, actor.id, message)
    }
    expect(planIn(other).index).toBe(planIn(leader).index)
    expect(planIn(voter).index).toBe(planIn(leader).index - 1)
    const changes = planIn(other).index
    stage.switchOff(leader)
    stage.drop = (from, to, message) =>
      from === other &&
      to === voter &&
      (message.kind === 'digest' || (message.kind === 'poll' && message.term > 1))
    stage.until(() => voter.state.replication.leadership !== null)
    stage.drop = () => false
    stage.pass(1_000)
    expect(planIn(voter).index).toBeGreaterThan(changes)
    expect(planIn(voter).term).toBe(voter.state.durable.voting.term)
    expect(voter.state.durable.voting.accepted).toBeNull()
    expect(planIn(other).index).toBe(planIn(voter).index)
  })
})
