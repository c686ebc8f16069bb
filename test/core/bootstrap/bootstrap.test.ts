import { describe, expect, test } from 'vitest'
import { NO_DATASTORE } from '../../../sim/engine/defaults.ts'
import { term } from '../../../src/core/base/ids.ts'
import { TERM_JUMP_MAX } from '../../../src/core/base/timing.ts'
import { highestAccepted } from '../../../src/core/bootstrap/proposal.ts'
import { bootstrapRefusal } from '../../../src/core/bootstrap/refusal.ts'
import { bootstrapQuorum } from '../../../src/core/plan/genesis.ts'
import type { Message, MessageOf } from '../../../src/core/protocol.ts'
import { type Actor, type Cast, cast, genesisIn, logged, sent, statusIn } from '../harness.ts'

const geneses = ({ actors }: Cast): Set<string> =>
  new Set(actors.flatMap(({ state }) => (state.genesisId === null ? [] : [state.genesisId])))

/** Too few machines are present for any to become a candidate. The test sends the candidates' messages. */
const quiet = (count = 3): Promise<Cast> => cast({ count, expect: 9 })

const prepare = (inTerm: number): Message => ({ kind: 'prepare', term: term(inTerm), expect: 9 })
const lastOf = <K extends Message['kind']>(actor: Actor, kind: K): MessageOf<K> => {
  const last = sent(actor, kind).at(-1)
  if (last === undefined) throw new Error(`${actor.name} never said ${kind}`)
  return last
}

describe('the bootstrap quorum', () => {
  test.each([
    [1, 1],
    [2, 2],
    [3, 3],
    [4, 3],
    [5, 4],
    [6, 4],
    [7, 5],
    [10, 6],
  ])('for %i expected machines is %i', (expected, quorum) => {
    expect(bootstrapQuorum(expected)).toBe(quorum)
  })

  test('is large enough that any two quorums overlap, even with one unexpected machine', () => {
    for (let machines = 2; machines <= 512; machines++) {
      expect(2 * bootstrapQuorum(machines)).toBeGreaterThan(machines + 1)
      expect(bootstrapQuorum(machines)).toBeLessThanOrEqual(machines)
    }
  })

  test('is a majority when only one machine is expected', () => {
    expect(2 * bootstrapQuorum(1)).toBeGreaterThan(1)
  })
})

