/** An agent is powered off for a long time, or permanently. Nothing happens if the cluster has no running agent. */
import type { Crash } from './crash.ts'
import type { Dies } from './dies.ts'
import type { FaultType } from './fault.ts'

export interface AgentOff {
  readonly kind: 'agent-off'
  /** Null if the agent never returns. */
  readonly offMs: number | null
}

export const agentOff: FaultType<AgentOff> = {
  counters: ['rollouts deferred'],
  inject: ({ world, inject }, { at, machine: from, offMs }) => {
    const members = world.oracles.plans.newest()?.plan.members ?? []
    const agents = world.machines.filter(
      ({ keys, state }) =>
        state !== null && members.some(({ id, role }) => id === keys.id && role === 'agent'),
    )
    const machine = agents[from % agents.length]?.index
    if (machine === undefined) return
    if (offMs === null) inject<Dies>({ kind: 'dies', at, machine })
    else inject<Crash>({ kind: 'crash', at, machine, point: null, power: true, skip: 0, offMs })
  },
}
