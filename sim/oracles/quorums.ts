/**
 * Determines whether a connected majority of the voters or datastore members depends on a machine. A majority is
 * connected if one of its machines reaches all the others.
 */

import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import { RECENT_MS } from './rollout-steps.ts'
import type { PlanOracle } from './types.ts'

export interface Quorums {
  watch(): void
  misses(machine: Machine): boolean
}

export function createQuorums(world: () => World, plans: PlanOracle): Quorums {
  const lastUnneededAt = new Map<Machine, number>()

  const isOn = ({ state, paused }: Machine): boolean => state !== null && !paused
  const isNeeded = (
    machine: Machine,
    seats: readonly (Machine | undefined)[],
    reaches: (a: number, b: number) => boolean,
    votes: (seat: Machine) => boolean = () => true,
  ): boolean => {
    const on = seats.filter((seat) => seat !== undefined).filter(isOn)
    const isQuorum = (some: readonly Machine[]): boolean =>
      some.some((hub) => some.filter(({ index }) => reaches(hub.index, index)).length * 2 > seats.length)
    return isQuorum(on.filter(votes)) && !isQuorum(on.filter((other) => other !== machine))
  }
  const isNeededNow = (machine: Machine): boolean => {
    const { machineOf, network, oracles } = world()
    const voters = plans.newest()?.plan.voters ?? []
    const members = machine.datastore.data?.store?.members.filter(({ voter }) => voter) ?? []
    // A server with a copied disk, or one that waits for a recovery, does not vote. Its datastore member may still run.
    const votes = (seat: Machine): boolean =>
      seat === machine || !(oracles.copies.has(seat.keys.id) || seat.disk.durable?.consent != null)
    return (
      isNeeded(machine, voters.map(machineOf), network.connects, votes) ||
      isNeeded(
        machine,
        members.map((member) => member.machine),
        network.canExchangePackets,
      )
    )
  }

  return {
    watch: () => {
      for (const machine of world().machines)
        if (machine.os?.isOnTrial === true && !isNeededNow(machine)) lastUnneededAt.set(machine, world().now)
    },
    misses: (machine) =>
      isNeededNow(machine) &&
      world().now - (lastUnneededAt.get(machine) ?? Number.NEGATIVE_INFINITY) > RECENT_MS,
  }
}