describe('bootstrap', () => {
  test.each([1, 2, 3, 4, 5, 6, 9])('gives all %i machines the same genesis', async (count) => {
    const stage = await cast({ count })
    stage.until(() => stage.actors.every(({ state }) => state.genesisId !== null))
    expect(geneses(stage).size).toBe(1)
    expect(genesisIn(stage.actor(0)).genesis.members).toHaveLength(count)
  })

  test('never starts without a quorum', async () => {
    const stage = await cast({ count: 3, expect: 5 })
    stage.pass(3_600_000)
    expect(geneses(stage).size).toBe(0)
    expect(stage.actors.flatMap((actor) => sent(actor, 'prepare'))).toEqual([])
    expect(statusIn(stage, stage.actor(0)).waitingFor[0]).toContain('2 more machines: 3 of 5 are here')
  })

  test('waits for the settle time if a machine is missing, then proceeds with a quorum', async () => {
    const stage = await cast({ count: 4, expect: 5 })
    stage.pass(2_900)
    expect(geneses(stage).size).toBe(0)
    stage.pass(3_000)
    expect(geneses(stage).size).toBe(1)
    expect(genesisIn(stage.actor(0)).genesis.members).toHaveLength(4)
  })

  test('restarts the settle time when another machine appears', async () => {
    const stage = await cast({ count: 6, expect: 6, off: (i) => i >= 4 })
    stage.pass(2_500)
    stage.switchOn(stage.actor(4))
    stage.pass(2_500)
    expect(geneses(stage).size).toBe(0)
    stage.pass(3_000)
    expect(geneses(stage).size).toBe(1)
  })

  test('waits for the settle time even if only one machine is expected', async () => {
    const stage = await cast({ count: 1 })
    stage.pass(2_900)
    expect(geneses(stage).size).toBe(0)
    stage.pass(200)
    expect(geneses(stage).size).toBe(1)
  })

  test('uses the current name of a machine that was renamed after it started', async () => {
    const stage = await cast({ count: 2, off: (i) => i === 1 })
    const own = { addresses: [], endpoints: [], lanAddress: null }
    stage.tell(stage.actor(0), { kind: 'addresses', ...own, name: 'rack-7' })
    stage.switchOn(stage.actor(1))
    stage.until(() => stage.actors.every(({ state }) => state.genesisId !== null))
    expect(genesisIn(stage.actor(1)).genesis.members.map(({ name }) => name)).toContain('rack-7')
  })

  test('normally has one candidate, because the other machines delay by rank', async () => {
    const stage = await cast({ count: 5 })
    stage.pass(5_000)
    expect(stage.actors.filter((actor) => logged(actor, 'founding.candidate').length > 0)).toHaveLength(1)
  })

  test('makes the only eligible machine the server, whatever its rank', async () => {
    for (let able = 0; able < 3; able++) {
      const stage = await cast({ count: 3, claim: (i) => (i === able ? {} : { serverPreference: 'never' }) })
      stage.until(() => stage.actors.every(({ state }) => state.genesisId !== null))
      expect(genesisIn(stage.actor(0)).genesis.voters).toEqual([stage.actor(able).id])
    }
  })

  test('does not start if no machine may be a server, and the status explains why', async () => {
    const stage = await cast({ count: 3, claim: () => ({ serverPreference: 'never' }) })
    stage.pass(600_000)
    expect(stage.actors.flatMap((actor) => sent(actor, 'prepare'))).toEqual([])
    expect(statusIn(stage, stage.actor(0)).waitingFor[0]).toContain('a machine that may be a server')
  })

  test('does not count a machine with a stale record towards the quorum', async () => {
    const stage = await cast({ count: 3, expect: 4, settings: () => ({ settleMs: 60_000 }) })
    stage.pass(1_000)
    stage.isolate(stage.actor(2))
    stage.pass(100_000)
    expect(stage.actors.flatMap((actor) => sent(actor, 'prepare'))).toEqual([])
    stage.rejoin(stage.actor(2))
    stage.pass(20_000)
    expect(geneses(stage).size).toBe(1)
  })

  test('does not count a machine that expects a different cluster size, and reports both sizes', async () => {
    const stage = await cast({ count: 3, expect: 3, settings: (i) => (i === 2 ? { expect: 4 } : {}) })
    stage.pass(60_000)
    expect(geneses(stage).size).toBe(0)
    const codes = statusIn(stage, stage.actor(0)).problems.filter((p) => p.code === 'founding.expect-differs')
    expect(codes[0]?.message).toMatch(/this node expects 3 machines, but host-2 expects 4$/)
  })

  test('includes only the machines listed in `founders`, if that is set', async () => {
    const stage = await cast({ count: 4, expect: 3, off: () => true })
    const founders = stage.actors.slice(0, 3).map(({ id }) => id)
    const listed = await cast({ count: 4, expect: 3, settings: () => ({ founders }) })
    listed.pass(1_000)
    const { genesis } = genesisIn(listed.actor(0))
    expect(genesis.members.map(({ id }) => id).sort()).toEqual([...founders].sort())
  })

  test('rejects a candidate that is not listed in `founders`', async () => {
    const ids = (await cast({ count: 2 })).actors.map(({ id }) => id)
    const stage = await cast({ count: 3, expect: 9, settings: () => ({ founders: ids }) })
    const [a, b, c] = [stage.actor(0), stage.actor(1), stage.actor(2)]
    stage.hear(a, c.id, prepare(1))
    expect(lastOf(a, 'founding.refused').reason).toBe('not-founder')
    stage.hear(a, b.id, prepare(1))
    expect(lastOf(a, 'promise').promise.candidate).toBe(b.id)
  })

  test('gets no promise from a machine with a pinned token', async () => {
    const pin = (await cast({ count: 1 })).actor(0).settings.networkId
    const stage = await cast({ count: 3, settings: (i) => (i === 2 ? { pin } : {}) })
    stage.pass(60_000)
    expect(geneses(stage).size).toBe(0)
    expect(bootstrapRefusal(stage.actor(2).state, stage.now)).toBe('pinned')
  })

  test('does not start while a machine has data of an existing datastore', async () => {
    const data = { ...NO_DATASTORE, dataPresent: true, dataEpoch: 1 }
    const stage = await cast({
      count: 4,
      expect: 3,
      distribution: (i) => (i === 3 ? data : NO_DATASTORE),
    })
    stage.pass(120_000)
    expect(geneses(stage).size).toBe(0)
    expect(bootstrapRefusal(stage.actor(0).state, stage.now)).toBe('datastore')
  })
})

