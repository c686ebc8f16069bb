import { describe, expect, test } from 'vitest'
import {
  type CommittedPlan,
  genesisRoot,
  hasQuorumSignatures,
  type Plan,
  planStatement,
  verifyCommittedPlan,
} from '../../../src/core/plan/plan.ts'
import { atLeast } from '../../defined.ts'
import { type Actor, formed, genesisIn, planIn } from '../harness.ts'

describe('the set of server signatures on a plan', () => {
  async function setUp(): Promise<{
    actor: Actor
    certified: CommittedPlan
    era: ReturnType<typeof genesisIn>
  }> {
    const world = await formed({ count: 3 })
    world.pass(2_000)
    const actor = world.actor(0)
    return { actor, certified: planIn(actor), era: genesisIn(actor) }
  }
  const isValid = (
    { actor, era }: { actor: Actor; era: ReturnType<typeof genesisIn> },
    certified: CommittedPlan,
  ): boolean =>
    verifyCommittedPlan(actor.keys.crypto, genesisRoot(actor.keys.crypto, era.genesis, era.id), certified)

  test('can be verified by a node that knows only the genesis', async () => {
    const fixture = await setUp()
    expect(isValid(fixture, fixture.certified)).toBe(true)
  })

  test('is invalid if fewer than a majority of the servers have signed', async () => {
    const fixture = await setUp()
    expect(
      isValid(fixture, { ...fixture.certified, signatures: fixture.certified.signatures.slice(0, 1) }),
    ).toBe(false)
    expect(isValid(fixture, { ...fixture.certified, signatures: [] })).toBe(false)
  })

  test('is invalid with repeated signatures from one voter', async () => {
    const fixture = await setUp()
    const [one] = atLeast(1, fixture.certified.signatures)
    expect(isValid(fixture, { ...fixture.certified, signatures: [one, one, one] })).toBe(false)
  })

  test('fails verification if the plan’s content, Raft term, Raft index, predecessor or cluster generation is altered', async () => {
    const fixture = await setUp()
    const { certified } = fixture
    const plan: Plan = { ...certified.plan, nextAddress: certified.plan.nextAddress + 1 }
    expect(isValid(fixture, { ...certified, plan })).toBe(false)
    expect(isValid(fixture, { ...certified, index: certified.index + 1 })).toBe(false)
    expect(isValid(fixture, { ...certified, term: (certified.term + 1) as CommittedPlan['term'] })).toBe(
      false,
    )
    expect(isValid(fixture, { ...certified, base: fixture.era.id })).toBe(false)
    expect(isValid(fixture, { ...certified, plan: { ...certified.plan, era: certified.base } })).toBe(false)
  })

  test('cannot be empty for a plan other than the genesis, even if that plan claims Raft index 0', async () => {
    const world = await formed({ count: 3 })
    const actor = world.actor(0)
    const fixture = { actor, era: genesisIn(actor) }
    const { plan } = planIn(actor)
    expect(isValid(fixture, { ...planIn(actor), index: 0, signatures: [], plan })).toBe(false)
  })

  test('must include majorities of both the old and the new servers if the plan changes the set of servers', async () => {
    const world = await formed({ count: 5, cluster: { servers: 5 } })
    const ids = world.actors.map(({ id }) => id).sort()
    const [a, b, c, d, e] = atLeast(5, ids)
    const { crypto } = world.actor(0).keys
    const era = genesisIn(world.actor(0)).id
    const position = { term: 3, index: 7 }
    const electorate = { outgoing: [a, b, c], incoming: [c, d, e] }
    const by = (...signers: readonly string[]) =>
      hasQuorumSignatures(
        crypto,
        era,
        electorate,
        position,
        era,
        era,
        world.actors
          .filter(({ id }) => signers.includes(id))
          .map(({ id, keys }) => ({
            node: id,
            signature: keys.crypto.sign(planStatement(crypto, era, electorate, position, era, era)),
          })),
      )
    expect(by(a, b)).toBe(false)
    expect(by(d, e)).toBe(false)
    expect(by(a, c)).toBe(false)
    expect(by(b, c, d)).toBe(true)
    expect(by(a, b, d, e)).toBe(true)
  })
})
