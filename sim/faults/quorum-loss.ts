/** A majority of the servers is lost permanently, and an operator recovers the cluster. */
import type { FaultType } from './fault.ts'

export interface QuorumLoss {
  readonly kind: 'quorum-loss'
  /** The number of surviving servers, which is reduced if it would still be a majority. */
  readonly left: number
  readonly afterMs: number
  readonly signed: boolean
}

export const quorumLoss: FaultType<QuorumLoss> = {
  isEverywhere: true,
  inject: ({ world }, { left: wanted, afterMs, signed }) => {
    const voters = world.oracles.plans.newest()?.plan.voters ?? []
    const alive = world.machines.filter(({ keys, isDead }) => voters.includes(keys.id) && !isDead)
    const left = Math.min(wanted, Math.floor(voters.length / 2))
    if (left === 0 || alive.length <= left) return
    world.counters.add('ruins')
    for (const machine of alive.slice(left)) {
      world.trace?.machine(machine, 'burns')
      machine.die()
    }
    world.at(world.now + afterMs, () => world.operator.recoverQuorum(signed))
  },
}
