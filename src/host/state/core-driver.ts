/**
 * Runs the loop that feeds events to the core state machine and performs the resulting effects. The state is saved once
 * per batch of events. Effects, such as sending messages, are performed only after that save has been fsynced.
 */

import { performance } from 'node:perf_hooks'
import type { Crypto } from '../../core/base/crypto.ts'
import { assertNever, type Digest, type Millis, millis, type NodeId } from '../../core/base/ids.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import type { Step } from '../../core/base/step.ts'
import { PROBLEMS_MS } from '../../core/base/timing.ts'
import { targetsOf } from '../../core/command-targets.ts'
import {
  decodeLeaderRecord,
  encodeLeaderRecord,
  type LeaderRecord,
  leaderRecordKey,
} from '../../core/consensus/leader-record.ts'
import type { BootstrapLevels } from '../../core/consensus/state.ts'
import { certifiedOf, departureOf, planOf } from '../../core/consensus/voters.ts'
import { skewContext } from '../../core/datastore/member-versions.ts'
import {
  type DepartureCommand,
  type DeparturePreview,
  mayDrainForReset,
  previewDeparture,
} from '../../core/departure-drain.ts'
import type { Effect, Event, NodeStart } from '../../core/events.ts'
import type { ClusterGeneration } from '../../core/generations/generation.ts'
import type { RecoverySurvey } from '../../core/generations/survey.ts'
import { mayPromise } from '../../core/gossip/gossip.ts'
import type { CommandStartRequest } from '../../core/guarded-commands/state.ts'
import { withoutHeartbeat } from '../../core/kubernetes/etcd-heartbeat.ts'
import type { KubernetesSettings } from '../../core/kubernetes/settings.ts'
import { mayLeave } from '../../core/membership/departure.ts'
import { resetMarkOf } from '../../core/membership/factory-reset.ts'
import type { HardwareIds } from '../../core/membership/hardware-ids.ts'
import type { SavedDowntime } from '../../core/membership/state.ts'
import { nextDeadline, start, step } from '../../core/node.ts'
import { fromOldPlan } from '../../core/old-formats/plan.ts'
import { rollbackWhileDiskFull } from '../../core/os/rollback-while-disk-full.ts'
import type { ReachedMembers } from '../../core/os/state.ts'
import type { GuardedCommandOrder } from '../../core/plan/command-rollout.ts'
import { type Command, type CommandAnswer, no } from '../../core/plan/commands.ts'
import type {
  AddressOrder,
  DistributionOrder,
  FailoverOrder,
  ManifestsOrder,
  MeshOrder,
} from '../../core/plan/orders.ts'
import type { OsOrder } from '../../core/plan/os.ts'
import { type GenerationRoot, isServer, memberOf, type Plan } from '../../core/plan/plan.ts'
import { replacedSettings } from '../../core/plan/revisions.ts'
import { decodeMessage, encodeMessage, type Message, ProtocolError } from '../../core/protocol.ts'
import type { Lacking } from '../../core/rollouts/state.ts'
import type { ServingOrder } from '../../core/serving/types.ts'
import type { Durable, NodeState } from '../../core/state.ts'
import type { Observation } from '../../core/status/apps/workloads.ts'
import { guarded } from '../../core/status/guard.ts'
import {
  type ClusterMember,
  clusterMembers,
  historyOf,
  otherMembers,
  shownProblem,
  statusOf,
} from '../../core/status/report.ts'
import { noteHostProblems } from '../../core/status/since.ts'
import type { HistoryEntry, StatusDocument } from '../../core/status/status.ts'
import type { Bugs } from '../base/bugs.ts'
import type { WriteLog } from '../base/log/log.ts'
import { runDuePolls } from '../base/shared-timer.ts'
import { dropSuperseded, refusalWhileDiskFull, saveUntilDone, unsavedCommand } from './disk-full.ts'

type NetworkSecret = Extract<Effect, { kind: 'network-secret' }>

