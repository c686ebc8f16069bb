/**
 * Derives notification events, such as a halted rollout or a lost quorum, from the status and history. All members give
 * an event the same `id` so that duplicates can be dropped; a timestamp in the ID may differ by one minute.
 *
 * An alert is an event about a lasting condition, and stays open until another event resolves it. The stored record
 * lists the open alerts as `standing`.
 */

import * as z from 'zod'
import { problemKind } from '../base/problem.ts'
import { lockKindSchema, restartsHolder } from '../plan/lock-kinds.ts'
import { majorityOf } from '../plan/quorum.ts'
import { FAILOVER_CAUSE } from './feature-history.ts'
import {
  type HistoryEntry,
  rolloutKind,
  type StatusDocument,
  type StatusProblem,
  type StatusRollout,
} from './status.ts'

export const EVENT_MESSAGE_LENGTH_MAX = 2_048
const HINT_LENGTH_MAX = 1_024

export const clusterEventSchema = z.object({
  id: z.string().max(256),
  /** When the event was raised, in RFC 3339 format and by the sender's clock. */
  at: z.string().max(64),
  event: z.enum([
    'rollout.halted',
    'rollout.done',
    'quorum.lost',
    'quorum.regained',
    'server.lost',
    'server.back',
    'server.replaced',
    'problem.appeared',
    'problem.gone',
    'app.down',
    'app.up',
    'volume.failover',
  ]),
  severity: z.enum(['info', 'warning', 'error']),
  message: z.string().max(EVENT_MESSAGE_LENGTH_MAX),
  /** What an operator can do about the event. Empty if there is nothing to do. */
  hint: z.string().max(HINT_LENGTH_MAX),
  /** True if every member sees the event, false if only this machine does. */
  isShared: z.boolean(),
})
export type ClusterEvent = z.infer<typeof clusterEventSchema>

const openEventSchema = z.object({
  /**
   * Identifies the condition: `quorum`, `server ID`, `agent ID`, `cluster CODE` (cluster-wide) or `problem CODE`
   * (local).
   */
  key: z.string().max(256),
  id: z.string().max(256),
  since: z.string().max(64),
  /** True if this machine saw no leader when it raised the event, which may mean that only this machine was offline. */
  isDoubtful: z.boolean(),
  /** The message to send when the reported problem is over, for example when an unreachable machine is back. */
  about: z.string().max(256),
})

/** The stored record of reported events, which keeps a restarted daemon from repeating them. */
export const deliveredEventsSchema = z.object({
  /** The cluster generation (`era`) and index of the last history entry that was processed. */
  era: z.string().max(128).nullable(),
  index: z.number().int().min(0),
  /** The rollouts that have been reported as complete. */
  rollouts: z.array(z.string().max(64)).max(64),
  /** The IDs of the history entries about volume failovers that were processed. */
  failovers: z.array(z.string().max(64)).max(64).optional(),
  /** The alerts that have been raised and are not resolved yet. */
  standing: z.array(openEventSchema).max(128),
})
export type DeliveredEvents = z.infer<typeof deliveredEventsSchema>
type OpenEvent = z.infer<typeof openEventSchema>

/** How long the cluster must be leaderless before `quorum.lost` is raised. An election is much shorter. */
export const QUORUM_EVENT_DELAY_MS = 60_000
/** How long a machine must be unreachable before it is reported. A reconnect or daemon restart is shorter. */
export const UNREACHABLE_EVENT_DELAY_MS = 60_000
/** How long a machine may be down for a rollout step or `muster run` before it is reported as unreachable. */
export const MAINTENANCE_EVENT_DELAY_MS = 10 * 60_000
/** How long a problem must last before it is reported, because most start-up and rollout problems are transient. */
export const PROBLEM_EVENT_DELAY_MS = 3 * 60_000
const OPEN_EVENTS_MAX = 128
const OPEN_AGENT_EVENTS_MAX = 64
const REPORTED_ROLLOUTS_MAX = 16
const SEPARATE_AGENTS_MAX = 4
const IS_BACK_SUFFIX = ' is back'

