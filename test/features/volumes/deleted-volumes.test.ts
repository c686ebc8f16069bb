/** Runs the real scheduler and jobs in the simulated world of sim/volumes, in fixed scenarios. */
import { describe, expect, it } from 'vitest'
import { BUCKET, MINUTE } from '../../../sim/volumes/world.ts'
import { removedMachines } from '../../../src/features/volumes/core/claims.ts'
import { defined } from '../../defined.ts'
import { clusterWithApp } from './simulated-cluster.ts'

describe('the final backup of a deleted claim', () => {
  it('is copied after a bucket outage, and is reported until then', async () => {
    const { world, deleteClaim, placesWithLastWrite, problems } = await clusterWithApp('d')
    world.isBucketUp = false
    await deleteClaim()
    expect([world.claim, placesWithLastWrite()]).toEqual([undefined, ['a', 'b']])
    expect(problems()).toMatchObject([{ code: 'volume.last-not-copied.shop/till' }])
    world.isBucketUp = true
    await world.run(3 * MINUTE)
    expect([placesWithLastWrite(), problems()]).toEqual([['a', 'b', BUCKET], []])
  })

  it('waits for the volume’s server, even if muster has replaced that server', async () => {
    const { world, deleteClaim, placesWithLastWrite } = await clusterWithApp('c')
    const machine = Object.assign(defined(world.host('c')), { isUp: false, isReplaced: true })
    world.kubernetes.objects.delete('pods/till')
    await deleteClaim()
    expect(world.claim).toBeDefined()
    Object.assign(machine, { isUp: true, isReplaced: false })
    await world.run(2 * MINUTE)
    expect([world.claim, placesWithLastWrite()]).toEqual([undefined, expect.arrayContaining([BUCKET])])
  })

  it('is repeated on another server if only a damaged repository has it', async () => {
    const { world, deleteClaim, placesWithLastWrite } = await clusterWithApp('d', { offSiteLocations: [] })
    world.damagedAt.set('a', world.now)
    await deleteClaim()
    expect([world.claim, placesWithLastWrite()]).toEqual([undefined, ['a', 'b', 'c']])
  })

  it('releases the claim if the servers’ repositories are damaged, but the bucket’s is sound', async () => {
    const { world, deleteClaim, placesWithLastWrite } = await clusterWithApp('d')
    for (const place of 'abc') world.damagedAt.set(place, world.now)
    await deleteClaim()
    expect([world.claim, placesWithLastWrite()]).toEqual([undefined, ['a', BUCKET]])
  })

  it('keeps the claim and the warning while all repositories are damaged', async () => {
    const { world, deleteClaim, problems } = await clusterWithApp('d')
    for (const place of [...'abc', BUCKET]) world.damagedAt.set(place, world.now)
    await deleteClaim()
    expect(world.claim).toBeDefined()
    expect(problems()).toContainEqual(expect.objectContaining({ code: 'volume.damaged.shop/till' }))
    world.damagedAt.clear()
    await world.run(5 * MINUTE)
    expect(world.claim).toBeUndefined()
  })

  it('does not count as copied if the bucket accepts it, but does not list it', async () => {
    const { world, deleteClaim, problems } = await clusterWithApp('d')
    const store = world.repositories.set.bind(world.repositories)
    world.repositories.set = (place, backups) =>
      place === BUCKET ? world.repositories : store(place, backups)
    await deleteClaim()
    expect(problems()).toMatchObject([{ message: expect.stringContaining('a recovery would not find it') }])
  })
})

it('a machine counts as removed only if an operator removed it, and no machine has had its name since', () => {
  const departed = [
    { name: 'removed', why: 'removed' },
    { name: 'revoked', why: 'revoked' },
    { name: 'failed', why: 'dead' },
    { name: 'reused', why: 'replaced' },
    { name: 'reused, and failed', why: 'removed' },
    { name: 'reused, and failed', why: 'dead' },
  ] as const
  expect(removedMachines(departed, [{ name: 'reused' }])).toEqual(['removed', 'revoked'])
})