/** The side effects that the driver performs for the core: storage, network, and the specs of the components. */
export interface CoreHost {
  /** Saves the durable state, and resolves after fsync. */
  save(durable: Durable): Promise<void>
  send(to: NodeId, bytes: Uint8Array): void
  dial(peer: NodeId, addresses: readonly string[]): void
  publish(key: string, value: Uint8Array): void
  lookup(key: string): Promise<Uint8Array[]>
  orderMesh(spec: MeshOrder): void
  orderDistribution(spec: DistributionOrder): void
  orderManifests(spec: ManifestsOrder): void
  orderAddress(spec: AddressOrder): void
  orderFailover(spec: FailoverOrder): void
  /** Resolves to true if the kubelet at this address does not respond within PROBE_MS. */
  isKubeletUnreachable(address: string): Promise<boolean>
  /** Asks Kubernetes which apps lack replicas. The list is null if Kubernetes does not answer. */
  shortApps(): Promise<Observation<Lacking>>
  orderOs(spec: OsOrder): void
  orderServing(spec: ServingOrder | null): void
  /**
   * Runs this machine's part of `muster run --all`, which executes a command on every machine as a rollout. A null
   * `spec` means that this machine's rollout step is over.
   */
  orderGuardedCommand(spec: GuardedCommandOrder | null): void
  /** Watches the process of a `muster run` command, and notifies the core state machine when the process has exited. */
  watchGuardedCommand(process: string): void
  /** Saves the hardware IDs, so that the next start can detect that the disk was moved to another machine. */
  keepSigns(hardwareIds: HardwareIds): void
  saveDowntime(downtime: SavedDowntime): void
  saveReachedMembers(reached: ReachedMembers): void
  saveBootstrapLevels(levels: BootstrapLevels): Promise<void>
  /** Blocks connections with revoked peers. Each call replaces the previous list. */
  shun(peers: readonly NodeId[]): void
  /** Switches the network to a new secret after a token rotation. */
  renewNetwork(secret: Omit<NetworkSecret, 'kind'>): void
  /** Returns the host's problems that the core state machine does not already know about. */
  problems(): readonly HostProblem[]
  readonly log: WriteLog
  count(name: string, labels?: Readonly<Record<string, string>>): void
  readonly bugs: Bugs
  /** Called on an unexpected exception. The in-memory state can no longer be trusted, so the process must exit. */
  failed(error: unknown): void
}

/** The interface through which the rest of the daemon sends events to the core state machine and reads its state. */
export interface CoreDriver {
  handle(event: Event): void
  receive(from: NodeId, bytes: Uint8Array): void
  status(): StatusDocument
  history(): HistoryEntry[]
  /** Returns the cluster settings. While a rollout changes the k3s or k0s settings, `before` has their old values. */
  settings(): {
    readonly index: number
    readonly settings: ClusterSettings
    readonly before: KubernetesSettings | null
  } | null
  /** Returns the newest cluster plan that has a certificate proving that it was committed. */
  plan(): Plan | null
  members(): ReturnType<typeof otherMembers>
  skewContext(): ReturnType<typeof skewContext>
  /** The machines that gossip has found, or null unless this machine may still form a cluster. */
  knownWhileForming(): ReadonlySetLike<NodeId> | null
  clusterMembers(): readonly ClusterMember[]
  /** Whether the node is a cluster member. This must be cheap, because it runs for every chunk of a download. */
  isMember(id: NodeId): boolean
  /** The IPv4 addresses that all known machines advertise, except the machine `self`. */
  advertisedAddresses(self: NodeId): string[]
  /**
   * Whether a node may download manifests. Only servers may, because manifests can contain Secrets and anyone with the
   * network token can become an agent.
   */
  mayHaveManifests(id: NodeId): boolean
  /** Resolves the machine names in an operator's command to node IDs. Returns an empty list if any name is unknown. */
  targetsOf(command: Command): readonly NodeId[]
  /** Predicts which machines a command takes out of service. It changes nothing. */
  previewDeparture(command: DepartureCommand): DeparturePreview
  mayDrainForReset(): boolean
  /** Submits a command to the cluster. The promise resolves within a bounded time. */
  command(command: Command, by: CommandIssuer): Promise<CommandAnswer>
  beginGuardedCommand(guardedCommand: GuardedCommandBegin): Promise<CommandAnswer>
  /** Prepares disaster recovery: finds the surviving machines and proposes a new cluster generation. */
  survey(from: string | null, by: Pick<CommandIssuer, 'who' | 'why'>): Promise<RecoverySurvey>
  /** Confirms the disaster recovery that `survey` proposed. `generation` is the digest of the proposed generation. */
  recover(generation: Digest, operator: ClusterGeneration['operator']): Promise<CommandAnswer>
  /** Asks to leave the cluster. Resolves once this node has been removed from the plan, or after a timeout. */
  leaveCluster(): Promise<void>
  /**
   * Returns the ID of the factory reset that an operator requested when removing this node, or null if there is none.
   */
  resetMark(): string | null
  era(): GenerationRoot | null
  stop(): Promise<void>
}