export interface ClusterEventUpdate {
  /** The updated record of reported events. */
  readonly told: DeliveredEvents
  readonly events: readonly ClusterEvent[]
  /** The IDs of outage alerts that proved false: the cluster was healthy, and only this machine was disconnected. */
  readonly falseAlertIds: readonly string[]
}

/**
 * Derives the events that have not been reported yet from the cluster's status and history.
 * @param reported the record of reported events; null on the first run, which skips all past events
 */
export function buildClusterEvents(
  reported: DeliveredEvents | null,
  status: StatusDocument,
  history: readonly HistoryEntry[],
  wallMs: number,
): ClusterEventUpdate {
  const raisedAt = new Date(wallMs).toISOString()
  const { era: generation } = status.cluster
  // On the first run, and right after joining a cluster, send no events for what is already in the cluster's history.
  const isFirstRun = reported === null || (reported.era === null && generation !== null)

  const finishedRollouts = [status.rollout, status.beside].flatMap((rollout) =>
    rollout?.state === 'done' ? [{ rollout, key: `${rolloutKind(rollout)}:${rollout.number}` }] : [],
  )

  const lastIndex = Math.max(0, ...history.map(({ index }) => index))
  let processedIndex = lastIndex
  if (!isFirstRun) {
    processedIndex = reported.era === generation ? reported.index : findResumeIndex(history, reported.index)
  }
  const openEvents = reported?.standing ?? []
  const historyEvents = history
    .filter(({ index }) => index > processedIndex)
    .flatMap((entry) => eventsOfEntry(entry, { status, history, openEvents }, raisedAt))

  const reportedRollouts = isFirstRun ? finishedRollouts.map(({ key }) => key) : reported.rollouts
  const rolloutEvents = finishedRollouts
    .filter(({ key }) => !reportedRollouts.includes(key))
    .map(({ key, rollout }) => rolloutDoneEvent(rollout, `${generation}:rollout:${key}`, raisedAt))

  const failovers = history.flatMap(({ id, cause }) => (cause === FAILOVER_CAUSE ? (id ?? []) : []))
  const failoverEvents = isFirstRun ? [] : newFailoverEvents(history, reported, status.self.id, raisedAt)

  const conditions = currentConditions(status, wallMs)
  const newConditions = withinOpenEventLimit(
    openEvents,
    conditions.filter(({ key, isDue }) => isDue && !openEvents.some((openEvent) => openEvent.key === key)),
  )
  // An alert ends once its condition is certainly gone. An alert that was raised without a leader also waits for the
  // history, which shows whether it was false.
  const endedEvents = openEvents.filter(
    ({ key, isDoubtful }) =>
      !conditions.some((condition) => condition.key === key) &&
      (!isDoubtful || hasSettledLeader(status, history)) &&
      !mayBeHidden(key, status) &&
      !isStillStarting(key, status),
  )

  const stillOpenEvents = openEvents.filter((openEvent) => !endedEvents.includes(openEvent))
  const openedEvents = newConditions.map((condition) => toOpenEvent(condition, status))
  const allReportedRollouts = new Set([...reportedRollouts, ...finishedRollouts.map(({ key }) => key)])

  return {
    told: {
      era: generation,
      index: Math.max(processedIndex, lastIndex),
      rollouts: [...allReportedRollouts].slice(-REPORTED_ROLLOUTS_MAX),
      ...(failovers.length > 0 && { failovers }),
      standing: [...stillOpenEvents, ...openedEvents],
    },
    events: [
      ...historyEvents,
      ...rolloutEvents,
      ...failoverEvents,
      ...eventsOfNewConditions(newConditions, raisedAt),
      ...eventsOfEndedAlerts(endedEvents, status, raisedAt),
    ].map(truncated),
    falseAlertIds: endedEvents
      .filter(({ isDoubtful, since }) => isDoubtful && !wasLeaderless(since, history))
      .map(({ id }) => id),
  }
}

