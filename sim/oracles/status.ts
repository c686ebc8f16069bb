/**
 * Checks rule 11 for the status: everything in it is true, and without a quorum it reports what is missing and what an
 * operator can do.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import type { ClusterSettings } from '../../src/core/base/settings.ts'
import { memberOf, type Plan } from '../../src/core/plan/plan.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { isOnlyVoter } from '../engine/voters.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import type { PlanOracle, ReplicationOracle } from './types.ts'
import type { Violate } from './watch.ts'

export interface StatusOracle {
  /** Samples the machine's status on some of the calls. */
  settled(machine: Machine): void
  /** Called every second to check that machines report a lasting quorum loss. */
  watch(): void
}

/** The sampling interval in batches. It is prime, so that it cannot synchronise with the protocol's timers. */
const READ_EVERY = 97
/** The number of polls for which a status may be outdated. The mesh and datastore drivers report within that time. */
const STALE_POLLS = 12
const POLL_INTERVAL_MS = 500
/** The time that a node needs to detect a lost leader and to wait for an election. */
const NO_QUORUM_MS = 50_000
/** A repeatedly frozen machine can still appear alive if it ran within this time. */
const APPEARS_ALIVE_MS = 10_000

/** An independent quorum formula, because oracles must not rely on the core. */
const quorumOf = (expect: number): number => (expect === 1 ? 1 : Math.floor((expect + 1) / 2) + 1)

const lacksKey = (file: ClusterSettings, plan: ClusterSettings): boolean =>
  Object.keys(plan).some((key) => !(key in file)) ||
  Object.keys(plan.k3s ?? {}).some((key) => !(key in (file.k3s ?? {})))

/** A period in which one daemon process has no quorum. */
interface QuorumLoss {
  readonly id: string
  /** When the status last reported what is missing. */
  reportedAt: number
  /** The unreachable voters, and since when each has been unreachable. */
  readonly unreachableSince: Map<string, number>
}

