/** Deletes a claim in the simulated world of sim/volumes while `volume_backups` is `never` (rule 33). */
import { expect, it } from 'vitest'
import { randomFrom } from '../../../sim/engine/random.ts'
import { ClaimDeletion } from '../../../sim/volumes/claim-deletion.ts'
import { SimulatedServer } from '../../../sim/volumes/server.ts'
import { FULL_BYTES, Host, MINUTE, World } from '../../../sim/volumes/world.ts'
import { defined } from '../../defined.ts'

it('the last write of a deleted claim reaches the bucket although the cluster makes no regular backups', async () => {
  const world = new World(randomFrom(1, 'volumes'))
  const servers = new Map<Host, SimulatedServer>()
  const deletion = new ClaimDeletion(world, servers)
  world.everyMs = 0
  world.hosts = [...'abcd'].map((name, i) => new Host(name, i < 3))
  for (const host of world.hosts.slice(0, 3)) servers.set(host, new SimulatedServer(world, host, servers))
  world.install(defined(world.host('d')), FULL_BYTES)
  world.every(1_000, () => world.runApp())
  world.every(1_000, () => deletion.runKubernetes())
  await world.run(MINUTE)

  await deletion.begin()
  await world.run(5 * MINUTE)
  deletion.checkSettled()
  expect([world.claim, world.violation]).toEqual([undefined, null])
})