/** A member learns of a failover apart from the plan, so it can be new although its index has been processed. */
function newFailoverEvents(
  history: readonly HistoryEntry[],
  { failovers = [] }: DeliveredEvents,
  self: string,
  at: string,
): ClusterEvent[] {
  const admission = history.findIndex(({ cause, node }) => cause === 'admitted' && node === self)
  return history
    .slice(admission + 1)
    .filter(({ id = '', cause }) => cause === FAILOVER_CAUSE && !failovers.includes(id))
    .map(({ id, name, text }) => ({
      id: `failover:${id}`,
      at,
      event: 'volume.failover',
      severity: 'warning',
      message: text,
      hint: `once ${name} is back, \`muster volume list --set-aside\` shows its old directory. If writes were lost, the app may issue their IDs again; see docs/volume-failover.md#get-back-the-last-writes`,
      isShared: true,
    }))
}

function toOpenEvent({ key, clusterEvent, about, since }: Condition, status: StatusDocument): OpenEvent {
  const isDoubtful = clusterEvent.isShared && status.cluster.leader === null
  return { key, id: clusterEvent.id, about, since, isDoubtful }
}

function eventsOfNewConditions(conditions: readonly Condition[], raisedAt: string): ClusterEvent[] {
  const alerts = conditions.map((condition) => ({
    ...condition,
    clusterEvent: { ...condition.clusterEvent, at: raisedAt },
  }))
  return mergeAgentEvents(alerts, 'are unreachable: they are off, asleep or disconnected')
}

/** Returns the events for the alerts that were resolved, and then for those whose machine has left the cluster. */
function eventsOfEndedAlerts(
  endedEvents: readonly OpenEvent[],
  status: StatusDocument,
  raisedAt: string,
): ClusterEvent[] {
  const resolvedAlerts = endedEvents
    .filter(({ key }) => !hasLeft(key, status))
    .map((openEvent) => ({ ...openEvent, clusterEvent: resolvedEvent(openEvent, raisedAt) }))
  const departureEvents = endedEvents
    .filter(({ key }) => hasLeft(key, status))
    .map((openEvent) => departureEvent(openEvent, status, raisedAt))

  return [...mergeAgentEvents(resolvedAlerts, 'are back'), ...departureEvents]
}

/**
 * Whether an alert's problem may be missing from the status only because the code that collects problems threw an
 * exception. Such an alert must not be reported as resolved.
 */
const mayBeHidden = (key: string, { problems, cluster }: StatusDocument): boolean =>
  (key === 'quorum' ? cluster.leader === null : /^(?:problem|cluster) /.test(key)) &&
  problems.some(({ code }) => code.startsWith('bug.status.problems.'))

/** Whether the machine of an "unreachable" alert answers again, but cannot run pods yet. */
const isStillStarting = (key: string, { nodes }: StatusDocument): boolean =>
  nodes.some(
    ({ id, alive, stage }) => alive && stage !== 'ready' && [`server ${id}`, `agent ${id}`].includes(key),
  )

const isAgent = ({ key }: { readonly key: string }): boolean => key.startsWith('agent ')

/**
 * Returns the new alerts that fit within the limit on unresolved alerts. Alerts about agents have a separate limit, so
 * that many powered-off agents cannot crowd out more important alerts.
 */
function withinOpenEventLimit(
  openEvents: readonly OpenEvent[],
  newConditions: readonly Condition[],
): Condition[] {
  const openAgentCount = openEvents.filter(isAgent).length
  const freeSlots = OPEN_EVENTS_MAX - OPEN_AGENT_EVENTS_MAX - (openEvents.length - openAgentCount)
  return [
    ...newConditions.filter((candidate) => !isAgent(candidate)).slice(0, Math.max(0, freeSlots)),
    ...newConditions.filter(isAgent).slice(0, Math.max(0, OPEN_AGENT_EVENTS_MAX - openAgentCount)),
  ]
}

