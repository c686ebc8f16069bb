/** A switch fails, and leaves the leader with a bare majority of the servers. No machine goes down. */
import { majorityOf } from '../../src/core/plan/quorum.ts'
import type { Cut } from './cut.ts'
import type { FaultType } from './fault.ts'

export interface SwitchFailure {
  readonly kind: 'switch-failure'
  readonly ms: number
}

export const switchFailure: FaultType<SwitchFailure> = {
  isEverywhere: true,
  counters: ['switch failures'],
  inject: ({ world, inject }, { at, ms }) => {
    const plan = world.oracles.plans.newest()?.plan
    const leader = plan && world.oracles.replication.newest(plan.era)?.leader
    if (plan === undefined || leader === undefined) return
    const followers = plan.voters.filter((id) => id !== leader)
    const majority = [leader, ...followers].slice(0, majorityOf(plan.voters.length))
    const [machine, ...others] = majority.flatMap((id) => world.machineOf(id)?.index ?? [])
    if (machine === undefined) return
    world.counters.add('switch failures')
    inject<Cut>({ kind: 'cut', at, machine, with: others, oneWay: false, ms })
  },
}
