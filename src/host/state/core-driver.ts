/**
 * The loop between the core and this machine: events in, effects out. It decides nothing.
 * Persist, then send: each batch of events writes the newest state once, and only after fsync do messages and
 * orders go out.
 */
import { performance } from 'node:perf_hooks'
import type { Crypto } from '../../core/base/crypto.ts'
import { assertNever, type Digest, type Millis, millis, type NodeId } from '../../core/base/ids.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { PROBLEMS_MS } from '../../core/base/timing.ts'
import { targetsOf } from '../../core/command-targets.ts'
import {
  decodeLeaderRecord,
  encodeLeaderRecord,
  type LeaderRecord,
  leaderRecordKey,
} from '../../core/consensus/leader-record.ts'
import type { FounderLevels } from '../../core/consensus/level.ts'
import { certifiedOf, departureOf, planOf } from '../../core/consensus/voters.ts'
import type { Effect, Event, NodeStart } from '../../core/events.ts'
import type { ClusterGeneration } from '../../core/generations/generation.ts'
import type { RecoverySurvey } from '../../core/generations/survey.ts'
import { withoutHeartbeat } from '../../core/kubernetes/etcd-heartbeat.ts'
import type { KubernetesSettings } from '../../core/kubernetes/settings.ts'
import { mayLeave } from '../../core/membership/departure.ts'
import { resetMarkOf } from '../../core/membership/factory-reset.ts'
import type { HardwareIds } from '../../core/membership/hardware-ids.ts'
import type { KeptSilence } from '../../core/membership/silence.ts'
import { nextDeadline, start, step } from '../../core/node.ts'
import { fromOldPlan } from '../../core/old-formats/plan.ts'
import { rollbackWhileDiskFull } from '../../core/os/rollback-while-disk-full.ts'
import type { GuardedCommandOrder } from '../../core/plan/command-rollout.ts'
import {
  type Command,
  type CommandAnswer,
  type IdempotencyKey,
  no,
  type SignedCommand,
} from '../../core/plan/commands.ts'
import type {
  AddressOrder,
  DistributionOrder,
  FailoverOrder,
  ManifestsOrder,
  MeshOrder,
} from '../../core/plan/orders.ts'
import type { OsOrder } from '../../core/plan/os.ts'
import { type GenerationRoot, isServer, memberOf, type Plan } from '../../core/plan/plan.ts'
import { settingsUnderWay } from '../../core/plan/revisions.ts'
import { decodeMessage, encodeMessage, type Message, ProtocolError } from '../../core/protocol.ts'
import type { Lacking } from '../../core/rollouts/apps-wait.ts'
import type { ServingOrder } from '../../core/serving/state.ts'
import type { Durable, NodeState } from '../../core/state.ts'
import { guarded } from '../../core/status/guard.ts'
import { historyOf, otherMembers, shownProblem, statusOf } from '../../core/status/report.ts'
import { noteHostProblems } from '../../core/status/since.ts'
import type { HistoryEntry, StatusDocument } from '../../core/status/status.ts'
import type { Bugs } from '../base/bugs.ts'
import type { WriteLog } from '../base/log/log.ts'
import { runDuePolls } from '../base/shared-timer.ts'
import { dropSuperseded, refusalWhileDiskFull, saveUntilDone } from './disk-full.ts'

type NetworkSecret = Extract<Effect, { kind: 'network-secret' }>

