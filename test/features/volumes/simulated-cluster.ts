/** A cluster with one app in the simulated world of sim/volumes, for fixed scenarios. */
import { randomFrom } from '../../../sim/engine/random.ts'
import { ClaimDeletion } from '../../../sim/volumes/claim-deletion.ts'
import { Departures } from '../../../sim/volumes/departure.ts'
import { SimulatedServer } from '../../../sim/volumes/server.ts'
import { FULL_BYTES, Host, MINUTE, World } from '../../../sim/volumes/world.ts'
import { deletedVolumeProblems } from '../../../src/features/volumes/core/deleted-volumes.ts'
import { volumeProblems } from '../../../src/features/volumes/core/problems.ts'
import type { ClusterView } from '../../../src/features/volumes/core/record.ts'
import { defined } from '../../defined.ts'

/** Forms a cluster of the servers a, b and c and the agent d. The app has written on `machine` since its last backup. */
export async function clusterWithApp(machine: string, view: Partial<ClusterView> = {}) {
  const world = new World(randomFrom(1, 'volumes'))
  const servers = new Map<Host, SimulatedServer>()
  const deletion = new ClaimDeletion(world, servers)
  world.everyMs = 60 * MINUTE
  world.hosts = [...'abcd'].map((name, i) => new Host(name, i < 3))
  for (const host of world.hosts.slice(0, 3)) {
    const simulated = new SimulatedServer(world, host, servers)
    const own = simulated.server.view
    simulated.server.view = () => ({ ...own(), ...view })
    servers.set(host, simulated)
  }
  world.install(defined(world.host(machine)), FULL_BYTES)
  world.every(1_000, () => world.runApp())
  world.every(1_000, () => deletion.runKubernetes())
  await world.run(2 * MINUTE)
  const { server, scheduler } = defined(servers.get(defined(world.host('b'))))
  return {
    world,
    departures: new Departures(world, servers),
    /** Takes a machine out of the cluster, with its disk. */
    destroy(name: string): void {
      const host = Object.assign(defined(world.host(name)), { isUp: false, isReplaced: true, boot: 1 })
      servers.delete(host)
      world.repositories.delete(name)
    },
    /** The server b. */
    server,
    scheduler,
    servers: [...servers.values()].map((simulated) => simulated.server),
    async deleteClaim(): Promise<void> {
      await deletion.begin()
      await world.run(4 * MINUTE)
    },
    placesWithLastWrite: () =>
      [...world.repositories].flatMap(([place, all]) =>
        all.some(({ data }) => data.writtenAt === world.lastWrite) ? place : [],
      ),
    problems: () => [
      ...volumeProblems(scheduler.volumes ?? [], server.view()),
      ...deletedVolumeProblems(scheduler.deleted, server.view()),
    ],
  }
}