describe('a Paxos promise during bootstrap', () => {
  test('goes to only one candidate per term, even after a restart', async () => {
    const stage = await quiet()
    const [a, b, c] = [stage.actor(0), stage.actor(1), stage.actor(2)]
    stage.hear(a, b.id, prepare(1))
    expect(lastOf(a, 'promise').promise.candidate).toBe(b.id)
    stage.hear(a, c.id, prepare(1))
    expect(sent(a, 'promise')).toHaveLength(1)
    stage.switchOff(a)
    stage.switchOn(a)
    stage.hear(a, c.id, prepare(1))
    expect(sent(a, 'promise')).toHaveLength(1)
    expect(lastOf(a, 'founding.refused')).toMatchObject({ reason: 'term', promised: 1 })
  })

  test('is persisted in the same step that sends it', async () => {
    const stage = await quiet()
    const [a, b] = [stage.actor(0), stage.actor(1)]
    stage.hear(a, b.id, prepare(1))
    expect(a.disk?.founding).toMatchObject({ term: 1, candidate: b.id })
  })

  test('is sent again when the same candidate retries', async () => {
    const stage = await quiet()
    const [a, b] = [stage.actor(0), stage.actor(1)]
    stage.hear(a, b.id, prepare(1))
    stage.hear(a, b.id, prepare(1))
    expect(sent(a, 'promise')).toHaveLength(2)
  })

  test('is refused for a term below an earlier promise', async () => {
    const stage = await quiet()
    const [a, b, c] = [stage.actor(0), stage.actor(1), stage.actor(2)]
    stage.hear(a, b.id, prepare(5))
    stage.hear(a, c.id, prepare(4))
    expect(sent(a, 'promise')).toHaveLength(1)
    expect(a.state.durable.founding.term).toBe(5)
  })

  test('is refused if the candidate expects a different cluster size', async () => {
    const stage = await quiet()
    const [a, b] = [stage.actor(0), stage.actor(1)]
    stage.hear(a, b.id, { kind: 'prepare', term: term(1), expect: 3 })
    expect(sent(a, 'promise')).toEqual([])
    expect(lastOf(a, 'founding.refused')).toMatchObject({ reason: 'expect', expect: 9 })
  })

  test('is refused for a term more than TERM_JUMP_MAX ahead', async () => {
    const stage = await quiet()
    const [a, b] = [stage.actor(0), stage.actor(1)]
    stage.hear(a, b.id, prepare(TERM_JUMP_MAX + 1))
    expect(sent(a, 'promise')).toEqual([])
    expect(lastOf(a, 'founding.refused').reason).toBe('term-jump')
    stage.hear(a, b.id, prepare(TERM_JUMP_MAX))
    expect(sent(a, 'promise')).toHaveLength(1)
  })

  test('is eventually given by a node that is thousands of terms behind the candidate', async () => {
    const stage = await cast({ count: 3, off: () => true })
    const [a, b, c] = [stage.actor(0), stage.actor(1), stage.actor(2)]
    for (const ahead of [a, b]) {
      const { durable } = ahead.state
      ahead.disk = { ...durable, founding: { term: term(3_500), candidate: null, accepted: null } }
    }
    for (const actor of [a, b, c]) stage.switchOn(actor)
    stage.pass(60_000)
    expect(geneses(stage).size).toBe(1)
    expect(c.state.durable.founding.term).toBeGreaterThan(3_500)
  })

  test('is refused by a member of a formed cluster, whose genesis the candidate then adopts', async () => {
    const stage = await cast({ count: 4, expect: 3, off: (i) => i === 3 })
    stage.pass(2_000)
    const late = stage.actor(3)
    stage.switchOn(late)
    stage.hear(stage.actor(0), late.id, { kind: 'prepare', term: term(7), expect: 3 })
    expect(lastOf(stage.actor(0), 'founding.refused').reason).toBe('formed')
    expect(geneses(stage).size).toBe(1)
    expect(late.state.genesisId).toBe(stage.actor(0).state.genesisId)
  })
})

