/**
 * Checks rule 14: a machine is marked as failed only if it is unreachable, and at least half of the machines respond.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import { settingsOf } from '../../src/core/old-formats/plan.ts'
import type { FailoverOrder } from '../../src/core/plan/orders.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import type { Copies } from './copies.ts'
import type { Violate } from './watch.ts'

export interface FailoverOracle {
  received(machine: Machine, from: NodeId): void
  /** Records that `machine` failed to reach the kubelet of `id`. */
  missed(machine: Machine, id: NodeId): void
  ordered(machine: Machine, order: FailoverOrder): void
}

/** The maximum age of a failed probe, which allows for two probe rounds, a slow clock and a slow disk. */
const RECENT_MS = 10_000
/** The maximum delay from a decision to its effect, or from sending a message to its delivery. */
const UNDER_WAY_MS = 700
/** Machines that have been off for longer than this need not count when the leader checks that half are reachable. */
const LONG_GONE_MS = 9 * 60_000

export function createFailoverOracle(
  violate: Violate,
  world: () => World,
  copies: Copies,
  byzantineIds: ReadonlySet<NodeId>,
): FailoverOracle {
  /** Keyed by the receiver's index and then by sender. These maps stay empty if failover is disabled. */
  const receivedAt = new Map<number, Map<NodeId, number>>()
  const missedAt = new Map<string, number>()
  const given = new Map<number, readonly string[]>()
  const planOf = ({ disk }: Machine): Plan | undefined => disk.durable?.certified?.plan

  const errorOf = (leader: Machine, plan: Plan, id: NodeId, isNew: boolean): string | null => {
    const { now, isFast } = world()
    const waitMs = settingsOf(plan).failoverAfterMs ?? null
    if (!waitMs) return 'failover_after is off'
    if (!isFast) return null
    const witnesses = plan.voters.filter(
      (voter) => now - (missedAt.get(`${voter} ${id}`) ?? -RECENT_MS) < RECENT_MS,
    )
    if (2 * witnesses.length <= plan.voters.length)
      return 'no majority of the servers has failed to reach its kubelet'
    const idleMs = now - (receivedAt.get(leader.index)?.get(id) ?? Number.NEGATIVE_INFINITY)
    if (idleMs > UNDER_WAY_MS && idleMs < 0.95 * waitMs) return `it sent a message ${idleMs} ms ago`
    const lost = world().machineOf(id)
    if (lost === undefined || !isNew) return null
    const talking = plan.voters.filter((voter) => isTalking(world(), world().machineOf(voter), lost))
    if (2 * talking.length > plan.voters.length) return 'most servers reach its daemon'
    const alike = plan.members.filter((member) => {
      const { state, leftAt } = world().machineOf(member.id) ?? lost
      return state === null && Math.abs(leftAt - lost.leftAt) < UNDER_WAY_MS && now - leftAt < LONG_GONE_MS
    })
    const wasHeard = idleMs < now - lost.leftAt + UNDER_WAY_MS + 4_500
    return wasHeard && 2 * alike.length > plan.members.length
      ? 'most machines became unreachable with it'
      : null
  }

  return {
    received: (machine, from) => {
      if (planOf(machine)?.settings.k3s == null) return
      const own = receivedAt.get(machine.index) ?? new Map<NodeId, number>()
      receivedAt.set(machine.index, own.set(from, world().now))
    },
    missed: (machine, id) => missedAt.set(`${machine.keys.id} ${id}`, world().now),
    ordered: (machine, { lost }) => {
      const before = given.get(machine.index) ?? []
      given.set(
        machine.index,
        lost.map(({ name }) => name),
      )
      const plan = planOf(machine)
      if (plan === undefined || plan.members.some(({ id }) => byzantineIds.has(id) || copies.has(id))) return
      for (const { id, name } of plan.members) {
        if (!lost.some((each) => each.name === name)) continue
        const isNew = !before.includes(name)
        if (isNew) world().counters.add('machines marked as failed')
        const fault = errorOf(machine, plan, id, isNew)
        if (fault !== null) violate(14, `${machine.name} fails over ${name}, but ${fault}`)
      }
    },
  }
}

/** Whether both machines have been running and connected without loss for the whole duration of a probe. */
function isTalking({ now, network, lossy }: World, voter: Machine | undefined, other: Machine): boolean {
  if (voter === undefined || voter === other || lossy) return false
  return (
    [voter, other].every(
      ({ state, paused, awakeSince }) => state !== null && !paused && now - awakeSince > RECENT_MS,
    ) &&
    network.connects(voter.index, other.index, RECENT_MS) &&
    network.peersOf(voter.index, RECENT_MS).includes(other.index) &&
    network.peersOf(other.index, RECENT_MS).includes(voter.index)
  )
}