/** Merges the events of many agents that go down or return at once into one event, which keeps the first event's ID. */
function mergeAgentEvents(
  alerts: readonly { readonly key: string; readonly about: string; readonly clusterEvent: ClusterEvent }[],
  text: string,
): ClusterEvent[] {
  const agents = alerts.filter(isAgent)
  const [firstAgent] = agents
  if (firstAgent === undefined || agents.length <= SEPARATE_AGENTS_MAX) {
    return alerts.map(({ clusterEvent }) => clusterEvent)
  }

  const names = agents.slice(0, SEPARATE_AGENTS_MAX).map(({ about }) => about.replace(IS_BACK_SUFFIX, ''))
  const message = `${names.join(', ')} and ${agents.length - names.length} other agents ${text}`
  return [
    ...alerts.filter((candidate) => !isAgent(candidate)).map(({ clusterEvent }) => clusterEvent),
    { ...firstAgent.clusterEvent, message },
  ]
}

const truncated = (clusterEvent: ClusterEvent): ClusterEvent => ({
  ...clusterEvent,
  message: clusterEvent.message.slice(0, EVENT_MESSAGE_LENGTH_MAX),
  hint: clusterEvent.hint.slice(0, HINT_LENGTH_MAX),
})

export const resolvedEventId = (id: string): string => `${id}:over`

/**
 * Returns all IDs under which members may report this event. An ID contains the minute in which the event began, and
 * other members may have recorded one minute earlier or later.
 */
export function equivalentEventIds(id: string): string[] {
  const [, prefix, minute, suffix = ''] = /^(.*:)(\d{4}-\d\d-\d\dT\d\d:\d\d)(:over)?$/.exec(id) ?? []
  const beganAt = parseTime(`${minute}Z`)
  if (Number.isNaN(beganAt)) return [id]

  return [0, -1, 1].map(
    (offsetMinutes) =>
      `${prefix}${minuteOf(new Date(beganAt + offsetMinutes * 60_000).toISOString())}${suffix}`,
  )
}

/** Removes the minute from the ID of a cluster-wide problem's alert, which leaves the cluster generation and the code. */
export const withoutMinute = (id: string): string => id.replace(/\d{4}-\d\d-\d\dT\d\d:\d\d$/, '')

const parseTime = (timestamp: string): number => new Date(timestamp).getTime()

/**
 * Truncates a timestamp to the minute, for use in an event ID. Two occurrences of a problem still get different IDs,
 * because a problem is reported only after it has lasted a minute.
 */
const minuteOf = (since: string): string => since.slice(0, 16)

/**
 * Returns the position in the cluster's history after which to look for new events. This is the last processed entry
 * (`index`), unless `muster recover` has rewound the history to an earlier entry.
 */
const findResumeIndex = (history: readonly HistoryEntry[], index: number): number =>
  Math.min(index, history.findLast(({ cause }) => cause === 'recovered')?.index ?? index)

/** Whether the cluster has a leader, and this node's copy of the cluster history includes that leader's election. */
const hasSettledLeader = ({ cluster }: StatusDocument, history: readonly HistoryEntry[]): boolean =>
  cluster.leader !== null && (history.at(-1)?.term ?? 0) >= cluster.term

/**
 * Whether the whole cluster had no leader at the time `since`, rather than this machine merely being disconnected. The
 * evidence is a leader election in the cluster's history, if the first one after `since` is a minute or more later.
 */
function wasLeaderless(since: string, history: readonly HistoryEntry[]): boolean {
  const nextElection = history.find(({ cause, at }) => cause === 'lead' && at !== null && at > since)
  return nextElection?.at != null && parseTime(nextElection.at) - parseTime(since) >= QUORUM_EVENT_DELAY_MS
}

