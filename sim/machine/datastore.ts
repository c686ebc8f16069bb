/**
 * A model of etcd. Data on disk overrides all flags, progress needs a quorum of etcd's own members, and only one
 * learner can join at a time. The simulated host reconciles like src/host/distribution.
 */

import type { HostProblem } from '../../src/core/base/problem.ts'
import type { DistributionSpec, ObservedDistributionState } from '../../src/core/plan/specs.ts'
import type { World } from '../engine/world.ts'
import { KEEPS_FAILING, MEMBER_REMOVED, NO_DATA, NO_SNAPSHOT, STALE_MEMBER } from './datastore-problems.ts'
import { quorumsOf } from './datastore-quorums.ts'
import { createK3s, k3sSummary } from './k3s.ts'
import type { Data, Datastore, DatastorePart, Machine, Member } from './machine.ts'

const START_MS = [300, 800, 800, 3_000] as const
const POLL_MS = 400
const CAUGHT_UP_MS = 600
const EVICT_AFTER_MS = 10_000

type DatastoreOrder = Exclude<DistributionSpec, { kind: 'none' }>

export function createDatastorePart(world: World, machine: Machine): DatastorePart {
  let data: Data | null = null
  let order: DistributionSpec | null = null
  let hangs = false
  let fails = false
  let mute = false
  let polling = 0
  let lastReport = ''
  let muteUntil = Number.NEGATIVE_INFINITY
  let servedAt = Number.NEGATIVE_INFINITY
  let lostAt = Number.NEGATIVE_INFINITY
  let leftoverSince: number | null = null
  let problem: HostProblem | null = null
  let reportedProblems: readonly HostProblem[] = []
  const { counters } = world
  const k3s = createK3s(world, machine)

  const { answers, hasQuorum, hasLeader, isSteady } = quorumsOf(world)

  const facts = (): ObservedDistributionState => {
    const base = datastoreFacts()
    if (order?.kind === 'k3s') return k3s.facts(order, base)
    return order === null && k3s.disk.revision !== null ? k3s.facts(null, base) : base
  }

  const datastoreFacts = (): ObservedDistributionState => {
    const store = data?.store ?? null
    const member = data?.member ?? null
    const running = member !== null && answers(member)
    const recorded = order !== null && order.kind !== 'none' ? order.clusterId : null
    const isExpected = recorded === null || recorded === store?.id
    const works = running && store !== null && hasQuorum(store, machine) && isExpected
    // While the member starts, it is unknown whether it has a leader.
    const isLeaderless = member?.running !== true || (running && !works && !hasLeader(store, member))
    const isSeen = (m: Member): boolean =>
      answers(m) && world.network.canExchangePackets(machine.index, m.machine.index)
    return {
      version: '3.4.23',
      dataPresent: data !== null,
      dataBegun: store !== null,
      dataEpoch: data?.epoch ?? null,
      dataGenesis: data?.genesis ?? null,
      running,
      healthy: works && member.voter,
      voter: running && member.voter,
      ...(isLeaderless ? { leaderless: true } : {}),
      ready: works && member.voter,
      nodes: [],
      revision: null,
      prepared: null,
      snapshot: null,
      logIndex: null,
      clusterId: running ? (store?.id ?? null) : null,
      members: running
        ? (store?.members ?? []).map((m) => ({ name: m.name, voter: m.voter, healthy: isSeen(m) }))
        : [],
      problems: problem === null ? [] : [problem],
    }
  }

  const report = (): void => {
    if (machine.state === null || mute) return
    const current = facts()
    const key = `${current.dataPresent} ${current.dataBegun} ${current.dataEpoch} ${current.running} ${current.healthy} ${current.voter} ${current.leaderless} ${current.clusterId} ${current.members.map((m) => `${m.name}${m.voter}${m.healthy}`).join()} ${current.problems.map(({ code }) => code).join()} ${k3sSummary(current)}`
    if (key === lastReport) return
    lastReport = key
    reportedProblems = current.problems
    machine.handle({ kind: 'distribution', observed: current })
  }

  const startMember = (member: Member): void => {
    if (member.running) return
    member.running = true
    member.startedAt = world.now + world.random.pick(START_MS)
    if (data?.store != null) world.oracles.datastoreServed(machine, data.store)
  }

  const serves = (id: string | null): boolean =>
    id !== null &&
    data?.store?.id === id &&
    data.member?.voter === true &&
    answers(data.member) &&
    hasQuorum(data.store, machine)

  const control = {
    isRunning: () => data?.member != null && answers(data.member),
    stop: () => stopMember(),
    store: () => data?.store ?? null,
  }

  const stopMember = (): void => {
    if (data?.member != null) data.member.running = false
  }

  const wasRemoved = (of: Data): boolean =>
    of.store !== null && of.member !== null && !of.store.members.includes(of.member)

  const reconcile = (given: DatastoreOrder): void => {
    problem = null
    const isOurs = data !== null && data.genesis === given.genesis && data.epoch === given.epoch
    switch (given.action) {
      case 'stop':
        stopMember()
        return
      case 'initialise':
        // The plan has abandoned this data's epoch, so the data does not belong to a formed cluster.
        if (data !== null && data.genesis === given.genesis && data.epoch < given.epoch) setAside()
        else if (data !== null && !isOurs) {
          counters.add('datastore data in the way')
          stopMember()
          return
        }
        if (data === null) {
          data = { genesis: given.genesis, epoch: given.epoch, store: null, member: null }
          return
        }
        if (data.store === null) create(given, data)
        if (data.member !== null) startMember(data.member)
        return
      case 'run':
        if (data === null || !isOurs || data.member === null || wasRemoved(data)) {
          if (data?.member == null) problem = NO_DATA
          else if (wasRemoved(data)) {
            counters.add('removed members refused')
            problem = MEMBER_REMOVED
          }
          stopMember()
          return
        }
        startMember(data.member)
        evict(given, data)
        remove(given, data)
        return
      case 'reset':
        reset(given, isOurs)
        return
      case 'join':
        join(given, isOurs)
        return
      default:
        given.action satisfies never
    }
  }

  const setAside = (): void => {
    stopMember()
    counters.add('datastore data moved aside')
    data = null
  }

  /** Rebuilds the datastore from this machine's data of an earlier epoch. */
  const reset = (given: DatastoreOrder, isOurs: boolean): void => {
    if (data === null || data.store === null || data.genesis !== given.genesis) {
      problem = NO_DATA
      return
    }
    if (!isOurs) {
      if (data.epoch < given.made || data.epoch > given.epoch) {
        counters.add('datastore data in the way')
        stopMember()
        return
      }
      stopMember()
      const before = data.store
      const fresh: Data = { genesis: given.genesis, epoch: given.epoch, store: null, member: null }
      const source = given.kind === 'k3s' ? given.source : null
      if (source !== null && !k3s.disk.snapshots.has(source)) {
        problem = NO_SNAPSHOT
        return
      }
      if (source !== null) counters.add('datastores back to a snapshot')
      create(given, fresh, source !== null)
      if (fresh.store !== null && given.kind === 'k3s') k3s.datastoreContinued(fresh.store, before)
      counters.add('datastores reset')
      data = fresh
    }
    if (data.member !== null) startMember(data.member)
  }

  const create = (given: DatastoreOrder, into: Data, isRestored = false): void => {
    const member = newMember(given, true)
    const store: Datastore = {
      id: `ds-${world.datastores.length + 1}-${machine.name}`,
      genesis: given.genesis,
      epoch: given.epoch,
      madeBy: machine.keys.id,
      isInitialised: given.action === 'initialise',
      members: [member],
      restoredIn: isRestored ? (machine.disk.durable?.certified?.plan.os?.number ?? null) : null,
    }
    world.datastores.push(store)
    counters.add('datastores made')
    world.trace?.machine(machine, `makes the datastore ${store.id} for epoch ${given.epoch}`)
    if (given.kind === 'k3s' && given.action === 'initialise') k3s.datastoreCreated(store, given)
    into.store = store
    into.member = member
  }

  const newMember = (given: DatastoreOrder, voter: boolean): Member => ({
    id: given.self.id,
    name: given.self.name,
    machine,
    voter,
    running: false,
    startedAt: 0,
  })

  const join = (given: DatastoreOrder, isOurs: boolean): void => {
    if (
      data !== null &&
      ((!isOurs && data.genesis === given.genesis && data.epoch < given.epoch) || wasRemoved(data))
    ) {
      setAside()
    }
    if (data !== null && !isOurs) {
      // The data belongs to another cluster or to a later epoch than the plan's, so an operator must decide.
      counters.add('datastore data in the way')
      stopMember()
      return
    }
    data ??= { genesis: given.genesis, epoch: given.epoch, store: null, member: null }
    if (data.store === null) {
      enter(given, data)
      return
    }
    const { member, store } = data
    if (member === null) return
    startMember(member)
    const caughtUp = answers(member) && world.now >= member.startedAt + CAUGHT_UP_MS
    if (!member.voter && caughtUp && isSteady(store)) {
      member.voter = true
      counters.add('datastore joins')
      world.trace?.machine(machine, `is a voter of ${store.id}`)
    }
  }

  /** Joins as a learner through any responsive member that has a quorum. */
  const enter = (given: DatastoreOrder, into: Data): void => {
    const through = world.datastores
      .flatMap((store) => store.members.map((member) => ({ store, member })))
      .find(
        ({ store, member }) =>
          given.members.some((known) => known.name === member.name) &&
          member.machine.keys.id === given.members.find((known) => known.name === member.name)?.id &&
          answers(member) &&
          world.network.canExchangePackets(machine.index, member.machine.index) &&
          hasQuorum(store, member.machine) &&
          (given.clusterId === null || store.id === given.clusterId),
      )
    if (through === undefined) return
    const { store } = through
    const own = store.members.find((member) => member.name === given.self.name && member.machine === machine)
    if (own?.voter === true) {
      counters.add('stale members refused')
      problem = STALE_MEMBER
      return
    }
    if (!isSteady(store)) {
      counters.add('unsteady datastores')
      return
    }
    if (own !== undefined) store.members = store.members.filter((member) => member !== own)
    if (store.members.some((member) => !member.voter)) {
      counters.add('too many learners')
      return
    }
    const member = newMember(given, false)
    store.members.push(member)
    into.store = store
    into.member = member
    world.oracles.datastoreJoined(machine, store)
  }

  const evict = (given: DatastoreOrder, from: Data): void => {
    const leftover = from.store?.members.find(
      (member) =>
        !member.voter &&
        given.evict.includes(member.name) &&
        !given.members.some((m) => m.name === member.name),
    )
    if (leftover === undefined || from.store === null || !hasQuorum(from.store, machine)) {
      leftoverSince = null
      return
    }
    leftoverSince ??= world.now
    if (world.now - leftoverSince < EVICT_AFTER_MS) return
    from.store.members = from.store.members.filter((member) => member !== leftover)
    counters.add('learners evicted')
    leftoverSince = null
  }

  /** Like etcd, removes a member only if enough others are up without it. */
  const remove = (given: DatastoreOrder, from: Data): void => {
    const { store } = from
    if (store === null || !hasQuorum(store, machine)) return
    const target = store.members.find(
      (member) => given.gone.includes(member.name) && member.machine !== machine,
    )
    if (target === undefined) return
    const others = store.members.filter((member) => member.voter && member !== target)
    const up = others.filter(
      (m) => answers(m) && world.network.canExchangePackets(machine.index, m.machine.index),
    )
    if (up.length * 2 <= others.length) return
    store.members = store.members.filter((member) => member !== target)
    counters.add('datastore members removed')
    world.trace?.machine(machine, `removes ${target.name} from ${store.id}`)
    world.oracles.datastoreLeft(machine, target.id)
  }

  const end = (): void => {
    stopMember()
    k3s.stopped()
    problem = KEEPS_FAILING
    leftoverSince = null
  }

  const poll = (): void => {
    polling += 1
    const thisPoll = polling
    const again = (): void => {
      if (polling !== thisPoll || machine.state === null) return
      if (order !== null && order.kind !== 'none' && !hangs && !machine.paused) {
        if (fails) end()
        else if (order.kind === 'etcd' || k3s.reconcile(order, control)) reconcile(order)
      }
      if (data?.store != null && serves(data.store.id)) servedAt = world.now
      report()
      const isOver =
        order === null || order.kind === 'none' || (order.kind === 'etcd' && order.action === 'stop')
      if (!isOver) world.at(world.now + POLL_MS, again)
    }
    world.at(world.now + 1, again)
  }

  return {
    get data() {
      return data
    },
    started: () => {
      lastReport = ''
    },
    stopped: () => {
      // The next daemon process has not received any problem reports yet.
      reportedProblems = []
      stopMember()
      polling += 1
      order = null
      leftoverSince = null
      k3s.stopped()
    },
    wiped: () => {
      data = null
      lostAt = world.now
      k3s.wiped()
    },
    hang: (now) => {
      hangs = now
    },
    fail: (now) => {
      fails = now
    },
    get reportedProblems() {
      return reportedProblems
    },
    mute: (now) => {
      mute = now
      muteUntil = now ? Number.POSITIVE_INFINITY : world.now
      if (!now) report()
    },
    copy: () => ({ data: data === null ? null : { ...data }, k3s: k3s.copy() }),
    muted: () => mute,
    restore: (copy) => {
      if (copy !== null) k3s.restore(copy.k3s)
      data = copy?.data == null ? null : { ...copy.data }
      lostAt = world.now
    },
    get lostAt() {
      return lostAt
    },
    isStale: () => {
      const id = order !== null && order.kind !== 'none' ? order.clusterId : null
      const store = world.datastores.find((candidate) => candidate.id === id)
      return store?.members.some((m) => m.voter && m.machine === machine && data?.store !== store) ?? false
    },
    isRemoved: () => data !== null && wasRemoved(data),
    order: (effect) => {
      order = effect.spec
      if (order.kind !== 'none' || data !== null) poll()
    },
    factsAtStart: facts,
    isReady: k3s.isReady,
    get servedAt() {
      return servedAt
    },
    get muteUntil() {
      return muteUntil
    },
    get k3s() {
      return k3s.disk
    },
    setBroken: k3s.setBroken,
    setHung: k3s.setHung,
    deleteNode: k3s.deleteNode,
    hasBadSettings: () => order?.kind === 'k3s' && k3s.hasBadSettings(order),
    isOrderedToStop: () => order !== null && order.kind !== 'none' && order.action === 'stop',
    get isBroken() {
      return k3s.isBroken()
    },
    serves,
  }
}