export function createStatusOracle(
  violate: Violate,
  world: () => World,
  plans: PlanOracle,
  replication: ReplicationOracle,
  byzantineIds: ReadonlySet<NodeId>,
): StatusOracle {
  let batches = 0
  /** Term of the plan on each machine's disk. A new term changes the status, which is then read at once. */
  const terms = new Map<number, number>()
  const followed = new Set<number>()
  const isolated = new Map<number, QuorumLoss>()

  const read = (machine: Machine): void => {
    const { state, keys, disk } = machine
    if (state === null) return
    const status = machine.core.statusOf(state, machine.clock())
    world().counters.add('statuses read')
    const { cluster, self, nodes, problems, waitingFor } = status
    const { id } = keys
    const certified = disk.durable?.certified ?? null
    if (cluster.planIndex !== (certified?.index ?? null) || cluster.era !== (certified?.plan.era ?? null)) {
      violate(3, `${id}'s status shows plan ${cluster.planIndex}, and its disk has ${certified?.index}`)
    }
    checkLeader(id, status, certified?.plan.voters ?? [], disk.durable?.voting.accepted?.plan.voters ?? [])
    for (const node of nodes) {
      if (node.address === null) continue
      const owner = cluster.era === null ? undefined : plans.ownerOf(cluster.era, node.address)
      if (owner !== node.id) violate(5, `${id}'s status gives ${node.address} to ${node.id}, not to ${owner}`)
    }
    const own = certified === null ? undefined : memberOf(certified.plan, id)
    if (self.address !== (own?.address ?? null)) {
      violate(5, `${id}'s status says that it has ${self.address}, and the plan ${own?.address}`)
    }
    checkHost(machine, status)
    if (certified !== null && lacksKey(state.settings.cluster, certified.plan.settings))
      world().counters.add('statuses where the file lacks a key of the plan')
    const incomplete = problems.find(
      ({ message, hint, since }) => !(message && hint && Date.parse(since) > 0),
    )
    if (incomplete !== undefined)
      violate(11, `${id}'s status says ${incomplete.code} without a message, time or hint`)
    if (self.stage !== 'ready' && problems.length + waitingFor.length === 0 && certified === null) {
      violate(11, `${id}'s status is ${self.stage}, and does not say what it waits for`)
    }
    if (falseReadiness(machine) !== null) follow(machine, STALE_POLLS)
  }

  /** The status must show every problem that the host has reported. */
  const checkHost = (
    { mesh, datastore, keys, paused, state, awakeSince }: Machine,
    { problems }: StatusDocument,
  ): void => {
    if (paused || state?.blocked != null) return
    // A core that has just started has received no reports yet.
    if (world().now === awakeSince) return
    for (const { code } of [...mesh.reportedProblems, ...datastore.reportedProblems]) {
      world().counters.add('problems of the host shown')
      if (!problems.some((problem) => problem.code === code))
        violate(11, `${keys.id}'s status does not show ${code}, which its host reported`)
    }
  }

  const checkLeader = (
    id: string,
    { cluster }: StatusDocument,
    voters: Plan['voters'],
    /** The voters of the node's uncommitted entry, whose messages it already accepts. */
    next: Plan['voters'],
  ): void => {
    const { era, term, leader } = cluster
    if (era === null) {
      if (leader !== null) violate(3, `${id}'s status names the leader ${leader} of no cluster`)
      return
    }
    // Nodes cannot detect that a Byzantine voter falsely claims to lead, but such a voter certifies nothing.
    if ([...voters, ...next].some((voter) => byzantineIds.has(voter))) {
      world().counters.add('exempt: a status may believe a Byzantine voter')
      return
    }
    if (leader !== null && !replication.isElected(era, term, leader, voters)) {
      violate(3, `${id}'s status says that ${leader} leads term ${term}, who was never elected in it`)
    }
    // A cluster generation starts in the term of the plan on which it builds.
    const isBeginning = plans.beganInTerm(era) === term
    if (leader === null && term > 0 && !isBeginning && !replication.hadLeader(era, term, voters)) {
      violate(3, `${id}'s status is in term ${term}, which nobody ever led`)
    }
  }

  const falseReadiness = (machine: Machine): string | null => {
    const { state, disk, mesh, datastore, keys } = machine
    if (state === null || machine.paused || mesh.muted() || datastore.muted()) return null
    if (world().now - machine.awakeSince < 2 * POLL_INTERVAL_MS) return null
    if (machine.core.statusOf(state, machine.clock()).self.stage !== 'ready') return null
    const plan = disk.durable?.certified?.plan
    const own = plan === undefined ? undefined : memberOf(plan, keys.id)
    if (plan === undefined || own === undefined) return 'it is in no plan'
    if (mesh.address() !== own.address) return 'its mesh is down'
    const needs = own.role === 'server' && plan.settings.distribution === 'etcd'
    return needs && !datastore.serves(plan.datastore.clusterId) ? 'its datastore is unhealthy' : null
  }

  /** Checks that the host's state reaches the status within a bounded time. */
  const follow = (machine: Machine, pollsLeft: number): void => {
    const { index } = machine
    if (pollsLeft === STALE_POLLS) {
      if (followed.has(index)) return
      followed.add(index)
    }
    world().at(world().now + POLL_INTERVAL_MS, () => {
      const wrong = falseReadiness(machine)
      if (wrong === null || pollsLeft === 0) followed.delete(index)
      if (wrong === null) return
      if (pollsLeft === 0) violate(11, `${machine.keys.id}'s status says ready, but ${wrong}`)
      else follow(machine, pollsLeft - 1)
    })
  }

  const isUp = (machine: Machine | undefined): machine is Machine =>
    machine !== undefined && machine.state !== null && !machine.paused

  /** Whether peers may have heard from the machine recently. */
  const appearsAlive = (machine: Machine): boolean =>
    machine.state !== null && (!machine.paused || world().now - machine.awakeSince < APPEARS_ALIVE_MS)

  const hasQuorum = (voters: Plan['voters']): boolean => {
    const { machines, network } = world()
    const up = machines.filter((machine) => appearsAlive(machine) && voters.includes(machine.keys.id))
    return up.some(
      (one) => up.filter((other) => network.connects(one.index, other.index)).length * 2 > voters.length,
    )
  }

  const missing = (machine: Machine): 'leader' | 'founders' | null => {
    const { machines, network } = world()
    const { disk, settings, index, keys } = machine
    const certified = disk.durable?.certified
    const reached = machines.filter((other) => appearsAlive(other) && network.connects(index, other.index))
    if (certified != null) {
      const { voters } = certified.plan
      // A Byzantine voter can claim to be the leader, and is not in the list of machines.
      if (voters.some((id) => world().oracles.byzantineIds.has(id))) return null
      const isCutOff = !reached.some(({ keys: { id } }) => id !== keys.id && voters.includes(id))
      const leadsAlone = isOnlyVoter(keys.id, voters)
      return (isCutOff && !leadsAlone) || !hasQuorum(voters) ? 'leader' : null
    }
    if (settings.pin !== null || reached.some((other) => other.disk.durable?.genesis != null)) return null
    return reached.length < quorumOf(settings.expect) ? 'founders' : null
  }

  const noteUnreached = (machine: Machine, { unreachableSince }: QuorumLoss): void => {
    const { machines, network, now } = world()
    for (const voter of machine.disk.durable?.certified?.plan.voters ?? []) {
      // If a dead voter's disk runs in another machine, that machine is the voter.
      const isReached = machines.some(
        ({ keys, state, index }) =>
          keys.id === voter && state !== null && network.connects(machine.index, index),
      )
      if (isReached) unreachableSince.delete(voter)
      else if (!unreachableSince.has(voter)) unreachableSince.set(voter, now)
    }
  }

  const omissionOf = (machine: Machine, { unreachableSince }: QuorumLoss): string | null => {
    const { state, disk } = machine
    if (state === null) return null
    const { cluster, problems, waitingFor } = machine.core.statusOf(state, machine.clock())
    // A missing leader is only a note while the cluster starts after a shutdown. Rule 15 limits that time.
    const isStarting = state.shutdown === 'returning'
    // A server's size does not explain a lost quorum.
    const reported = problems
      .filter(({ code }) => code !== 'servers.small')
      .filter(({ severity, code }) => severity !== 'info' || (isStarting && code === 'leader.none'))
    const wallMs = machine.clock() + state.wallOffsetMs
    // The wait restarts whenever peers appear or disappear, so it may be too recent to be a problem.
    const isNew = waitingFor.some(
      (text) => wallMs - Date.parse(/since ([^)]*)/.exec(text)?.[1] ?? '') < NO_QUORUM_MS,
    )
    if (reported.length === 0 && cluster.era === null && isNew) return null
    if (reported.length === 0) return `names no problem, and waits for ${waitingFor.join('; ')}`
    if (state.blocked !== null) return null
    if (cluster.era === null) return waitingFor.length === 0 ? 'does not say what it waits for' : null
    if (!reported.some(({ code }) => code === 'leader.none')) return 'does not say that nobody leads'
    if (cluster.leader !== null || cluster.state === 'formed') {
      return `is ${cluster.state}, under the leader ${cluster.leader}`
    }
    const plan = disk.durable?.certified?.plan
    const text = reported.map(({ message }) => message).join('\n')
    const unnamed = plan?.voters.find(
      (voter) =>
        voter !== machine.keys.id &&
        world().now - (unreachableSince.get(voter) ?? world().now) >= NO_QUORUM_MS &&
        !text.includes(memberOf(plan, voter)?.name ?? voter),
    )
    return unnamed === undefined ? null : `does not name ${unnamed}, who is missing`
  }

  return {
    settled: (machine) => {
      batches += 1
      const term = machine.disk.durable?.certified?.term ?? 0
      const isNew = term !== terms.get(machine.index)
      if (isNew) terms.set(machine.index, term)
      if (isNew || batches % Math.max(READ_EVERY, world().machines.length) === 0) read(machine)
    },
    watch: () => {
      const { now, machines, counters } = world()
      for (const machine of machines) {
        const { index, keys } = machine
        if (!isUp(machine) || now - machine.awakeSince < NO_QUORUM_MS || missing(machine) === null) {
          isolated.delete(index)
          continue
        }
        const known = isolated.get(index)
        const entry =
          known?.id === keys.id
            ? known
            : { id: keys.id, reportedAt: now, unreachableSince: new Map<string, number>() }
        isolated.set(index, entry)
        noteUnreached(machine, entry)
        if ((now / 1_000 + index) % 5 !== 0) continue
        counters.add('statuses without a quorum')
        const omission = omissionOf(machine, entry)
        if (omission === null) entry.reportedAt = now
        else if (now - entry.reportedAt >= NO_QUORUM_MS) {
          violate(11, `${keys.id} has long been without a quorum, and its status ${omission}`)
        }
      }
    },
  }
}