/** Whether an "unreachable" alert ended because the machine left the cluster, rather than because it came back. */
const hasLeft = (key: string, { nodes }: StatusDocument): boolean => {
  const [, nodeId] = /^(?:server|agent) (.*)$/.exec(key) ?? []
  return nodeId !== undefined && !nodes.some(({ id, alive }) => alive && id === nodeId)
}

/** Maps the history entries that halt a rollout to the kind of that rollout. */
const ROLLOUT_KIND_BY_HALT: ReadonlyMap<string, ReturnType<typeof rolloutKind>> = new Map([
  ['halt', 'distribution'],
  ['fell-back', 'os'],
  ['os-failed', 'os'],
  ['os-halt', 'os'],
  ['run-failed', 'command'],
  ['errand-halt', 'command'],
])

/** A recorded halt event names the kind of its rollout only through this hint (alerts/core/open-alerts.ts). */
export const HALTED_HINTS = {
  distribution:
    'run `muster rollout status` to see the cause, and whether the change can be undone. After a fix, continue with `muster rollout resume`',
  os: 'run `muster rollout status --os` to see the cause. Then continue with `muster rollout resume --os`, or cancel with `muster rollout abort --os`',
  command:
    'run `muster rollout status` to see the cause. Then continue with `muster rollout resume`, or cancel with `muster rollout abort`',
} as const

interface EventContext {
  readonly status: StatusDocument
  readonly history: readonly HistoryEntry[]
  readonly openEvents: readonly OpenEvent[]
}

function eventsOfEntry(entry: HistoryEntry, context: EventContext, at: string): ClusterEvent[] {
  const { index, cause, text } = entry
  const { status } = context
  const commonFields = { id: `${status.cluster.era}:plan:${index}`, at, isShared: true }

  if (cause === 'replace-dead') {
    return [{ ...commonFields, event: 'server.replaced', severity: 'warning', message: text, hint: '' }]
  }
  if (isManualReplacement(entry, context)) {
    return [{ ...commonFields, event: 'server.replaced', severity: 'info', message: text, hint: '' }]
  }
  if (endsBlackout(entry, context)) {
    return [
      { ...commonFields, event: 'quorum.regained', severity: 'warning', message: BLACKOUT_MESSAGE, hint: '' },
    ]
  }

  const kind = ROLLOUT_KIND_BY_HALT.get(cause)
  if (kind === undefined) return []
  const haltedRollout = [status.rollout, status.beside, ...(status.otherRollouts ?? [])].find(
    (rollout) => rollout?.state === 'halted' && rolloutKind(rollout) === kind,
  )
  const reasonText = haltedRollout?.reason == null ? '' : ` (${haltedRollout.reason})`
  const hint = HALTED_HINTS[kind]
  return [
    { ...commonFields, event: 'rollout.halted', severity: 'error', message: `${text}${reasonText}`, hint },
  ]
}

const PROMOTIONS = ['promote', 'promoted']

/**
 * Whether a history entry promotes an agent to replace a removed or unreachable server. Returns false for muster's
 * automatic replacement of a dead server, which is reported by a separate event.
 */
function isManualReplacement({ index, cause }: HistoryEntry, { history, openEvents }: EventContext): boolean {
  if (!PROMOTIONS.includes(cause)) return false
  const serverChanges = ['remove', 'replace-dead', ...PROMOTIONS]
  const previousChange = history.findLast(
    (entry) => entry.index < index && serverChanges.includes(entry.cause),
  )?.cause
  return (
    previousChange === 'remove' ||
    (previousChange !== 'replace-dead' && openEvents.some(({ key }) => key.startsWith('server ')))
  )
}

const BLACKOUT_MESSAGE =
  'the cluster is back: most of its servers were off at the same time, as in a power cut'

/**
 * Whether a history entry marks the cluster's return from a power cut. A power cut is assumed when a majority of the
 * servers report an unplanned reboot shortly after a leader election.
 */