export type CommandIssuer = Omit<Extract<Event, { kind: 'command' }>, 'kind' | 'request' | 'command'>

/** Describes a `muster run` command that is ready to start under the disruption lock. */
export type GuardedCommandBegin = Omit<CommandStartRequest, 'kind' | 'request'>

/** The longest time that the state machine's event loop sleeps. Without a cap, setTimeout could overflow (2^31 ms). */
const SLEEP_MAX_MS = 60_000
/** How long a status document is cached. */
const STATUS_CACHE_TTL_MS = 50
/** A timer that fires this many milliseconds late indicates that the process was suspended or busy. */
const STALL_THRESHOLD_MS = 100
/** The timeout for leaving the cluster, enough for one round trip and two disk writes even on slow SD cards. */
const LEAVE_TIMEOUT_MS = 5_000
const LEAVE_POLL_INTERVAL_MS = 50
/** How many events the state machine handles per disk write. Replies wait for that write, so this bounds latency. */
const BATCH_EVENTS_MAX = 256

const STOPPED_ANSWER = no(
  'the daemon stopped before it responded',
  'the command may still have been carried out: see `muster history`',
)

const STOPPED_SURVEY: RecoverySurvey = {
  era: null,
  nodes: [],
  proposal: null,
  refused: {
    message: 'the daemon stopped before it had contacted the other machines',
    hint: 'start the daemon, and try again',
  },
}

const clock = (): Millis => millis(Math.round(performance.now()))

/** Wall clock changes smaller than this are ignored, so that displayed times do not flicker. */
const CLOCK_JUMP_THRESHOLD_MS = 1_000

/**
 * Updates the offset between the monotonic and the wall clock after the wall clock has jumped. Otherwise, on a machine
 * without an RTC battery, events from before the first time sync would appear to be years old.
 */
function updateWallOffset(state: NodeState): void {
  const wallOffsetMs = Date.now() - clock()
  if (Math.abs(wallOffsetMs - state.wallOffsetMs) >= CLOCK_JUMP_THRESHOLD_MS)
    state.wallOffsetMs = wallOffsetMs
}

/** Builds the document for `muster status`. Unexpected exceptions in the daemon are listed in it as problems. */
function statusWithBugs(state: NodeState, bugs: Bugs, problems: readonly HostProblem[]): StatusDocument {
  const now = clock()
  const status = statusOf(state, now, { problems, onBug: bugs.note })

  const bugProblems = bugs.problems()
  noteHostProblems(state.since, [...problems, ...bugProblems], now)
  const displayedBugs = bugProblems.map((problem) => shownProblem(state, problem, now, bugs.note))
  return { ...status, problems: [...status.problems, ...displayedBugs] }
}