export interface CoreHost {
  /** Resolves after fsync. */
  save(durable: Durable): Promise<void>
  send(to: NodeId, bytes: Uint8Array): void
  dial(peer: NodeId, addresses: readonly string[]): void
  publish(key: string, value: Uint8Array): void
  lookup(key: string): Promise<Uint8Array[]>
  orderMesh(order: MeshOrder): void
  orderDistribution(order: DistributionOrder): void
  orderManifests(order: ManifestsOrder): void
  orderAddress(order: AddressOrder): void
  orderFailover(order: FailoverOrder): void
  /** After PROBE_MS. */
  isKubeletSilent(address: string): Promise<boolean>
  /** The apps that lack replicas; null if Kubernetes does not say. */
  shortApps(): Promise<Lacking>
  orderOs(order: OsOrder): void
  orderServing(order: ServingOrder | null): void
  /** This machine's turn in `muster run --all`; null when over. */
  orderGuardedCommand(order: GuardedCommandOrder | null): void
  /** Reports when this process is gone. */
  watchGuardedCommand(process: string): void
  /** To notice at the next start that the disk was moved. */
  keepSigns(signs: HardwareIds): void
  keepSilence(silence: KeptSilence): void
  saveFounderLevels(levels: FounderLevels): Promise<void>
  /** Each call replaces the list. */
  shun(peers: readonly NodeId[]): void
  /** The token was rotated. */
  renewNetwork(made: Omit<NetworkSecret, 'kind'>): void
  /** Only those that the core does not see. */
  problems(): readonly HostProblem[]
  readonly log: WriteLog
  count(name: string, labels?: Readonly<Record<string, string>>): void
  readonly bugs: Bugs
  /** A bug: the core's state cannot be trusted, so the process must exit. */
  failed(error: unknown): void
}

export interface CoreDriver {
  handle(event: Event): void
  receive(from: NodeId, bytes: Uint8Array): void
  status(): StatusDocument
  history(): HistoryEntry[]
  /** As people wrote them. `before`: the k3s or k0s settings that a rollout is replacing. */
  settings(): {
    readonly index: number
    readonly settings: ClusterSettings
    readonly before: KubernetesSettings | null
  } | null
  /** The newest certified one. */
  plan(): Plan | null
  members(): ReturnType<typeof otherMembers>
  /** Must be cheap: called for every chunk of a download. */
  isMember(id: NodeId): boolean
  /** Only servers: manifests may hold Secrets, and the token alone makes an agent. */
  mayHaveManifests(id: NodeId): boolean
  /** The machines that its words name; none if one is unknown. */
  targetsOf(command: Command): readonly NodeId[]
  /** In bounded time. */
  command(command: Command, by: CommandIssuer): Promise<CommandAnswer>
  beginGuardedCommand(errand: GuardedCommandBegin): Promise<CommandAnswer>
  /** Who survives, and which era could begin? */
  survey(from: string | null, by: Pick<CommandIssuer, 'who' | 'why'>): Promise<RecoverySurvey>
  /** Agrees to a survey's era. */
  recover(era: Digest, operator: ClusterGeneration['operator']): Promise<CommandAnswer>
  /** Resolves once out of the plan, or after a timeout. */
  leaveCluster(): Promise<void>
  /** Null unless a person has removed this node for a factory reset. */
  resetMark(): string | null
  era(): GenerationRoot | null
  stop(): Promise<void>
}

export interface CommandIssuer {
  readonly who: string
  readonly why: string | null
  readonly operator: SignedCommand | null
  /** For a command that may be submitted twice. */
  readonly once?: IdempotencyKey
}

/** A command waits to start under an act. */
export interface GuardedCommandBegin {
  readonly attempt: number
  /** PID and start time (guarded-commands/process-identity.ts). */
  readonly process: string
  readonly reboots: boolean
}

/** setTimeout overflows at 2^31 ms. */
const SLEEP_MAX_MS = 60_000
/** Callers within this time share a status document. */
const MOMENT_MS = 50
/** A timer this late means that the process was suspended or busy. */
const LATE_MS = 100
/** One round trip and two writes, even on slow SD cards. */
const LEAVE_MS = 5_000
const LEAVE_LOOK_MS = 50
/** Bounds how long an answer waits. */
const BATCH_MAX = 256

const STOPPED = no(
  'the daemon stopped before it answered',
  'the command may still have been carried out: see `muster history`',
)

const UNSURVEYED: RecoverySurvey = {
  era: null,
  nodes: [],
  proposal: null,
  refused: { message: 'the daemon stopped before it had asked the others', hint: 'start it, and try again' },
}

