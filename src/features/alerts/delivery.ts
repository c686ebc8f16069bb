/**
 * Records cluster events, and delivers them to this machine's webhook, in order and at least once. The leader sends
 * cluster-wide events, and another member takes over if it does not. An event that is resolved before its delivery is
 * skipped, so that nobody is paged for a quorum that was lost an hour ago.
 */

import { backOffMs } from '../../core/base/back-off.ts'
import { errorText } from '../../core/base/error-text.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import { type ClusterEvent, clusterEventsOf, endOf, idsOfSame } from '../../core/status/cluster-events.ts'
import { type OnBug, rethrow } from '../../core/status/guard.ts'
import type { HistoryEntry } from '../../core/status/status.ts'
import { coalescedSleep } from '../../host/base/shared-timer.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { TestError } from '../sealed-settings/serve.ts'
import { openAlerts } from './core/open-alerts.ts'
import { newClusterEventsOf, type Outage } from './core/outages.ts'
import { type OutboxEntry, openClusterEventOutbox } from './outbox.ts'
import { refusalIn, testResult } from './receiver.ts'
import { postEvent, receiverHost, receiverId, type Webhook } from './webhook.ts'
import type { EventDocument } from './webhook-payload.ts'

export interface DeliveryTimings {
  /** The delay before a restarted daemon checks for events. Until then, ongoing problems would wrongly look resolved. */
  readonly beginMs: number
  readonly pollMs: number
  /** How long a follower waits for the leader to deliver an event to the webhook before delivering it itself. */
  readonly leaderMs: number
  /** How long a member waits for another member to deliver an event to the webhook if the cluster has no leader. */
  readonly othersMs: number
  readonly retryMinMs: number
  readonly retryMaxMs: number
}

const DEFAULT_TIMINGS: DeliveryTimings = {
  beginMs: 60_000,
  pollMs: 10_000,
  leaderMs: 60_000,
  othersMs: 20_000,
  retryMinMs: 5_000,
  retryMaxMs: 10 * 60_000,
}
/** The status reports a webhook problem only after this many failed deliveries, to ignore brief receiver restarts. */
const FAILURES_BEFORE_PROBLEM = 4

/**
 * After this many failed deliveries, an event whose text the webhook rejects is resent with a generic text, so that it
 * does not block later events.
 */
const FAILURES_BEFORE_GENERIC_TEXT = 2
const CONTENT_ERROR_STATUSES = [400, 413, 422]
const GENERIC_TEXT = {
  message: 'an event occurred in the cluster, but the webhook receiver refused this event’s text',
  hint: '`muster events` shows the full text of the event',
} as const

const REFUSED_HINT = 'check the webhook’s URL and key, and whether its format is what the receiver expects'

export interface EventDeliveryOptions extends Pick<FeatureContext, 'status' | 'clock' | 'log'> {
  readonly directory: string
  readonly history: () => readonly HistoryEntry[]
  readonly outages: () => readonly Outage[]
  /** Whether alerts are suppressed, as they are during a cluster shutdown and the following start. */
  readonly isQuiet?: () => boolean
  /** Returns the webhook in effect, which can change while the daemon runs. */
  readonly webhook: () => Webhook | null
  readonly deliveredByOthers: (ids: readonly string[], signal: AbortSignal) => Promise<ReadonlySet<string>>
  readonly onBug?: OnBug
  readonly timings?: Partial<DeliveryTimings>
}

export interface EventDelivery {
  /** The outages that were stored on disk when the daemon started. */
  readonly storedOutages: readonly Outage[]
  recent(): readonly ClusterEvent[]
  follow(listener: (notice: ClusterEvent) => void): () => void
  delivered(ids: readonly string[]): string[]
  /** Sends a test event to this webhook, or by default to the one in effect. Returns the answer, or throws. */
  test(hook?: Webhook): Promise<string>
  problems(): HostProblem[]
  stop(): Promise<void>
}

