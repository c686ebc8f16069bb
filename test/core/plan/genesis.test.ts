import { describe, expect, test } from 'vitest'
import { computeGenesisId, verifyCommittedGenesis } from '../../../src/core/plan/genesis.ts'
import { createWorld, formed, genesisIn, planIn } from '../harness.ts'

async function setUp(count = 5) {
  const world = await formed({ count })
  const actor = world.actor(0)
  const { genesis, certificate, id } = genesisIn(actor)
  const { networkId } = actor.settings
  const verify = (certified: { genesis: typeof genesis; certificate: typeof certificate }) =>
    verifyCommittedGenesis(actor.keys.crypto, networkId, certified)
  return { world, actor, genesis, certificate, id, holds: verify }
}

describe('a genesis (a cluster’s initial plan)', () => {
  test('can be verified from its attached signatures alone', async () => {
    const { genesis, certificate, id, holds: verify } = await setUp()
    expect(verify({ genesis, certificate })).toBe(id)
  })

  test('is invalid if too few distinct machines have signed', async () => {
    const { genesis, certificate, holds: verify } = await setUp()
    const [one] = certificate.acceptances
    if (one === undefined) throw new Error('no acceptance')
    const verifyWith = (acceptances: typeof certificate.acceptances) =>
      verify({ genesis, certificate: { ...certificate, acceptances } })
    expect(verifyWith(certificate.acceptances.slice(0, 4))).not.toBeNull()
    expect(verifyWith(certificate.acceptances.slice(0, 3))).toBeNull()
    expect(verifyWith([one, one, one, one, one])).toBeNull()
  })

  test('fails verification if its election term, network ID or expected machine count is changed after signing', async () => {
    const { genesis, certificate, holds: verify, id } = await setUp()
    expect(verify({ genesis, certificate: { ...certificate, term: certificate.term + 1 } })).toBeNull()
    expect(verify({ genesis: { ...genesis, networkId: id }, certificate })).toBeNull()
    expect(verify({ genesis: { ...genesis, expect: 1 }, certificate })).toBeNull()
  })

  test('has an ID that depends only on its content', async () => {
    const { actor, genesis, id } = await setUp()
    expect(computeGenesisId(actor.keys.crypto, genesis)).toBe(id)
    expect(
      computeGenesisId(actor.keys.crypto, { ...genesis, nextAddress: genesis.nextAddress + 1 }),
    ).not.toBe(id)
  })

  test.each([
    [1, 1],
    [2, 1],
    [3, 3],
    [6, 3],
    [7, 5],
    [9, 5],
  ])('for a %i-machine cluster has a server count of %i', async (count, servers) => {
    const { genesis } = await setUp(count)
    expect(genesis.voters).toHaveLength(servers)
    expect(genesis.members.filter(({ role }) => role === 'server').map(({ id }) => id)).toEqual(
      genesis.voters,
    )
  })

  test('gives every member a unique address, and adds a suffix to duplicate names', async () => {
    const world = await formed({ count: 6, claim: () => ({ name: 'node' }) })
    const { members, nextAddress } = genesisIn(world.actor(0)).genesis
    expect(new Set(members.map(({ address }) => address)).size).toBe(6)
    expect(new Set(members.map(({ name }) => name)).size).toBe(6)
    expect(members.every(({ name }) => name === 'node' || name.startsWith('node-'))).toBe(true)
    expect(nextAddress).toBe(7)
  })

  test('chooses the servers by each machine’s configured role preference rather than by CPU count', async () => {
    const world = await formed({
      count: 5,
      claim: (i) =>
        i === 0 ? { serverPreference: 'avoid', cpus: 64 } : i === 4 ? { serverPreference: 'prefer' } : {},
    })
    const { voters } = genesisIn(world.actor(0)).genesis
    expect(voters).toContain(world.actor(4).id)
    expect(voters).not.toContain(world.actor(0).id)
  })

  test('has one server instead of three if three of five machines are configured never to be servers', async () => {
    const world = await formed({
      count: 5,
      claim: (i) => (i < 3 ? { serverPreference: 'never', cpus: 64 } : {}),
    })
    const { voters } = genesisIn(world.actor(0)).genesis
    expect(voters).toHaveLength(1)
    expect([world.actor(3).id, world.actor(4).id]).toContain(voters[0])
  })

  test('contains the servers’ shared secret in encrypted copies that only the servers can decrypt', async () => {
    const { world, genesis } = await setUp()
    const context = `servers ${world.actor(0).settings.networkId}`
    const decrypted = world.actors.map(({ id, keys }) =>
      genesis.secrets.map(({ node, sealed }) => [
        node === id,
        keys.crypto.open(context, sealed)?.length ?? null,
      ]),
    )
    for (const list of decrypted) for (const [isOwn, length] of list) expect(length).toBe(isOwn ? 32 : null)
    expect(genesis.secrets.map(({ node }) => node)).toEqual(genesis.voters)
  })

  test('provides the ID of the first cluster generation on every node', async () => {
    const { world, id } = await setUp()
    for (const actor of world.actors) expect(planIn(actor).plan.era).toBe(id)
  })

  test('has a different ID when the same machines bootstrap on another day', async () => {
    const one = await setUp(3)
    const two = await createWorld({ count: 3, off: () => true })
    two.pass(86_400_000)
    for (const actor of two.actors) two.switchOn(actor)
    two.until(() => two.actors.every(({ state }) => state.genesisId !== null))
    expect(genesisIn(two.actor(0)).id).not.toBe(one.id)
  })
})
