import { expect, test } from 'vitest'
import { formed, statusIn } from '../harness.ts'

test('a new machine says so if the cluster has used all of its mesh addresses', async () => {
  const world = await formed({
    count: 3,
    expect: 2,
    off: (i) => i === 2,
    cluster: { distribution: 'none', vpnCidr: '10.86.0.0/30' },
  })
  world.switchOn(world.actor(2))
  world.pass(30_000)
  const { waitingFor, problems } = statusIn(world, world.actor(2))
  expect(waitingFor.join()).toContain('the cluster has used all of 10.86.0.0/30')
  expect(problems.map(({ code }) => code)).toContain('cluster.limit.addresses')
})