export function startEventDelivery(options: EventDeliveryOptions): EventDelivery {
  const { directory, status, history, webhook, deliveredByOthers, clock, log, onBug = rethrow } = options
  const timings = { ...DEFAULT_TIMINGS, ...options.timings }
  const outbox = openClusterEventOutbox(directory)
  const listeners = new Set<(notice: ClusterEvent) => void>()
  const ending = new AbortController()
  /**
   * The state of the event that is next in line for the webhook: its ID, when it began to wait, and when to next ask
   * whether another member has delivered it.
   */
  let waiting = { id: '', since: 0, askAt: 0 }
  let failures = 0
  let retryAt = 0
  let why = ''
  /** The webhook that `failures`, `retryAt` and `why` are about. */
  let tried: Webhook | null = null
  // Each member adds a random delay, so that the members do not all send the same event to the webhook at once.
  const jitterMs = Math.random() * timings.othersMs

  const recent = (): ClusterEvent[] => outbox.entries.map(({ notice }) => notice)

  const checkStatus = async (): Promise<void> => {
    if (options.isQuiet?.() === true) return
    const current = status()
    const hook = webhook()
    const news = clusterEventsOf(outbox.told, current, history(), clock.now())
    const outages = options.outages()
    const recorded = new Set(outbox.entries.map(({ notice }) => notice.id))
    const ofApps = newClusterEventsOf(outbox.outages, outages).filter(({ id }) => !recorded.has(id))
    const events = [...news.events, ...ofApps]
    await outbox.add({ ...news, events }, outages, hook !== null)
    await outbox.useReceiver(hook && receiverId(hook), openAlerts(recent(), news.told, outages, current))
    for (const notice of events) {
      log('info', 'event.noticed', { event: notice.event, message: notice.message })
      for (const listener of listeners) listener(notice)
    }
  }

  const shouldSend = ({ notice }: OutboxEntry, now: number): boolean => {
    const { self, cluster } = status()
    if (!notice.isShared || cluster.leader === self.id) return true
    const delayMs = cluster.leader === null ? timings.othersMs + jitterMs : timings.leaderMs + jitterMs
    return now - waiting.since >= delayMs
  }

  const documentOf = (
    event: Pick<EventDocument, keyof ClusterEvent & keyof EventDocument>,
  ): EventDocument => {
    const { self, cluster } = status()
    return {
      apiVersion: 'muster/v1',
      ...event,
      cluster: { id: cluster.id, network: cluster.network },
      machine: { id: self.id, name: self.name },
      lost: outbox.lost,
    }
  }

  const send = async (hook: Webhook, { number, notice }: OutboxEntry): Promise<boolean> => {
    const { isShared: _, ...event } = notice
    let askedMs = 0
    try {
      let answer = await postEvent(hook, documentOf(event), clock.now(), ending.signal)
      if (failures >= FAILURES_BEFORE_GENERIC_TEXT && CONTENT_ERROR_STATUSES.includes(answer.status)) {
        answer = await postEvent(hook, documentOf({ ...event, ...GENERIC_TEXT }), clock.now(), ending.signal)
      }
      askedMs = Math.min(answer.retryAfterMs ?? 0, timings.retryMaxMs)
      const refusal = refusalIn(answer)
      if (refusal !== null) throw new Error(refusal)
    } catch (error) {
      failures += 1
      const pauseMs = backOffMs(failures, timings.retryMinMs, timings.retryMaxMs)
      retryAt = clock.monotonic() + Math.max(askedMs, pauseMs * (0.75 + Math.random() / 2))
      why = errorText(error)
      if (!ending.signal.aborted) log('warn', 'event.untold', { event: notice.event, why, failures })
      return false
    }
    failures = 0
    log('info', 'event.told', { event: notice.event })
    await outbox.sent(number, 'here')
    return true
  }

  const wasSentByOthers = async (
    { notice: { id }, isRequeued }: OutboxEntry,
    isDue: boolean,
    now: number,
  ): Promise<boolean> => {
    // A member that has not noticed the new webhook yet would answer for the previous one.
    if (isRequeued && status().cluster.leader === status().self.id) return false
    if (!isDue && now < waiting.askAt) return false
    waiting.askAt = now + timings.othersMs
    const ids = idsOfSame(id)
    const told = await deliveredByOthers(ids, ending.signal)
    return ids.some((same) => told.has(same))
  }

  /**
   * Whether an event is obsolete: an alert that is already resolved, or the resolution of an alert that was never sent.
   */
  const isOver = ({ id }: ClusterEvent): boolean =>
    outbox.entries.some(
      ({ notice, sentBy }) => notice.id === endOf(id) || (endOf(notice.id) === id && sentBy === 'nobody'),
    )

  const deliver = async (hook: Webhook): Promise<void> => {
    if (hook !== tried) {
      tried = hook
      failures = 0
      retryAt = 0
      waiting.id = ''
    }
    while (!ending.signal.aborted && hook === webhook() && clock.monotonic() >= retryAt) {
      const next = outbox.entries.find(({ sentBy }) => sentBy === null)
      if (next === undefined) return
      const { notice, number } = next
      const now = clock.monotonic()
      if (waiting.id !== notice.id) waiting = { id: notice.id, since: now, askAt: now + jitterMs }
      const isDue = shouldSend(next, now)
      const isPast = isOver(notice)
      if (notice.isShared && (await wasSentByOthers(next, isDue || isPast, now))) {
        await outbox.sent(number, 'another')
      } else if (isPast) {
        await outbox.sent(number, 'nobody')
      } else if (!isDue || !(await send(hook, next))) {
        return
      }
    }
  }

  const run = async (): Promise<void> => {
    // A machine's very first check skips all past events, so a delay would lose the events of its first minute.
    const isFirstStart = outbox.told === null
    await coalescedSleep(isFirstStart ? timings.pollMs : timings.beginMs, ending.signal)
    while (!ending.signal.aborted) {
      await checkStatus().catch((error: unknown) => onBug('events.making', error))
      const hook = webhook()
      if (hook !== null) await deliver(hook).catch((error: unknown) => onBug('events.sending', error))
      await coalescedSleep(timings.pollMs, ending.signal)
    }
  }

  const running = run()

  return {
    storedOutages: outbox.outages,
    recent,
    follow(listener) {
      listeners.add(listener)
      return () => listeners.delete(listener)
    },
    delivered: (ids) =>
      outbox.entries
        .filter(
          ({ notice, sentBy }) => ids.includes(notice.id) && (sentBy === 'here' || sentBy === 'another'),
        )
        .map(({ notice }) => notice.id),
    async test(given) {
      const hook = given ?? webhook()
      if (hook === null) {
        throw new TestError(
          'no event webhook is configured on this machine',
          'set a webhook for the whole cluster with `muster events webhook set`',
        )
      }
      const { name } = status().self
      const now = new Date(clock.now()).toISOString()
      const event = documentOf({
        id: `${status().self.id}:test:${now}`,
        at: now,
        event: 'test',
        severity: 'info',
        hint: '',
        message: `this is a test: ${name} can send you its events`,
      })
      return await testResult(
        receiverHost(hook),
        postEvent(hook, event, clock.now(), ending.signal),
        REFUSED_HINT,
      )
    },
    problems: () =>
      tried === null || tried !== webhook() || failures < FAILURES_BEFORE_PROBLEM
        ? []
        : [
            {
              code: 'events.untold',
              severity: 'warning',
              message: `cannot send events to ${receiverHost(tried)}: ${why}`,
              hint: 'check the receiver, and the webhook in `muster events webhook show`; muster queues the events and retries automatically',
            },
          ],
    async stop() {
      ending.abort()
      await running
    },
  }
}
