import { describe, expect, test } from 'vitest'
import {
  type CertifiedPlan,
  certifies,
  genesisRoot,
  type Plan,
  planStatement,
  verifyCertifiedPlan,
} from '../../../src/core/plan/plan.ts'
import { type Actor, formed, genesisIn, planIn } from '../harness.ts'

describe('a certificate', () => {
  async function proven(): Promise<{
    actor: Actor
    certified: CertifiedPlan
    era: ReturnType<typeof genesisIn>
  }> {
    const stage = await formed({ count: 3 })
    stage.pass(2_000)
    const actor = stage.actor(0)
    return { actor, certified: planIn(actor), era: genesisIn(actor) }
  }
  const holds = (
    { actor, era }: { actor: Actor; era: ReturnType<typeof genesisIn> },
    certified: CertifiedPlan,
  ): boolean =>
    verifyCertifiedPlan(actor.keys.crypto, genesisRoot(actor.keys.crypto, era.genesis, era.id), certified)

  test('proves its plan to anyone who holds the genesis', async () => {
    const it = await proven()
    expect(holds(it, it.certified)).toBe(true)
  })

  test('of a minority proves nothing', async () => {
    const it = await proven()
    expect(holds(it, { ...it.certified, signatures: it.certified.signatures.slice(0, 1) })).toBe(false)
    expect(holds(it, { ...it.certified, signatures: [] })).toBe(false)
  })

  test('of one voter many times proves nothing', async () => {
    const it = await proven()
    const [one] = it.certified.signatures
    if (one === undefined) throw new Error('no signature')
    expect(holds(it, { ...it.certified, signatures: [one, one, one] })).toBe(false)
  })

  test('proves no other plan, position, base or era', async () => {
    const it = await proven()
    const { certified } = it
    const plan: Plan = { ...certified.plan, nextAddress: certified.plan.nextAddress + 1 }
    expect(holds(it, { ...certified, plan })).toBe(false)
    expect(holds(it, { ...certified, index: certified.index + 1 })).toBe(false)
    expect(holds(it, { ...certified, term: (certified.term + 1) as CertifiedPlan['term'] })).toBe(false)
    expect(holds(it, { ...certified, base: it.era.id })).toBe(false)
    expect(holds(it, { ...certified, plan: { ...certified.plan, era: certified.base } })).toBe(false)
  })

  test('of plan 0 needs no signatures and allows no other content', async () => {
    const stage = await formed({ count: 3 })
    const actor = stage.actor(0)
    const it = { actor, era: genesisIn(actor) }
    const { plan } = planIn(actor)
    expect(holds(it, { ...planIn(actor), index: 0, signatures: [], plan })).toBe(false)
  })

  test('of a change of voters needs a majority of the old and of the new', async () => {
    const stage = await formed({ count: 5, cluster: { servers: 5 } })
    const ids = stage.actors.map(({ id }) => id).sort()
    const [a, b, c, d, e] = ids
    if (a === undefined || b === undefined || c === undefined || d === undefined || e === undefined)
      throw new Error()
    const { crypto } = stage.actor(0).keys
    const era = genesisIn(stage.actor(0)).id
    const position = { term: 3, index: 7 }
    const electorate = { outgoing: [a, b, c], incoming: [c, d, e] }
    const by = (...signers: readonly string[]) =>
      certifies(
        crypto,
        era,
        electorate,
        position,
        era,
        era,
        stage.actors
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