const clock = (): Millis => millis(Math.round(performance.now()))

/** Smaller differences would make the shown times flicker. */
const CLOCK_SET_MS = 1_000

/**
 * Without a clock battery, a machine learns the time from the network: all that began before would seem to
 * have lasted for years.
 */
function noteWallClock(state: NodeState): void {
  const wallOffsetMs = Date.now() - clock()
  if (Math.abs(wallOffsetMs - state.wallOffsetMs) >= CLOCK_SET_MS) state.wallOffsetMs = wallOffsetMs
}

/** Bugs come last, because making the status may find one. */
function statusWithBugs(state: NodeState, bugs: Bugs, problems: readonly HostProblem[]): StatusDocument {
  const now = clock()
  const status = statusOf(state, now, { problems, onBug: bugs.note })
  const found = bugs.problems()
  noteHostProblems(state.since, [...problems, ...found], now)
  const shown = found.map((problem) => shownProblem(state, problem, now, bugs.note))
  return { ...status, problems: [...status.problems, ...shown] }
}

export function startCoreDriver(crypto: Crypto, machine: CoreHost, given: NodeStart): CoreDriver {
  const first = start(crypto, clock(), given)
  const { state } = first
  // First: the host then opens its network, and must not use a rotated token.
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
  let lookedAt = clock()
  /** Problems get their time even if nobody asks for the status. */
  const lookAtHost = (now: Millis): void => {
    if (now - lookedAt < PROBLEMS_MS) return
    lookedAt = now
    noteHostProblems(state.since, [...hostProblems(), ...bugs.problems()], now)
  }

  const handle = (event: Event): void => {
    // The queue stands still. Senders repeat dropped messages.
    if (storeProblem !== null && event.kind === 'message') return
    if (storeProblem !== null) dropSuperseded(queue, event)
    queue.push(event)
    wake?.()
  }

  const ask = (eventOf: (request: string) => Event): Promise<CommandAnswer> =>
    new Promise((resolve) => {
      if (!running) return resolve(STOPPED)
      if (storeProblem !== null)
        return resolve({ ok: false, ...refusalWhileDiskFull(storeProblem), later: true })
      requests += 1
      const request = String(requests)
      asked.set(request, resolve)
      handle(eventOf(request))
    })

  const loop = async (): Promise<void> => {
    await carryOut(first.effects)
    while (running) {
      if (queue.length === 0) await nextEvent()
      const effects: Effect[] = []
      const now = clock()
      lookAtHost(now)
      noteWallClock(state)
      const batch = queue.splice(0, BATCH_MAX)
      shown = null
      for (const [i, event] of batch.entries())
        effects.push(...step(crypto, state, now, event, i < batch.length - 1))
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
        // After a suspension the sockets still hold others' answers: let Node read those before timers fire.
        if (clock() - at < LATE_MS) resolve()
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
    const founders = effects.findLast((effect) => effect.kind === 'founder-levels')
    if (founders !== undefined) await save(() => machine.saveFounderLevels(founders.levels))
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
      lookAtHost(clock())
      const step = { now: clock(), crypto, state, effects: [], dirty: false }
      const order = rollbackWhileDiskFull(step, since, queue)
      if (order !== null) machine.orderOs(order)
    })
    if (storeProblem === null || !running) return
    machine.log('info', 'store.recovered', {})
    storeProblem = null
  }

  const probe = async ({ at, machines }: Extract<Effect, { kind: 'probe' }>): Promise<void> => {
    const results = await Promise.all(machines.map(({ address }) => machine.isKubeletSilent(address)))
    handle({ kind: 'probed', at, silent: machines.flatMap(({ id }, i) => (results[i] ? id : [])) })
  }

  const perform = (effect: Effect): void => {
    switch (effect.kind) {
      case 'persist':
      case 'founder-levels':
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
        void machine.shortApps().then((lacking) => handle({ kind: 'apps', at: effect.at, ...lacking }))
        return
      case 'serving':
        machine.orderServing(effect.order)
        return
      case 'os':
        machine.orderOs(effect.order)
        return
      case 'answer': {
        const { request, ok, message, hint, later } = effect
        asked.get(request)?.({ ok, message, hint, later })
        asked.delete(request)
        return
      }
      case 'signs':
        machine.keepSigns(effect.signs)
        return
      case 'silence':
        machine.keepSilence(effect.silence)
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

  const lookUp = async (era: Digest): Promise<void> => {
    try {
      const values = await machine.lookup(leaderRecordKey(era))
      const records = values
        .map(decodeLeaderRecord)
        .filter((record): record is LeaderRecord => record !== null)
      if (records.length > 0) handle({ kind: 'leader-records', records })
    } catch (error) {
      machine.log('debug', 'leader-record.lookup-failed', { message: String(error) })
    }
  }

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
      if (shown !== null && now - shown.at < MOMENT_MS) return shown.status
      noteWallClock(state)
      shown = { at: now, status: statusWithBugs(state, bugs, hostProblems()) }
      return shown.status
    },
    history: () => historyOf(state, bugs.note),
    settings: () => {
      const certified = certifiedOf(state)
      if (certified === null) return null
      const { index } = certified
      const plan = fromOldPlan(certified.plan)
      const k3s = settingsUnderWay(plan)?.before.settings
      const before = k3s === undefined ? null : withoutHeartbeat({ ...plan.settings, k3s }).k3s
      return { index, settings: withoutHeartbeat(plan.settings), before }
    },
    plan: () => planOf(state),
    members: () => otherMembers(state, clock()),
    isMember: (id) => {
      const plan = planOf(state)
      return plan !== null && memberOf(plan, id) !== undefined
    },
    targetsOf: (command) => targetsOf(state, command),
    mayHaveManifests: (id) => {
      const plan = planOf(state)
      return plan !== null && isServer(plan, id)
    },
    command: (command, by) => ask((request) => ({ kind: 'command', request, command, ...by })),
    beginGuardedCommand: (errand) => ask((request) => ({ kind: 'errand.begin', request, ...errand })),
    recover: (era, operator) => ask((request) => ({ kind: 'recover', request, era, operator })),
    survey: (from, { who, why }) =>
      new Promise((resolve) => {
        if (!running) return resolve(UNSURVEYED)
        if (storeProblem !== null)
          return resolve({ ...UNSURVEYED, refused: refusalWhileDiskFull(storeProblem) })
        requests += 1
        const request = String(requests)
        surveys.set(request, resolve)
        handle({ kind: 'survey', request, from, who, why })
      }),
    leaveCluster: async () => {
      if (!mayLeave(state, clock())) return
      handle({ kind: 'leave' })
      const until = clock() + LEAVE_MS
      while (running && departureOf(state) === undefined && clock() < until)
        await new Promise((resolve) => setTimeout(resolve, LEAVE_LOOK_MS))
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
      for (const resolve of asked.values()) resolve(STOPPED)
      asked.clear()
      for (const resolve of surveys.values()) resolve(UNSURVEYED)
      surveys.clear()
    },
  }
}

/** For a node that lost its state (rule 2): answers people, and writes nothing. */
export function startReadOnlyDriver(crypto: Crypto, bugs: Bugs, given: NodeStart): CoreDriver {
  const { state } = start(crypto, clock(), given)
  const refused = given.damaged ?? { message: STOPPED.message, hint: '' }
  const answer = no(refused.message, refused.hint)
  return {
    handle: () => undefined,
    receive: () => undefined,
    status: () => statusWithBugs(state, bugs, []),
    history: () => [],
    settings: () => null,
    plan: () => null,
    members: () => [],
    isMember: () => false,
    targetsOf: () => [],
    mayHaveManifests: () => false,
    beginGuardedCommand: async () => STOPPED,
    command: async () => answer,
    survey: async () => ({ ...UNSURVEYED, refused }),
    recover: async () => answer,
    leaveCluster: async () => undefined,
    resetMark: () => null,
    era: () => null,
    stop: async () => undefined,
  }
}