export function startCoreDriver(crypto: Crypto, machine: CoreHost, startOptions: NodeStart): CoreDriver {
  const first = start(crypto, clock(), startOptions)
  const { state } = first
  // If the saved state has a rotated network token, apply it now, ahead of the asynchronous event loop. The daemon
  // starts libp2p right after this function returns, and would otherwise use the old token.
  for (const effect of first.effects) if (effect.kind === 'network-secret') machine.renewNetwork(effect)
  const queue: Event[] = []
  const asked = new Map<string, (answer: CommandAnswer) => void>()
  const surveys = new Map<string, (survey: RecoverySurvey) => void>()
  let requests = 0
  let timer: NodeJS.Timeout | undefined
  let running = true
  let storeProblem: HostProblem | null = null
  let wake: (() => void) | null = null

  const { bugs } = machine

  const hostProblems = (): readonly HostProblem[] => [
    ...(storeProblem === null ? [] : [storeProblem]),
    ...guarded(bugs.note, 'status.problems.machine', () => machine.problems(), []),
  ]

  let shown: { readonly at: Millis; readonly status: StatusDocument } | null = null
  let trackedAt = clock()

  /** Records when each host problem began, even if nobody requests the status. */
  const trackHostProblems = (now: Millis): void => {
    if (now - trackedAt < PROBLEMS_MS) return
    trackedAt = now
    noteHostProblems(state.since, [...hostProblems(), ...bugs.problems()], now)
  }

  const handle = (event: Event): void => {
    // Drop incoming messages while the state cannot be saved, because no events are processed then and the queue would
    // grow without limit. The senders retransmit.
    if (storeProblem !== null && event.kind === 'message') return
    if (storeProblem !== null) dropSuperseded(queue, event)
    queue.push(event)
    wake?.()
  }

  const ask = (eventOf: (request: string) => Event): Promise<CommandAnswer> =>
    new Promise((resolve) => {
      if (!running) return resolve(STOPPED_ANSWER)
      if (storeProblem !== null) {
        return resolve({ ok: false, ...refusalWhileDiskFull(storeProblem), later: true })
      }
      requests += 1
      const request = String(requests)
      asked.set(request, resolve)
      handle(eventOf(request))
    })

  const answerAll = (answer: CommandAnswer, survey: RecoverySurvey): void => {
    for (const resolve of asked.values()) resolve(answer)
    asked.clear()
    for (const resolve of surveys.values()) resolve(survey)
    surveys.clear()
  }

  const loop = async (): Promise<void> => {
    await carryOut(first.effects)
    while (running) {
      if (queue.length === 0) await nextEvent()
      const effects: Effect[] = []
      const now = clock()
      trackHostProblems(now)
      updateWallOffset(state)
      const batch = queue.splice(0, BATCH_EVENTS_MAX)
      shown = null
      for (const [i, event] of batch.entries()) {
        effects.push(...step(crypto, state, now, event, i < batch.length - 1))
      }
      await carryOut(effects)
      runDuePolls()
    }
  }

  const nextEvent = (): Promise<void> =>
    new Promise((resolve) => {
      const now = clock()
      const { at } = nextDeadline(state, now)

      const done = (): void => {
        wake = null
        clearTimeout(timer)
        // Waking up late means that this process was stalled, so peers' replies may be waiting unread in its sockets.
        // Let Node process I/O first. Otherwise the state machine would time out peers that did reply.
        if (clock() - at < STALL_THRESHOLD_MS) resolve()
        else setImmediate(resolve)
      }

      wake = done
      timer = setTimeout(
        () => {
          queue.push({ kind: 'timer' })
          done()
        },
        Math.max(0, Math.min(at - now, SLEEP_MAX_MS)),
      )
    })

  const carryOut = async (effects: readonly Effect[]): Promise<void> => {
    const founders = effects.findLast((effect) => effect.kind === 'bootstrap-levels')
    if (founders !== undefined) await save(() => machine.saveBootstrapLevels(founders.levels))
    const newest = effects.findLast((effect) => effect.kind === 'persist')
    if (newest?.kind === 'persist') await save(() => machine.save(newest.durable))
    for (const effect of effects) if (running) perform(effect)
  }

  const save = async (write: () => Promise<void>): Promise<void> => {
    const since = clock()
    const isRunning = (): boolean => running
    await saveUntilDone(write, isRunning, (problem) => {
      if (storeProblem === null) machine.log('error', 'store.failed', { message: problem.message })
      machine.count('store.failed')
      storeProblem = problem
      answerAll(unsavedCommand(problem), { ...STOPPED_SURVEY, refused: refusalWhileDiskFull(problem) })
      trackHostProblems(clock())
      const step = { now: clock(), crypto, state, effects: [], dirty: false }
      const spec = rollbackWhileDiskFull(step, since, queue)
      if (spec !== null) machine.orderOs(spec)
    })
    if (storeProblem === null || !running) return
    machine.log('info', 'store.recovered', {})
    storeProblem = null
  }

  const probe = async ({ at, machines }: Extract<Effect, { kind: 'probe' }>): Promise<void> => {
    const results = await Promise.all(machines.map(({ address }) => machine.isKubeletUnreachable(address)))
    handle({ kind: 'probed', at, unanswered: machines.flatMap(({ id }, i) => (results[i] ? id : [])) })
  }

  const perform = (effect: Effect): void => {
    switch (effect.kind) {
      case 'persist':
      case 'bootstrap-levels':
        return
      case 'send':
        machine.count('message.sent', { kind: effect.message.kind })
        machine.send(effect.to, encodeMessage(effect.message))
        return
      case 'dial':
        machine.dial(effect.peer, effect.addresses)
        return
      case 'mesh':
        machine.orderMesh(effect.order)
        return
      case 'distribution':
        machine.orderDistribution(effect.order)
        return
      case 'manifests':
        machine.orderManifests(effect.order)
        return
      case 'address':
        machine.orderAddress(effect.order)
        return
      case 'failover':
        machine.orderFailover(effect.order)
        return
      case 'probe':
        void probe(effect)
        return
      case 'ask-apps':
        void machine.shortApps().then((lacking) => handle({ kind: 'apps', at: effect.at, lacking }))
        return
      case 'serving':
        machine.orderServing(effect.order)
        return
      case 'os':
        machine.orderOs(effect.order)
        return
      case 'answer': {
        const { kind: _, request, ...answer } = effect
        asked.get(request)?.(answer)
        asked.delete(request)
        return
      }
      case 'signs':
        machine.keepSigns(effect.signs)
        return
      case 'downtime':
        machine.saveDowntime(effect.downtime)
        return
      case 'reached-members':
        machine.saveReachedMembers(effect.reached)
        return
      case 'errand':
        machine.watchGuardedCommand(effect.process)
        return
      case 'errand-order':
        machine.orderGuardedCommand(effect.order)
        return
      case 'surveyed':
        surveys.get(effect.request)?.(effect.survey)
        surveys.delete(effect.request)
        return
      case 'shun':
        machine.shun(effect.peers)
        return
      case 'network-secret':
        machine.renewNetwork(effect)
        return
      case 'publish':
        machine.publish(leaderRecordKey(effect.record.era), encodeLeaderRecord(effect.record))
        return
      case 'lookup':
        void lookUp(effect.era)
        return
      case 'bug':
        bugs.note(effect.part, effect.error)
        return
      case 'log':
        machine.count(effect.event)
        machine.log(effect.level, effect.event, effect.fields)
        return
      default:
        assertNever(effect)
    }
  }

  const lookUp = async (generation: Digest): Promise<void> => {
    try {
      const values = await machine.lookup(leaderRecordKey(generation))
      const records = values
        .map(decodeLeaderRecord)
        .filter((record): record is LeaderRecord => record !== null)
      if (records.length > 0) handle({ kind: 'leader-records', records })
    } catch (error) {
      machine.log('debug', 'leader-record.lookup-failed', { message: String(error) })
    }
  }

  const readOnlyStep = (): Step => ({ state, crypto, now: clock(), effects: [], dirty: false })

  const finished = loop().catch((error: unknown) => {
    running = false
    machine.failed(error)
  })

  return {
    handle,
    receive: (from, bytes) => {
      let message: Message
      try {
        message = decodeMessage(bytes)
      } catch (error) {
        if (!(error instanceof ProtocolError)) throw error
        machine.count('message.refused', { what: 'frame' })
        machine.log('warn', 'message.refused', { from, what: 'frame', why: error.message })
        return
      }
      machine.count('message.received', { kind: message.kind })
      handle({ kind: 'message', from, message })
    },
    status: () => {
      const now = clock()
      if (shown !== null && now - shown.at < STATUS_CACHE_TTL_MS) return shown.status
      updateWallOffset(state)
      shown = { at: now, status: statusWithBugs(state, bugs, hostProblems()) }
      return shown.status
    },
    history: () => historyOf(state, bugs.note),
    settings: () => {
      const certified = certifiedOf(state)
      if (certified === null) return null
      const { index } = certified
      const plan = fromOldPlan(certified.plan)
      const k3s = replacedSettings(plan)
      const before = k3s && withoutHeartbeat({ ...plan.settings, k3s }).k3s
      return { index, settings: withoutHeartbeat(plan.settings), before }
    },
    plan: () => planOf(state),
    clusterMembers: () => clusterMembers(state, clock()),
    members: () => otherMembers(state, clock()),
    skewContext: () => skewContext({ state, now: clock() }),
    knownWhileForming: () => (mayPromise(state) ? state.gossip.records : null),
    isMember: (id) => {
      const plan = planOf(state)
      return plan !== null && memberOf(plan, id) !== undefined
    },
    advertisedAddresses: (self) =>
      [...state.gossip.records.values()]
        .flatMap(({ signed: { record } }) => (record.id === self ? [] : record.addresses))
        .flatMap((address) => /^\/ip4\/([\d.]+)/.exec(address)?.[1] ?? []),
    targetsOf: (command) => targetsOf(state, command),
    previewDeparture: (command) => previewDeparture(readOnlyStep(), command),
    mayDrainForReset: () => mayDrainForReset(readOnlyStep()),
    mayHaveManifests: (id) => {
      const plan = planOf(state)
      return plan !== null && isServer(plan, id)
    },
    command: (command, by) => ask((request) => ({ kind: 'command', request, command, ...by })),
    beginGuardedCommand: (guardedCommand) =>
      ask((request) => ({ kind: 'errand.begin', request, ...guardedCommand })),
    recover: (generation, operator) =>
      ask((request) => ({ kind: 'recover', request, era: generation, operator })),
    survey: (from, { who, why }) =>
      new Promise((resolve) => {
        if (!running) return resolve(STOPPED_SURVEY)
        if (storeProblem !== null) {
          return resolve({ ...STOPPED_SURVEY, refused: refusalWhileDiskFull(storeProblem) })
        }
        requests += 1
        const request = String(requests)
        surveys.set(request, resolve)
        handle({ kind: 'survey', request, from, who, why })
      }),
    leaveCluster: async () => {
      if (!mayLeave(state, clock())) return
      handle({ kind: 'leave' })
      const until = clock() + LEAVE_TIMEOUT_MS
      while (running && departureOf(state) === undefined && clock() < until) {
        await new Promise((resolve) => setTimeout(resolve, LEAVE_POLL_INTERVAL_MS))
      }
    },
    resetMark: () => {
      const plan = planOf(state)
      return plan && resetMarkOf(plan, state.id)
    },
    era: () => state.root,
    stop: async () => {
      running = false
      wake?.()
      await finished
      answerAll(STOPPED_ANSWER, STOPPED_SURVEY)
    },
  }
}

