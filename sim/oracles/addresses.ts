/** Checks rule 12: at most one server of a cluster generation holds the shared address. */
import type { NodeId } from '../../src/core/base/ids.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import type { AddressOracle, Copies } from './types.ts'
import type { Violate } from './watch.ts'

export function createAddressOracle(
  violate: Violate,
  world: () => World,
  copies: Copies,
  byzantineIds: ReadonlySet<NodeId>,
): AddressOracle {
  const planOf = ({ disk }: Machine) => disk.durable?.certified?.plan
  return {
    taken: (machine, address) => {
      const plan = planOf(machine)
      if (plan === undefined) return
      // A Byzantine voter may grant the lease to every server.
      if (plan.voters.some((id) => byzantineIds.has(id))) return world().counters.unchecked(12)
      for (const other of world().machines) {
        if (other === machine || other.address.held() !== address || planOf(other)?.era !== plan.era) continue
        if (copies.has(machine.keys.id) || copies.has(other.keys.id)) world().counters.unchecked(12)
        else violate(12, `${machine.name} has ${address}, and ${other.name} still has it`)
      }
    },
    missing: () => {
      const plan = world().oracles.plans.newest()?.plan
      const address = plan?.settings.address
      if (plan === undefined || address === undefined || plan.voters.some((id) => byzantineIds.has(id)))
        return null
      const isHeld = world().machines.some((machine) => machine.address.held() === address)
      return isHeld ? null : `nobody has ${address}`
    },
  }
}