describe('a genesis proposal', () => {
  /** The proposal reaches `reach` other nodes before its candidate crashes. */
  async function halfAccepted(reach: number): Promise<{ stage: Cast; candidate: Actor; first: string }> {
    const stage = await cast({ count: 5, off: () => true })
    let reached = 0
    stage.drop = (_from, _to, message) => {
      if (message.kind === 'accepted') return true
      if (message.kind !== 'propose') return false
      reached += 1
      return reached > reach
    }
    for (const actor of stage.actors) stage.switchOn(actor)
    stage.until(() => stage.actors.some((actor) => sent(actor, 'propose').length > 0))
    const candidate = stage.actors.find((actor) => sent(actor, 'propose').length > 0)
    const first = candidate?.disk?.founding.accepted
    if (candidate === undefined || first == null) throw new Error('nobody proposed')
    stage.switchOff(candidate)
    stage.drop = () => false
    return { stage, candidate, first: JSON.stringify(first.genesis.members.map(({ id }) => id)) }
  }

  test('is adopted by the next candidate if a promising node has accepted it', async () => {
    const { stage, candidate, first } = await halfAccepted(1)
    stage.until(() => geneses(stage).size > 0)
    const others = stage.actors.filter((actor) => actor !== candidate)
    expect(others.some((actor) => logged(actor, 'founding.adopt').length > 0)).toBe(true)
    const founder = others.find(({ state }) => state.genesisId !== null) ?? candidate
    expect(JSON.stringify(genesisIn(founder).genesis.members.map(({ id }) => id))).toBe(first)
    expect(genesisIn(founder).certificate.term).toBeGreaterThan(1)
    stage.switchOn(candidate)
    stage.until(() => candidate.state.genesisId !== null)
    expect(geneses(stage).size).toBe(1)
  })

  test('is replaced if only its crashed candidate accepted it', async () => {
    const { stage, candidate } = await halfAccepted(0)
    stage.until(() => geneses(stage).size > 0)
    expect(stage.actors.flatMap((actor) => logged(actor, 'founding.adopt'))).toEqual([])
    stage.switchOn(candidate)
    stage.until(() => candidate.state.genesisId !== null)
    expect(geneses(stage).size).toBe(1)
  })

  test('lists the earlier terms in which it was proposed, once another candidate adopts it', async () => {
    const { stage } = await halfAccepted(1)
    stage.until(() => geneses(stage).size > 0)
    const adopter = stage.actors.find((actor) => logged(actor, 'founding.adopt').length > 0)
    if (adopter === undefined) throw new Error('nobody adopted')
    const terms = lastOf(adopter, 'propose').proposal.layers.map((layer) => layer.term)
    expect(terms).toHaveLength(2)
    expect(terms[0]).toBeLessThan(terms[1] ?? 0)
  })

  test('from the highest term wins if the promises report several proposals', async () => {
    const stage = await quiet()
    const [a, b] = [stage.actor(0), stage.actor(1)]
    stage.hear(a, b.id, prepare(9))
    const { promise } = lastOf(a, 'promise')
    const named = (inTerm: number) => ({
      ...promise,
      accepted: { term: term(inTerm), genesis: a.keys.crypto.hash(Uint8Array.of(inTerm)) },
    })
    expect(highestAccepted([named(3), promise, named(7), named(5)])?.term).toBe(7)
    expect(highestAccepted([promise])).toBeNull()
  })
})

describe('an acceptance of a genesis proposal', () => {
  test('is not counted if it comes from an unknown node or signs something else', async () => {
    const stage = await cast({ count: 3, off: () => true })
    stage.drop = (_from, _to, message) => message.kind === 'accepted'
    for (const actor of stage.actors) stage.switchOn(actor)
    stage.until(() => stage.actors.some((actor) => sent(actor, 'propose').length > 0))
    const candidate = stage.actors.find((actor) => sent(actor, 'propose').length > 0)
    const others = stage.actors.filter((actor) => actor !== candidate)
    if (candidate === undefined) throw new Error('nobody proposed')
    stage.until(() => others.every((actor) => sent(actor, 'accepted').length > 0))
    const [one, two] = others.map((actor) => lastOf(actor, 'accepted'))
    const [first, second] = others
    if (one === undefined || two === undefined || first === undefined || second === undefined)
      throw new Error()
    // A late acceptance is not an error.
    stage.hear(candidate, first.id, { ...one, term: term(one.term - 1) })
    expect(logged(candidate, 'message.refused')).toEqual([])
    stage.hear(candidate, first.id, one)
    stage.hear(candidate, second.id, {
      ...two,
      acceptance: { node: second.id, signature: one.acceptance.signature },
    })
    stage.hear(candidate, first.id, {
      ...two,
      acceptance: { node: second.id, signature: two.acceptance.signature },
    })
    expect(candidate.state.genesisId).toBeNull()
    stage.hear(candidate, second.id, two)
    expect(candidate.state.genesisId).not.toBeNull()
  })
})
