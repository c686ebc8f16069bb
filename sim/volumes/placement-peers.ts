/** Connects the real placement replication to the simulated machines' disks. */
import { isNewer, type Placement } from '../../src/features/volumes/core/placement.ts'
import type { Machine } from '../../src/features/volumes/core/record.ts'
import { PlacementReplicas, type PlacementStore } from '../../src/features/volumes/placement/replicas.ts'
import type { Clock } from '../../src/host/base/clock.ts'
import type { Host, World } from './world.ts'

const storeOf = ({ placements }: Host): PlacementStore => ({
  all: () => [...placements.values()],
  async merge(placement: Placement) {
    if (isNewer(placement, placements.get(placement.claim) ?? null))
      placements.set(placement.claim, placement)
  },
})

export function simulatedReplicas(world: World, host: Host, clock: Clock): PlacementReplicas {
  const reach = async ({ name }: Machine): Promise<PlacementStore> => {
    await clock.sleep(world.random.between(1, 100))
    const peer = world.host(name)
    if (peer === undefined || !world.reaches(host, peer)) throw new Error(`${name} does not answer`)
    return storeOf(peer)
  }

  const machines = (): Machine[] =>
    world.hosts
      .filter(({ isReplaced }) => !isReplaced)
      .map((peer) => {
        const { name, isServer } = peer
        return { id: name, name, address: name, isServer, isReady: true, alive: world.reaches(host, peer) }
      })

  return new PlacementReplicas({
    store: storeOf(host),
    view: () => ({ cluster: world.cluster, machines: machines() }),
    epoch: () => host.epoch,
    readFrom: async (server) => (await reach(server)).all(),
    writeTo: async (server, placement) => (await reach(server)).merge(placement),
  })
}