function endsBlackout(
  { index, term, cause, at }: HistoryEntry,
  { status, history, openEvents }: EventContext,
): boolean {
  if (cause !== 'unguarded' || at === null || openEvents.some(({ key }) => key === 'quorum')) return false

  const entriesInTerm = history.filter((entry) => entry.term === term && entry.index <= index)
  const electedAt = entriesInTerm.find((entry) => entry.cause === 'lead')?.at ?? null
  if (electedAt === null || parseTime(at) - parseTime(electedAt) > QUORUM_EVENT_DELAY_MS) return false

  const serverCount = status.nodes.filter(({ role }) => role === 'server').length
  // An `unguarded` entry records a reboot without the disruption lock. Only the entry that completes the majority
  // raises the event.
  return entriesInTerm.filter((entry) => entry.cause === 'unguarded').length === majorityOf(serverCount)
}

function rolloutDoneEvent({ kind, target, command }: StatusRollout, id: string, at: string): ClusterEvent {
  const subject = kind === 'os' ? 'the operating system' : 'new settings'
  let message = `the rollout of ${subject} is complete`
  if (command !== undefined) message = 'the command has finished on all machines'
  if (target !== null) message += `: ${target}`

  return { id, at, event: 'rollout.done', severity: 'info', message, hint: '', isShared: true }
}

/** A lasting state that raises an alert when it begins, and another event when it ends. */
interface Condition {
  readonly key: string
  /** The message of the event that reports the end of the condition. */
  readonly about: string
  readonly since: string
  /** Whether the condition has lasted long enough to be reported. */
  readonly isDue: boolean
  readonly clusterEvent: Omit<ClusterEvent, 'at'>
}

function currentConditions(status: StatusDocument, wallMs: number): Condition[] {
  return [
    ...quorumConditions(status, wallMs),
    ...unreachableConditions(status, wallMs),
    ...status.problems.filter(raisesEvent).map((problem) => problemCondition(problem, status, wallMs)),
  ]
}

const hasLasted = (since: string, durationMs: number, wallMs: number): boolean =>
  since <= new Date(wallMs - durationMs).toISOString()

function quorumConditions({ cluster, problems }: StatusDocument, wallMs: number): Condition[] {
  const problem = problems.find(({ code }) => code === 'leader.none')
  if (problem === undefined) return []

  const eventId = `${cluster.era}:quorum:${cluster.term}:${minuteOf(problem.since)}`
  return [
    {
      key: 'quorum',
      about: 'the cluster has a leader again',
      since: problem.since,
      isDue: hasLasted(problem.since, QUORUM_EVENT_DELAY_MS, wallMs),
      clusterEvent: toClusterEvent(problem, 'quorum.lost', eventId, true),
    },
  ]
}

function raisesEvent(problem: StatusProblem): boolean {
  const { alert } = problemKind(problem)
  return alert === 'if-error' ? problem.severity === 'error' : alert !== 'own-event'
}

function problemCondition(
  problem: StatusProblem,
  { cluster, self }: StatusDocument,
  wallMs: number,
): Condition {
  const { code, since, message, severity } = problem
  const { alert, scope } = problemKind(problem)
  const isDue = alert === 'at-once' ? severity !== 'info' : hasLasted(since, PROBLEM_EVENT_DELAY_MS, wallMs)

  // Give a cluster-wide problem the same event ID on all members, so that duplicates can be dropped. The ID needs
  // the cluster generation (`era`), so until a cluster has formed, each machine reports separately.
  if (cluster.era !== null && scope !== 'machine') {
    const id = `${cluster.era}:${code}:${minuteOf(since)}`
    const clusterEvent = toClusterEvent(problem, 'problem.appeared', id, true)
    return { key: `cluster ${code}`, about: `${code} is over`, since, isDue, clusterEvent }
  }

  const details = { ...problem, message: `${self.name}: ${message}` }
  const clusterEvent = toClusterEvent(details, 'problem.appeared', `${self.id}:${code}:${since}`, false)
  return { key: `problem ${code}`, about: `${self.name}: ${code} is over`, since, isDue, clusterEvent }
}

