/**
 * Checks rule 14: a machine is marked as failed only if the leader has not heard from it for `failover_after`, a majority
 * of the voters has just failed to reach it, and half of the machines still respond.
 *
 * The oracle compares each decision with the messages and probes that the network had delivered by then. It therefore
 * needs no allowance for slow networks or disks.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import { settingsOf } from '../../src/core/old-formats/plan.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import type { FailoverSpec } from '../../src/core/plan/specs.ts'
import { CURRENT_CORE } from '../engine/releases.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import type { Copies, FailoverOracle } from './types.ts'
import type { Violate } from './watch.ts'

/** The maximum age of a failed probe. */
const RECENT_MS = 8_000
/** The share of `failover_after` that passes on the fastest clock. */
const FAST_CLOCK = 0.95
/** How much longer than its probe a leader with a slow clock waits for the other machines to respond. */
const SLOW_CLOCK_MS = 100
/** Machines that have been unreachable for longer than this need not count among those of which half must respond. */
const LONG_GONE_MS = 9 * 60_000

/** A probe that reached neither the daemon nor the kubelet of `target`. */
interface FailedProbe {
  readonly by: NodeId
  readonly target: NodeId
  readonly startedAt: number
  /** Most machines had not responded when the probe ended, so the prober itself may have been cut off. */
  isVoid: boolean
}

/** The last time at which something happened between a machine and a peer. */
class LastTimes {
  readonly #times = new Map<Machine, Map<NodeId, number>>()

  set(machine: Machine, peer: NodeId, at: number): void {
    const own = this.#times.get(machine) ?? new Map<NodeId, number>()
    this.#times.set(machine, own.set(peer, at))
  }

  get(machine: Machine, peer: NodeId): number {
    return this.#times.get(machine)?.get(peer) ?? Number.NEGATIVE_INFINITY
  }
}

const planOf = ({ disk }: Machine): Plan | undefined => disk.durable?.certified?.plan
const hasKubernetes = (machine: Machine): boolean => planOf(machine)?.settings.k3s != null
const delayOf = (plan: Plan): number => FAST_CLOCK * (settingsOf(plan).failoverAfterMs ?? 0)
const isMember = (plan: Plan | undefined, id: NodeId): boolean =>
  plan?.members.some((member) => member.id === id) ?? false

