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
import { PROBLEM_CHECK_INTERVAL_MS } from '../../core/base/timing.ts'
import { listTargets } from '../../core/command-targets.ts'
import {
  decodeLeaderRecord,
  encodeLeaderRecord,
  type LeaderRecord,
  leaderRecordKey,
} from '../../core/consensus/leader-record.ts'
import { committedOf, departureOf, planOf } from '../../core/consensus/voters.ts'
import { skewContext } from '../../core/datastore/member-versions.ts'
import {
  type DepartureCommand,
  type DeparturePreview,
  mayDrainForReset,
  previewDeparture,
} from '../../core/departure-drain.ts'
import type { Effect, Event, NodeStart } from '../../core/events.ts'
import { startsFailovers } from '../../core/failover/lost-machines.ts'
import type { ClusterGeneration } from '../../core/generations/generation.ts'
import type { RecoveryScan } from '../../core/generations/recovery-scan.ts'
import { mayTakePartInBootstrap } from '../../core/gossip/gossip.ts'
import type { CommandStartRequest } from '../../core/guarded-commands/state.ts'
import { withoutHeartbeat } from '../../core/kubernetes/etcd-heartbeat.ts'
import type { KubernetesSettings } from '../../core/kubernetes/settings.ts'
import { mayLeave } from '../../core/membership/departure.ts'
import { factoryResetIdOf } from '../../core/membership/factory-reset.ts'
import type { HardwareIds } from '../../core/membership/hardware-ids.ts'
import type { SavedDowntime } from '../../core/membership/state.ts'
import { nextDeadline, start, step } from '../../core/node.ts'
import { fromOldPlan } from '../../core/old-formats/plan.ts'
import { rollbackWhileDiskFull } from '../../core/os/rollback-while-disk-full.ts'
import type { ReachedMembers } from '../../core/os/state.ts'
import type { GuardedCommandSpec } from '../../core/plan/command-rollout.ts'
import { type Command, type CommandAnswer, refusedAnswer } from '../../core/plan/commands.ts'
import type { OsSpec } from '../../core/plan/os.ts'
import { type GenerationRoot, isServer, memberOf, type Plan } from '../../core/plan/plan.ts'
import { replacedSettings } from '../../core/plan/revisions.ts'
import type {
  AddressSpec,
  DistributionSpec,
  FailoverSpec,
  ManifestsSpec,
  MeshSpec,
} from '../../core/plan/specs.ts'
import { decodeMessage, encodeMessage, type Message, ProtocolError } from '../../core/protocol.ts'
import type { DegradedApps } from '../../core/rollouts/state.ts'
import type { ServingSpec } from '../../core/serving/types.ts'
import type { Durable, NodeState } from '../../core/state.ts'
import type { Observation } from '../../core/status/apps/workloads.ts'
import { guarded } from '../../core/status/guard.ts'
import {
  buildHistory,
  type ClusterMember,
  clusterMembers,
  otherMembers,
  statusOf,
  toStatusProblem,
} from '../../core/status/report.ts'
import { recordHostProblems } from '../../core/status/since.ts'
import type { HistoryEntry, StatusDocument } from '../../core/status/status.ts'
import type { BugReporter } from '../base/bugs.ts'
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
  applyMeshSpec(spec: MeshSpec): void
  applyDistributionSpec(spec: DistributionSpec): void
  applyManifestsSpec(spec: ManifestsSpec): void
  applyAddressSpec(spec: AddressSpec): void
  applyFailoverSpec(spec: FailoverSpec): void
  /** Resolves to true if the kubelet at this address does not respond within KUBELET_PROBE_TIMEOUT_MS. */
  isKubeletUnreachable(address: string): Promise<boolean>
  /** Asks Kubernetes which apps lack replicas. The result is unknown if Kubernetes does not answer. */
  appsMissingReplicas(): Promise<Observation<DegradedApps>>
  applyOsSpec(spec: OsSpec): void
  applyServingSpec(spec: ServingSpec | null): void
  /**
   * Runs this machine's part of `muster run --all`, which executes a command on every machine as a rollout. A null
   * `spec` means that this machine's rollout step is over.
   */
  applyGuardedCommandSpec(spec: GuardedCommandSpec | null): void
  /** Watches the process of a `muster run` command, and notifies the core state machine when the process has exited. */
  watchGuardedCommand(process: string): void
  /** Saves the hardware IDs, so that the next start can detect that the disk was moved to another machine. */
  saveHardwareIds(hardwareIds: HardwareIds): void
  saveDowntime(downtime: SavedDowntime): void
  saveReachedMembers(reached: ReachedMembers): void
  /** Blocks connections with revoked peers. Each call replaces the previous list. */
  blockPeers(peers: readonly NodeId[]): void
  /** Switches the network to a new secret after a token rotation. */
  renewNetwork(secret: Omit<NetworkSecret, 'kind'>): void
  /** Returns the host's problems that the core state machine does not already know about. */
  problems(): readonly HostProblem[]
  readonly log: WriteLog
  count(name: string, labels?: Readonly<Record<string, string>>): void
  readonly bugs: BugReporter
  /** Called on an unexpected exception. The in-memory state can no longer be trusted, so the process must exit. */
  onFatalError(error: unknown): void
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
  bootstrapPeers(): ReadonlySetLike<NodeId> | null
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
  /** Whether this machine is the leader, and no shutdown suspends failovers. */
  startsFailovers(): boolean
  /** Submits a command to the cluster. The promise resolves within a bounded time. */
  command(command: Command, by: CommandIssuer): Promise<CommandAnswer>
  beginGuardedCommand(guardedCommand: GuardedCommandBegin): Promise<CommandAnswer>
  /** Prepares disaster recovery: finds the surviving machines and proposes a new cluster generation. */
  prepareRecovery(from: string | null, by: Pick<CommandIssuer, 'who' | 'why'>): Promise<RecoveryScan>
  /** Confirms the disaster recovery that `prepareRecovery` proposed. `generation` is the digest of the proposed generation. */
  recover(generation: Digest, operator: ClusterGeneration['operator']): Promise<CommandAnswer>
  /** Asks to leave the cluster. Resolves once this node has been removed from the plan, or after a timeout. */
  leaveCluster(): Promise<void>
  /**
   * Returns the ID of the factory reset that an operator requested when removing this node, or null if there is none.
   */
  resetMark(): string | null
  generationRoot(): GenerationRoot | null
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