/** Returns the names of the machines that may be down on purpose, for a rollout step or a guarded command. */
export const machinesInMaintenance = ({ act: lock, turns: agentSteps }: StatusDocument): string[] =>
  [lock, ...agentSteps].flatMap((entry) => {
    const kind = lockKindSchema.safeParse(entry?.kind).data
    return entry !== null && kind !== undefined && restartsHolder(kind) ? [entry.node] : []
  })

function unreachableConditions(status: StatusDocument, wallMs: number): Condition[] {
  const { nodes, problems, cluster } = status
  const inMaintenance = machinesInMaintenance(status)

  return nodes
    .filter(({ role, alive, path }) => role !== 'pending' && !alive && path !== 'self')
    .map(({ id, name, role }): Condition => {
      // Look up the status problem that reports this machine as unreachable. The lookup finds nothing during a loss of
      // quorum, when the status lists all unreachable servers in one `leader.none` problem instead.
      const problem = problems.find(({ code }) => code === `node.silent.${name}`)
      const since = problem?.since ?? null
      const eventId = `${cluster.era}:lost:${id}:${minuteOf(since ?? '')}`

      const noDaemonProblem = problems.find(({ code }) => code === `node.no-daemon.${name}`)
      const details = noDaemonProblem ?? problem ?? { message: '', hint: '' }
      const clusterEvent =
        role === 'server'
          ? toClusterEvent({ ...details, severity: 'error' }, 'server.lost', eventId, true)
          : toClusterEvent(
              noDaemonProblem ?? agentWarning(details.message),
              'problem.appeared',
              eventId,
              true,
            )

      const delayMs = inMaintenance.includes(name) ? MAINTENANCE_EVENT_DELAY_MS : UNREACHABLE_EVENT_DELAY_MS
      return {
        key: `${role} ${id}`,
        about: `${name}${IS_BACK_SUFFIX}`,
        since: since ?? '',
        isDue: since !== null && hasLasted(since, delayMs, wallMs),
        clusterEvent,
      }
    })
}

/** An unreachable agent is only a warning, because agents may be laptops or be switched off at night. */
const agentWarning = (message: string): Pick<StatusProblem, 'message' | 'hint' | 'severity'> => ({
  severity: 'warning',
  message: `${message}: the machine may be off, asleep or disconnected`,
  hint: 'nothing needs to be done if the machine was switched off on purpose; otherwise check its power and network',
})

const toClusterEvent = (
  { message, hint, severity }: Pick<StatusProblem, 'message' | 'hint' | 'severity'>,
  event: ClusterEvent['event'],
  id: string,
  isShared: boolean,
): Omit<ClusterEvent, 'at'> => ({ id: id.slice(0, 250), event, severity, message, hint, isShared })

/** Builds the event that resolves a "machine unreachable" alert when the machine is removed or changes its role. */
function departureEvent(openEvent: OpenEvent, { nodes }: StatusDocument, at: string): ClusterEvent {
  const [role, id] = openEvent.key.split(' ')
  const text = nodes.some((node) => node.id === id)
    ? `is no longer ${role === 'server' ? 'a server' : 'an agent'}`
    : 'has left the cluster'
  const message = `${openEvent.about.replace(IS_BACK_SUFFIX, '')} ${text}`
  return { ...resolvedEvent(openEvent, at), event: 'problem.gone', message }
}

function resolvedEvent({ key, id, about }: OpenEvent, at: string): ClusterEvent {
  let event: ClusterEvent['event'] = 'problem.gone'
  if (key === 'quorum') event = 'quorum.regained'
  if (key.startsWith('server ')) event = 'server.back'
  const isShared = !key.startsWith('problem ')
  return { id: resolvedEventId(id), at, event, severity: 'info', message: about, hint: '', isShared }
}