/**
 * Starts a read-only CoreDriver for a node that has lost its saved state and therefore must not vote (rule 2 of
 * docs/protocol.md). The driver serves the status and refuses commands.
 */
export function startReadOnlyDriver(crypto: Crypto, bugs: Bugs, startOptions: NodeStart): CoreDriver {
  const { state } = start(crypto, clock(), startOptions)
  const refusal = startOptions.damaged ?? { message: STOPPED_ANSWER.message, hint: '' }
  const answer = no(refusal.message, refusal.hint)

  return {
    handle: () => undefined,
    receive: () => undefined,
    status: () => statusWithBugs(state, bugs, []),
    history: () => [],
    settings: () => null,
    plan: () => null,
    skewContext: () => ({ place: 'member', serverVersions: [] }),
    members: () => [],
    clusterMembers: () => [],
    knownWhileForming: () => null,
    isMember: () => false,
    advertisedAddresses: () => [],
    targetsOf: () => [],
    previewDeparture: () => ({ machines: [], busy: null }),
    mayDrainForReset: () => false,
    mayHaveManifests: () => false,
    beginGuardedCommand: async () => STOPPED_ANSWER,
    command: async () => answer,
    survey: async () => ({ ...STOPPED_SURVEY, refused: refusal }),
    recover: async () => answer,
    leaveCluster: async () => undefined,
    resetMark: () => null,
    era: () => null,
    stop: async () => undefined,
  }
}