const STOPPED_ANSWER = refusedAnswer(
  'the daemon stopped before it responded',
  'the command may still have been carried out: see `muster history`',
)

const STOPPED_SCAN: RecoveryScan = {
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
  if (Math.abs(wallOffsetMs - state.wallOffsetMs) >= CLOCK_JUMP_THRESHOLD_MS) {
    state.wallOffsetMs = wallOffsetMs
  }
}

/** Builds the document for `muster status`. Unexpected exceptions in the daemon are listed in it as problems. */
function statusWithBugs(
  state: NodeState,
  bugs: BugReporter,
  problems: readonly HostProblem[],
): StatusDocument {
  const now = clock()
  const status = statusOf(state, now, { problems, onBug: bugs.report })

  const bugProblems = bugs.problems()
  recordHostProblems(state.problemSince, [...problems, ...bugProblems], now)
  const displayedBugs = bugProblems.map((problem) => toStatusProblem(state, problem, now, bugs.report))
  return { ...status, problems: [...status.problems, ...displayedBugs] }
}

/** Starts the core state machine from the saved state, and runs its event loop until the driver is stopped. */
export function startCoreDriver(crypto: Crypto, host: CoreHost, startOptions: NodeStart): CoreDriver {
  return new RunningCoreDriver(crypto, host, startOptions)
}

/**
 * Owns the core's state and its event loop:
 *
 *     wait for an event or deadline ─▶ step through a batch ─▶ save and fsync ─▶ perform the effects ─▶ wait …
 *
 * The public members are arrow functions, because the daemon passes them to its components as callbacks.
 */
class RunningCoreDriver implements CoreDriver {
  readonly #crypto: Crypto
  readonly #host: CoreHost
  readonly #bugs: BugReporter
  readonly #state: NodeState

  readonly #eventQueue: Event[] = []
  /** Resolves when the event loop has ended. */
  readonly #loopEnded: Promise<void>
  #isRunning = true
  /** Ends the event loop's wait. Null unless the loop is waiting. */
  #wakeLoop: (() => void) | null = null
  #deadlineTimer: NodeJS.Timeout | undefined
  /** Why the state cannot be saved, or null. The event loop stays in the failing save for as long as this is set. */
  #storeProblem: HostProblem | null = null