export function createFailoverOracle(
  violate: Violate,
  world: () => World,
  copies: Copies,
  byzantineIds: ReadonlySet<NodeId>,
): FailoverOracle {
  const pinged = new LastTimes()
  const ignored = new LastTimes()
  const delivered = new LastTimes()
  /** Includes new connections, which also prove that the peer is up. */
  const read = new LastTimes()
  const decidedAt = new Map<Machine, number>()
  const marked = new Map<Machine, readonly string[]>()
  const reportedStalls = new Map<Machine, FailoverSpec['stalled']>()
  let probes: FailedProbe[] = []

  /** Whether half of the machines have responded to the leader since `id` was unreachable for `failover_after`. */
  const hasHalfResponded = (leader: Machine, plan: Plan, id: NodeId, at: number): boolean => {
    const since = read.get(leader, id) + delayOf(plan)
    const times = plan.members.map((member) =>
      member.id === leader.keys.id ? Number.POSITIVE_INFINITY : read.get(leader, member.id),
    )
    const responding = times.filter((time) => time >= since)
    const counted = times.filter((time) => at - time < LONG_GONE_MS)
    return 2 * responding.length >= counted.length
  }

  const errorOf = (leader: Machine, plan: Plan, id: NodeId): string | null => {
    if (delayOf(plan) === 0) return 'failover_after is off'
    const at = decidedAt.get(leader) ?? world().now
    const deliveredAt = delivered.get(leader, id)
    const heardAt = deliveredAt < at ? Math.max(deliveredAt, read.get(leader, id)) : read.get(leader, id)
    if (at - heardAt < delayOf(plan)) return `it sent a message ${at - heardAt} ms ago`
    const recent = probes.filter(({ target, startedAt }) => target === id && at - startedAt < RECENT_MS)
    const witnesses = plan.voters.filter((voter) => recent.some(({ by }) => by === voter))
    if (2 * witnesses.length <= plan.voters.length)
      return 'no majority of the servers has failed to reach both its daemon and its kubelet'
    if (!hasHalfResponded(leader, plan, id, at)) return 'most machines became unreachable with it'
    if (!recent.some(({ by, isVoid }) => by === leader.keys.id && !isVoid))
      return 'it has not been probed since most machines became reachable again'
    return null
  }

  const voidIfCutOff = (machine: Machine, probe: FailedProbe): void => {
    const plan = planOf(machine)
    // A stalled daemon cannot tell whether the responses came during the probe. Earlier releases do not always check.
    if (plan === undefined || machine.isStalled || machine.core !== CURRENT_CORE) return
    probe.isVoid = !hasHalfResponded(machine, plan, probe.target, world().now)
  }

  const countStalls = (leader: Machine, stalled: FailoverSpec['stalled']): void => {
    for (const { name, hasMissedFailure } of stalled) {
      const before = reportedStalls.get(leader)?.find((stall) => stall.name === name)
      if (before === undefined) world().counters.add('stalled machines')
      if (hasMissedFailure && !before?.hasMissedFailure)
        world().counters.add('stalled machines that missed a failure')
    }
    reportedStalls.set(leader, stalled)
  }

  return {
    sent: (machine, to, { kind }) => {
      if (kind === 'probe') pinged.set(machine, to, world().now)
    },
    received: (machine, from) => {
      if (hasKubernetes(machine)) delivered.set(machine, from, world().now)
    },
    stepped: (machine, event, effects) => {
      if (!hasKubernetes(machine)) return
      const { now } = world()
      decidedAt.set(machine, now)
      if (event.kind === 'connected') read.set(machine, event.peer, now)
      if (event.kind !== 'message') return
      const { from, message } = event
      read.set(machine, from, now)
      // A request that names machines is not a ping. Its answer follows only after they have been probed.
      if (message.kind !== 'probe' || message.nodes.length > 0 || !isMember(planOf(machine), from)) return
      if (!effects.some((effect) => effect.kind === 'send' && effect.to === from))
        ignored.set(machine, from, now)
    },
    missed: (machine, target, startedAt) => {
      const { now, at, machineOf } = world()
      const other = machineOf(target)
      const isPingIgnored = other !== undefined && ignored.get(other, machine.keys.id) > startedAt
      const isPingLost = pinged.get(machine, target) >= startedAt && !isPingIgnored
      if (!isPingLost || delivered.get(machine, target) > startedAt) return
      const probe: FailedProbe = { by: machine.keys.id, target, startedAt, isVoid: false }
      // A slow disk can delay an order, so keep the probes for longer than they count.
      probes = [...probes.filter((earlier) => now - earlier.startedAt < LONG_GONE_MS), probe]
      at(now + SLOW_CLOCK_MS, () => voidIfCutOff(machine, probe))
    },
    ordered: (machine, { lost, stalled = [] }) => {
      countStalls(machine, stalled)
      const names = lost.map(({ name }) => name)
      const before = marked.get(machine) ?? []
      marked.set(machine, names)
      const plan = planOf(machine)
      if (plan === undefined) return
      const { counters } = world()
      // A Byzantine voter can testify falsely, and probes cannot tell two machines with one key apart.
      const isUnreliable = plan.voters.some((id) => byzantineIds.has(id) || copies.isCloned(id))
      for (const { id, name } of plan.members.filter((member) => names.includes(member.name))) {
        if (!before.includes(name)) counters.add('machines marked as failed')
        if (isUnreliable || byzantineIds.has(id) || copies.isCloned(id)) {
          counters.unchecked(14)
          continue
        }
        const error = errorOf(machine, plan, id)
        if (error !== null) violate(14, `${machine.name} fails over ${name}, but ${error}`)
      }
    },
  }
}