  /** The callers that wait for the core's answer, by request ID. */
  readonly #pendingCommands = new Map<string, (answer: CommandAnswer) => void>()
  readonly #pendingScans = new Map<string, (scan: RecoveryScan) => void>()
  #requestCount = 0

  #cachedStatus: { readonly at: Millis; readonly status: StatusDocument } | null = null
  #problemsTrackedAt: Millis

  constructor(crypto: Crypto, host: CoreHost, startOptions: NodeStart) {
    const { state, effects: startEffects } = start(crypto, clock(), startOptions)
    this.#crypto = crypto
    this.#host = host
    this.#state = state

    // If the saved state has a rotated network token, apply it now, ahead of the asynchronous event loop. The daemon
    // starts libp2p right after the constructor returns, and would otherwise use the old token.
    for (const effect of startEffects) if (effect.kind === 'network-secret') host.renewNetwork(effect)

    this.#bugs = host.bugs
    this.#problemsTrackedAt = clock()
    this.#loopEnded = this.#runLoop(startEffects).catch((error: unknown) => {
      this.#isRunning = false
      host.onFatalError(error)
    })
  }

  // Inputs to the state machine.

  readonly handle: CoreDriver['handle'] = (event) => {
    if (this.#storeProblem !== null) {
      // Drop incoming messages while the state cannot be saved, because no events are processed then and the queue
      // would grow without limit. The senders retransmit.
      if (event.kind === 'message') return
      dropSuperseded(this.#eventQueue, event)
    }

    this.#eventQueue.push(event)
    this.#wakeLoop?.()
  }

  readonly receive: CoreDriver['receive'] = (from, bytes) => {
    let message: Message
    try {
      message = decodeMessage(bytes)
    } catch (error) {
      if (!(error instanceof ProtocolError)) throw error
      this.#host.count('message.refused', { what: 'frame' })
      this.#host.log('warn', 'message.refused', { from, what: 'frame', why: error.message })
      return
    }

    this.#host.count('message.received', { kind: message.kind })
    this.handle({ kind: 'message', from, message })
  }

  readonly command: CoreDriver['command'] = (command, issuer) =>
    this.#submit((request) => ({ kind: 'command', request, command, ...issuer }))

  readonly beginGuardedCommand: CoreDriver['beginGuardedCommand'] = (guardedCommand) =>
    this.#submit((request) => ({ kind: 'errand.begin', request, ...guardedCommand }))

  readonly recover: CoreDriver['recover'] = (generation, operator) =>
    this.#submit((request) => ({ kind: 'recover', request, era: generation, operator }))

  readonly prepareRecovery: CoreDriver['prepareRecovery'] = (from, { who, why }) =>
    new Promise((resolve) => {
      if (!this.#isRunning) return resolve(STOPPED_SCAN)
      if (this.#storeProblem !== null) {
        return resolve({ ...STOPPED_SCAN, refused: refusalWhileDiskFull(this.#storeProblem) })
      }

      const request = this.#nextRequestId()
      this.#pendingScans.set(request, resolve)
      this.handle({ kind: 'survey', request, from, who, why })
    })

  readonly leaveCluster: CoreDriver['leaveCluster'] = async () => {
    if (!mayLeave(this.#state, clock())) return

    this.handle({ kind: 'leave' })
    const deadline = clock() + LEAVE_TIMEOUT_MS
    while (this.#isRunning && departureOf(this.#state) === undefined && clock() < deadline) {
      await new Promise((resolve) => setTimeout(resolve, LEAVE_POLL_INTERVAL_MS))
    }
  }

  readonly stop: CoreDriver['stop'] = async () => {
    this.#isRunning = false
    this.#wakeLoop?.()
    await this.#loopEnded
    this.#answerPendingRequests(STOPPED_ANSWER, STOPPED_SCAN)
  }

  // Queries of the state.

  readonly status: CoreDriver['status'] = () => {
    const now = clock()
    const cached = this.#cachedStatus
    if (cached !== null && now - cached.at < STATUS_CACHE_TTL_MS) return cached.status

    updateWallOffset(this.#state)
    const status = statusWithBugs(this.#state, this.#bugs, this.#hostProblems())
    this.#cachedStatus = { at: now, status }
    return status
  }

  readonly settings: CoreDriver['settings'] = () => {
    const committed = committedOf(this.#state)
    if (committed === null) return null

    const { index } = committed
    const plan = fromOldPlan(committed.plan)
    const replaced = replacedSettings(plan)
    const before = replaced && withoutHeartbeat({ ...plan.settings, k3s: replaced }).k3s
    return { index, settings: withoutHeartbeat(plan.settings), before }
  }

  readonly history: CoreDriver['history'] = () => buildHistory(this.#state, this.#bugs.report)

  readonly plan: CoreDriver['plan'] = () => planOf(this.#state)

  readonly generationRoot = (): GenerationRoot | null => this.#state.root

  readonly clusterMembers: CoreDriver['clusterMembers'] = () => clusterMembers(this.#state, clock())

  readonly members: CoreDriver['members'] = () => otherMembers(this.#state, clock())

  readonly skewContext: CoreDriver['skewContext'] = () => skewContext({ state: this.#state, now: clock() })

  readonly bootstrapPeers: CoreDriver['bootstrapPeers'] = () =>
    mayTakePartInBootstrap(this.#state) ? this.#state.gossip.records : null

  readonly isMember: CoreDriver['isMember'] = (id) => {
    const plan = planOf(this.#state)
    return plan !== null && memberOf(plan, id) !== undefined
  }

  readonly mayHaveManifests: CoreDriver['mayHaveManifests'] = (id) => {
    const plan = planOf(this.#state)
    return plan !== null && isServer(plan, id)
  }

  readonly resetMark: CoreDriver['resetMark'] = () => {
    const plan = planOf(this.#state)
    return plan && factoryResetIdOf(plan, this.#state.id)
  }

  readonly advertisedAddresses: CoreDriver['advertisedAddresses'] = (self) =>
    [...this.#state.gossip.records.values()]
      .flatMap(({ signed: { record } }) => (record.id === self ? [] : record.addresses))
      .flatMap((address) => /^\/ip4\/([\d.]+)/.exec(address)?.[1] ?? [])

  readonly targetsOf: CoreDriver['targetsOf'] = (command) => listTargets(this.#state, command)

  readonly previewDeparture: CoreDriver['previewDeparture'] = (command) =>
    previewDeparture(this.#detachedStep(), command)

  readonly mayDrainForReset: CoreDriver['mayDrainForReset'] = () => mayDrainForReset(this.#detachedStep())

  readonly startsFailovers: CoreDriver['startsFailovers'] = () => startsFailovers(this.#state)

  // The event loop.

  async #runLoop(startEffects: readonly Effect[]): Promise<void> {
    await this.#persistThenPerform(startEffects)

    while (this.#isRunning) {
      if (this.#eventQueue.length === 0) await this.#waitForEvent()
      const effects = this.#stepBatch()
      await this.#persistThenPerform(effects)
      runDuePolls()
    }
  }

  /** Waits until an event is queued or the driver stops. At the core's next deadline, queues a timer event. */
  #waitForEvent(): Promise<void> {
    return new Promise((resolve) => {
      const now = clock()
      const { at: deadline } = nextDeadline(this.#state, now)

      const wake = (): void => {
        this.#wakeLoop = null
        clearTimeout(this.#deadlineTimer)
        // Waking up late means that this process was stalled, so peers' replies may be waiting unread in its sockets.
        // Let Node process I/O first. Otherwise the state machine would time out peers that did reply.
        if (clock() - deadline < STALL_THRESHOLD_MS) resolve()
        else setImmediate(resolve)
      }

      const delayMs = Math.max(0, Math.min(deadline - now, SLEEP_MAX_MS))
      this.#wakeLoop = wake
      this.#deadlineTimer = setTimeout(() => {
        this.#eventQueue.push({ kind: 'timer' })
        wake()
      }, delayMs)
    })
  }

  /** Feeds the next batch of queued events to the state machine, and returns their effects without performing them. */
  #stepBatch(): Effect[] {
    const now = clock()
    this.#trackHostProblems(now)
    updateWallOffset(this.#state)

    const batch = this.#eventQueue.splice(0, BATCH_EVENTS_MAX)
    this.#cachedStatus = null

    const effects: Effect[] = []
    for (const [index, event] of batch.entries()) {
      const hasMoreEvents = index < batch.length - 1
      effects.push(...step(this.#crypto, this.#state, now, event, hasMoreEvents))
    }
    return effects
  }

  /**
   * Saves the newest state of a batch, and only then performs the batch's other effects. This order is a safety rule
   * (rule 2 of docs/protocol.md): no peer may see a vote that this node could forget in a power cut.
   */
  async #persistThenPerform(effects: readonly Effect[]): Promise<void> {
    const newestState = effects.findLast((effect) => effect.kind === 'persist')
    if (newestState !== undefined) await this.#saveWithRetries(() => this.#host.save(newestState.durable))

    // A failing save also returns when the driver stops. Nothing may be performed then, because the state is unsaved.
    for (const effect of effects) if (this.#isRunning) this.#perform(effect)
  }

  /** Returns once the write has succeeded, or the driver has stopped. */
  async #saveWithRetries(write: () => Promise<void>): Promise<void> {
    const startedAt = clock()
    await saveUntilDone(
      write,
      () => this.#isRunning,
      (problem) => this.#onSaveFailed(problem, startedAt),
    )

    if (this.#storeProblem === null || !this.#isRunning) return
    this.#host.log('info', 'store.recovered', {})
    this.#storeProblem = null
  }

  /** Handles each failed attempt of a save that began at `startedAt`. */
  #onSaveFailed(problem: HostProblem, startedAt: Millis): void {
    if (this.#storeProblem === null) this.#host.log('error', 'store.failed', { message: problem.message })
    this.#host.count('store.failed')
    this.#storeProblem = problem

    this.#answerPendingRequests(unsavedCommand(problem), {
      ...STOPPED_SCAN,
      refused: refusalWhileDiskFull(problem),
    })
    this.#trackHostProblems(clock())

    // A new OS image may have filled the disk, so its rollback cannot wait for a successful save.
    const rollbackSpec = rollbackWhileDiskFull(this.#detachedStep(), startedAt, this.#eventQueue)
    if (rollbackSpec !== null) this.#host.applyOsSpec(rollbackSpec)
  }

  /** Passes one effect to the host component that performs it. */
  #perform(effect: Effect): void {
    const host = this.#host

    // In effects, an `errand` is a guarded command, an `era` a cluster generation, and a `survey` a recovery scan.
    switch (effect.kind) {
      case 'persist':
        // `#persistThenPerform` has saved these already.
        return
      case 'send':
        host.count('message.sent', { kind: effect.message.kind })
        host.send(effect.to, encodeMessage(effect.message))
        return
      case 'dial':
        host.dial(effect.peer, effect.addresses)
        return
      case 'mesh':
        host.applyMeshSpec(effect.spec)
        return
      case 'distribution':
        host.applyDistributionSpec(effect.spec)
        return
      case 'manifests':
        host.applyManifestsSpec(effect.spec)
        return
      case 'address':
        host.applyAddressSpec(effect.spec)
        return
      case 'failover':
        host.applyFailoverSpec(effect.spec)
        return
      case 'probe':
        void this.#probeKubelets(effect)
        return
      case 'ask-apps':
        void host
          .appsMissingReplicas()
          .then((degraded) => this.handle({ kind: 'apps', at: effect.at, degraded }))
        return
      case 'serving':
        host.applyServingSpec(effect.spec)
        return
      case 'os':
        host.applyOsSpec(effect.spec)
        return
      case 'answer': {
        const { kind: _, request, ...answer } = effect
        this.#pendingCommands.get(request)?.(answer)
        this.#pendingCommands.delete(request)
        return
      }
      case 'hardware-ids':
        host.saveHardwareIds(effect.hardwareIds)
        return
      case 'downtime':
        host.saveDowntime(effect.downtime)
        return
      case 'reached-members':
        host.saveReachedMembers(effect.reached)
        return
      case 'errand':
        host.watchGuardedCommand(effect.process)
        return
      case 'errand-order':
        host.applyGuardedCommandSpec(effect.spec)
        return
      case 'surveyed':
        this.#pendingScans.get(effect.request)?.(effect.survey)
        this.#pendingScans.delete(effect.request)
        return
      case 'block-peers':
        host.blockPeers(effect.peers)
        return
      case 'network-secret':
        host.renewNetwork(effect)
        return
      case 'publish':
        host.publish(leaderRecordKey(effect.record.era), encodeLeaderRecord(effect.record))
        return
      case 'lookup':
        void this.#lookUpLeaderRecords(effect.era)
        return
      case 'bug':
        this.#bugs.report(effect.part, effect.error)
        return
      case 'log':
        host.count(effect.event)
        host.log(effect.level, effect.event, effect.fields)
        return
      default:
        assertNever(effect)
    }
  }

  async #probeKubelets({ at, machines }: Extract<Effect, { kind: 'probe' }>): Promise<void> {
    const isUnreachable = await Promise.all(
      machines.map(({ address }) => this.#host.isKubeletUnreachable(address)),
    )
    const unanswered = machines.flatMap(({ id }, index) => (isUnreachable[index] ? id : []))
    this.handle({ kind: 'probed', at, unanswered })
  }

  async #lookUpLeaderRecords(generation: Digest): Promise<void> {
    try {
      const values = await this.#host.lookup(leaderRecordKey(generation))
      const records = values
        .map(decodeLeaderRecord)
        .filter((record): record is LeaderRecord => record !== null)
      if (records.length > 0) this.handle({ kind: 'leader-records', records })
    } catch (error) {
      this.#host.log('debug', 'leader-record.lookup-failed', { message: String(error) })
    }
  }

  /** Queues an event with a new request ID, and resolves with the core's answer to that request. */
  #submit(buildEvent: (request: string) => Event): Promise<CommandAnswer> {
    return new Promise((resolve) => {
      if (!this.#isRunning) return resolve(STOPPED_ANSWER)
      if (this.#storeProblem !== null) {
        return resolve({ ok: false, ...refusalWhileDiskFull(this.#storeProblem), later: true })
      }

      const request = this.#nextRequestId()
      this.#pendingCommands.set(request, resolve)
      this.handle(buildEvent(request))
    })
  }

  #nextRequestId(): string {
    this.#requestCount += 1
    return String(this.#requestCount)
  }

  #answerPendingRequests(answer: CommandAnswer, scan: RecoveryScan): void {
    for (const resolve of this.#pendingCommands.values()) resolve(answer)
    this.#pendingCommands.clear()

    for (const resolve of this.#pendingScans.values()) resolve(scan)
    this.#pendingScans.clear()
  }

  #hostProblems(): readonly HostProblem[] {
    return [
      ...(this.#storeProblem === null ? [] : [this.#storeProblem]),
      ...guarded(this.#bugs.report, 'status.problems.machine', () => this.#host.problems(), []),
    ]
  }

  /** Records when each host problem began, even if nobody requests the status. */
  #trackHostProblems(now: Millis): void {
    if (now - this.#problemsTrackedAt < PROBLEM_CHECK_INTERVAL_MS) return

    this.#problemsTrackedAt = now
    recordHostProblems(this.#state.problemSince, [...this.#hostProblems(), ...this.#bugs.problems()], now)
  }

  /** Builds the context for calling the core outside the event loop. Effects that the core adds to it are discarded. */
  #detachedStep(): Step {
    return { state: this.#state, crypto: this.#crypto, now: clock(), effects: [], dirty: false }
  }
}

/**
 * Starts a read-only CoreDriver for a node that has lost its saved state and therefore must not vote (rule 2 of
 * docs/protocol.md). The driver serves the status and refuses commands.
 */
export function startReadOnlyDriver(crypto: Crypto, bugs: BugReporter, startOptions: NodeStart): CoreDriver {
  const { state } = start(crypto, clock(), startOptions)
  const refusal = startOptions.damaged ?? { message: STOPPED_ANSWER.message, hint: '' }
  const answer = refusedAnswer(refusal.message, refusal.hint)

  return {
    handle: () => undefined,
    receive: () => undefined,
    status: () => statusWithBugs(state, bugs, []),
    history: () => [],
    settings: () => null,
    plan: () => null,
    skewContext: () => ({ membership: 'member', serverVersions: [] }),
    members: () => [],
    clusterMembers: () => [],
    bootstrapPeers: () => null,
    isMember: () => false,
    advertisedAddresses: () => [],
    targetsOf: () => [],
    previewDeparture: () => ({ machines: [], busyAnswer: null }),
    mayDrainForReset: () => false,
    startsFailovers: () => false,
    mayHaveManifests: () => false,
    beginGuardedCommand: async () => STOPPED_ANSWER,
    command: async () => answer,
    prepareRecovery: async () => ({ ...STOPPED_SCAN, refused: refusal }),
    recover: async () => answer,
    leaveCluster: async () => undefined,
    resetMark: () => null,
    generationRoot: () => null,
    stop: async () => undefined,
  }
}
