/**
 * Records cluster events, and delivers them to this machine's webhook, in order and at least once. The leader sends
 * cluster-wide events, and another member takes over if it does not. An event that is resolved before its delivery is
 * skipped, so that nobody is paged for a quorum that was lost an hour ago.
 *
 * An outbox entry stores its event under the released name `notice`.
 */

import { backOffMs } from '../../core/base/back-off.ts'
import { errorText } from '../../core/base/error-text.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import {
  buildClusterEvents,
  type ClusterEvent,
  type ClusterEventUpdate,
  equivalentEventIds,
  resolvedEventId,
  withoutMinute,
} from '../../core/status/cluster-events.ts'
import { type OnBug, rethrow } from '../../core/status/guard.ts'
import type { HistoryEntry } from '../../core/status/status.ts'
import { coalescedSleep } from '../../host/base/shared-timer.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { TestError } from '../sealed-settings/serve.ts'
import { openAlertIds } from './core/open-alerts.ts'
import { newOutageEvents, type Outage } from './core/outages.ts'
import { type ClusterEventOutbox, type OutboxEntry, openClusterEventOutbox } from './outbox.ts'
import { describeTestResult, type ReceiverAnswer, receiverRefusalReason } from './receiver.ts'
import { postEvent, receiverHost, receiverId, type Webhook } from './webhook.ts'
import type { EventDocument } from './webhook-payload.ts'

export interface DeliveryTimings {
  /** The delay before a restarted daemon checks for events. Until then, ongoing problems would wrongly look resolved. */
  readonly startDelayMs: number
  readonly pollMs: number
  /** How long a follower waits for the leader to deliver an event to the webhook before delivering it itself. */
  readonly leaderWaitMs: number
  /** How long a member waits for another member to deliver an event to the webhook if the cluster has no leader. */
  readonly leaderlessWaitMs: number
  readonly retryMinMs: number
  readonly retryMaxMs: number
}

const DEFAULT_TIMINGS: DeliveryTimings = {
  startDelayMs: 60_000,
  pollMs: 10_000,
  leaderWaitMs: 60_000,
  leaderlessWaitMs: 20_000,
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
  /** Calls the listener for each new event. Returns a function that unsubscribes it. */
  follow(listener: (event: ClusterEvent) => void): () => void
  /**
   * Returns those of the event IDs that this machine knows were delivered to the webhook. For an ID without its minute,
   * it returns the ID of the open alert.
   */
  delivered(ids: readonly string[]): string[]
  /** Sends a test event to this webhook, or by default to the one in effect. Returns the answer, or throws. */
  test(webhook?: Webhook): Promise<string>
  problems(): HostProblem[]
  stop(): Promise<void>
}

export function startEventDelivery(options: EventDeliveryOptions): EventDelivery {
  return new EventDeliveryLoop(options)
}

class EventDeliveryLoop implements EventDelivery {
  readonly storedOutages: readonly Outage[]
  readonly #options: EventDeliveryOptions
  readonly #timings: DeliveryTimings
  readonly #outbox: ClusterEventOutbox
  readonly #listeners = new Set<(event: ClusterEvent) => void>()
  readonly #stopping = new AbortController()
  /** Each member adds a random delay, so that the members do not all send the same event to the webhook at once. */
  readonly #jitterMs: number
  readonly #loop: Promise<void>
  /**
   * The state of the event that is next in line for the webhook: its ID, when it began to wait, and when to next ask
   * whether another member has delivered it.
   */
  #nextEvent = { id: '', waitingSince: 0, queryOthersAt: 0 }
  /** The webhook that `#failures`, `#retryAt` and `#lastError` are about. */
  #lastWebhook: Webhook | null = null
  #failures = 0
  #retryAt = 0
  #lastError = ''

  constructor(options: EventDeliveryOptions) {
    this.#options = options
    this.#timings = { ...DEFAULT_TIMINGS, ...options.timings }
    this.#outbox = openClusterEventOutbox(options.directory)
    this.#jitterMs = Math.random() * this.#timings.leaderlessWaitMs
    this.#loop = this.#run()
    this.storedOutages = this.#outbox.outages
  }

  recent(): ClusterEvent[] {
    return this.#outbox.entries.map(({ notice }) => notice)
  }

  follow(listener: (event: ClusterEvent) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  delivered(ids: readonly string[]): string[] {
    const openIds = this.#outbox.reportedState?.standing.map(({ id }) => id) ?? []
    const isAskedFor = (id: string): boolean =>
      ids.includes(id) || (openIds.includes(id) && ids.includes(withoutMinute(id)))

    return this.#outbox.entries
      .filter(({ notice, sentBy }) => isAskedFor(notice.id) && (sentBy === 'here' || sentBy === 'another'))
      .map(({ notice }) => notice.id)
  }

  async test(providedWebhook?: Webhook): Promise<string> {
    const { status, clock } = this.#options
    const webhook = providedWebhook ?? this.#options.webhook()
    if (webhook === null) {
      throw new TestError(
        'no event webhook is configured on this machine',
        'set a webhook for the whole cluster with `muster events webhook set`',
      )
    }

    const { name } = status().self
    const now = new Date(clock.now()).toISOString()
    const document = this.#buildDocument({
      id: `${status().self.id}:test:${now}`,
      at: now,
      event: 'test',
      severity: 'info',
      hint: '',
      message: `this is a test: ${name} can send you its events`,
    })
    return await describeTestResult(receiverHost(webhook), this.#post(webhook, document), REFUSED_HINT)
  }

  problems(): HostProblem[] {
    const webhook = this.#lastWebhook
    if (webhook === null || webhook !== this.#options.webhook()) return []
    if (this.#failures < FAILURES_BEFORE_PROBLEM) return []

    return [
      {
        code: 'events.untold',
        message: `cannot send events to ${receiverHost(webhook)}: ${this.#lastError}`,
        hint: 'check the receiver, and the webhook in `muster events webhook show`; muster queues the events and retries automatically',
      },
    ]
  }

  async stop(): Promise<void> {
    this.#stopping.abort()
    await this.#loop
  }

  async #run(): Promise<void> {
    const { onBug = rethrow } = this.#options
    const { signal } = this.#stopping

    // A machine's very first check skips all past events, so a delay would lose the events of its first minute.
    const isFirstStart = this.#outbox.reportedState === null
    await coalescedSleep(isFirstStart ? this.#timings.pollMs : this.#timings.startDelayMs, signal)

    while (!signal.aborted) {
      await this.#recordNewEvents().catch((error: unknown) => onBug('events.making', error))
      const webhook = this.#options.webhook()
      if (webhook !== null) {
        await this.#deliverQueue(webhook).catch((error: unknown) => onBug('events.sending', error))
      }
      await coalescedSleep(this.#timings.pollMs, signal)
    }
  }

  /** Derives new events from the cluster status and the app outages, and adds them to the outbox. */
  async #recordNewEvents(): Promise<void> {
    if (this.#options.isQuiet?.() === true) return

    const { history, clock, log } = this.#options
    const outbox = this.#outbox
    const status = this.#options.status()
    const webhook = this.#options.webhook()
    const recordedIds = new Set(outbox.entries.map(({ notice }) => notice.id))
    const update = await this.#withIdsOfOthers(
      buildClusterEvents(outbox.reportedState, status, history(), clock.now()),
      recordedIds,
    )

    const outages = this.#options.outages()
    const appEvents = newOutageEvents(outbox.outages, outages).filter(({ id }) => !recordedIds.has(id))
    const events = [...update.events, ...appEvents]

    await outbox.add({ ...update, events }, outages, webhook !== null)
    await outbox.setReceiver(
      webhook && receiverId(webhook),
      openAlertIds(this.recent(), update.told, outages, status),
    )

    for (const event of events) {
      log('info', 'event.noticed', { event: event.event, message: event.message })
      for (const listener of this.#listeners) listener(event)
    }
  }

  /**
   * Gives each new alert about a cluster-wide problem the ID under which another member has already delivered it. A
   * machine that was off notices a problem later than the others, so its own ID would differ.
   */
  async #withIdsOfOthers(
    update: ClusterEventUpdate,
    recordedIds: ReadonlySet<string>,
  ): Promise<ClusterEventUpdate> {
    const { told, events } = update
    const newIds = told.standing
      .filter(({ key, id }) => key.startsWith('cluster ') && events.some((event) => event.id === id))
      .map(({ id }) => id)
    if (newIds.length === 0) return update

    // An alert that this machine has recorded before is an earlier occurrence, whose end the other member has missed.
    const answers = await this.#options.deliveredByOthers(newIds.map(withoutMinute), this.#stopping.signal)
    const otherIds = [...answers].filter(
      (id) => !equivalentEventIds(id).some((same) => recordedIds.has(same)),
    )

    const withOtherId = <T extends { readonly id: string }>(item: T): T => {
      const id = otherIds.find((other) => withoutMinute(other) === withoutMinute(item.id))
      return id === undefined ? item : { ...item, id }
    }
    return {
      ...update,
      told: { ...told, standing: told.standing.map(withOtherId) },
      events: events.map(withOtherId),
    }
  }

  /** Delivers the queued events in order, until one of them fails or must wait. */
  async #deliverQueue(webhook: Webhook): Promise<void> {
    const { clock } = this.#options
    if (webhook !== this.#lastWebhook) {
      this.#lastWebhook = webhook
      this.#failures = 0
      this.#retryAt = 0
      this.#nextEvent.id = ''
    }

    const { signal } = this.#stopping
    while (!signal.aborted && webhook === this.#options.webhook() && clock.monotonic() >= this.#retryAt) {
      const entry = this.#outbox.entries.find(({ sentBy }) => sentBy === null)
      if (entry === undefined) return

      const { notice: event, number } = entry
      const now = clock.monotonic()
      if (this.#nextEvent.id !== event.id) {
        this.#nextEvent = { id: event.id, waitingSince: now, queryOthersAt: now + this.#jitterMs }
      }

      const isDue = this.#isDue(event, now)
      const isObsolete = this.#isObsolete(event)
      if (event.isShared && (await this.#wasSentByOthers(entry, isDue || isObsolete, now))) {
        await this.#outbox.markSent(number, 'another')
      } else if (isObsolete) {
        await this.#outbox.markSent(number, 'nobody')
      } else if (!isDue || !(await this.#send(webhook, entry))) {
        return
      }
    }
  }

  /** Whether this machine should send the event now, instead of waiting for the leader or another member. */
  #isDue(event: ClusterEvent, now: number): boolean {
    const { self, cluster } = this.#options.status()
    if (!event.isShared || cluster.leader === self.id) return true

    const waitMs = cluster.leader === null ? this.#timings.leaderlessWaitMs : this.#timings.leaderWaitMs
    return now - this.#nextEvent.waitingSince >= waitMs + this.#jitterMs
  }

  /** Whether the event is an alert that is already resolved, or the resolution of an alert that was never sent. */
  #isObsolete({ id }: ClusterEvent): boolean {
    return this.#outbox.entries.some(
      ({ notice, sentBy }) =>
        notice.id === resolvedEventId(id) || (resolvedEventId(notice.id) === id && sentBy === 'nobody'),
    )
  }

  async #wasSentByOthers({ notice, isRequeued }: OutboxEntry, isDue: boolean, now: number): Promise<boolean> {
    const { status, deliveredByOthers } = this.#options
    // A member that has not noticed the new webhook yet would answer for the previous one.
    if (isRequeued && status().cluster.leader === status().self.id) return false
    if (!isDue && now < this.#nextEvent.queryOthersAt) return false

    this.#nextEvent.queryOthersAt = now + this.#timings.leaderlessWaitMs
    const equivalentIds = equivalentEventIds(notice.id)
    const deliveredIds = await deliveredByOthers(equivalentIds, this.#stopping.signal)
    return equivalentIds.some((id) => deliveredIds.has(id))
  }

  /** Sends one event, and returns whether the receiver accepted it. A failure schedules the next attempt. */
  async #send(webhook: Webhook, { number, notice }: OutboxEntry): Promise<boolean> {
    const { isShared: _, ...event } = notice
    let retryAfterMs = 0
    try {
      let answer = await this.#post(webhook, this.#buildDocument(event))
      if (this.#failures >= FAILURES_BEFORE_GENERIC_TEXT && CONTENT_ERROR_STATUSES.includes(answer.status)) {
        answer = await this.#post(webhook, this.#buildDocument({ ...event, ...GENERIC_TEXT }))
      }

      retryAfterMs = Math.min(answer.retryAfterMs ?? 0, this.#timings.retryMaxMs)
      const refusal = receiverRefusalReason(answer)
      if (refusal !== null) throw new Error(refusal)
    } catch (error) {
      this.#recordFailure(notice, error, retryAfterMs)
      return false
    }

    this.#failures = 0
    this.#options.log('info', 'event.told', { event: notice.event })
    await this.#outbox.markSent(number, 'here')
    return true
  }

  #recordFailure({ event }: ClusterEvent, error: unknown, retryAfterMs: number): void {
    const { clock, log } = this.#options
    this.#failures += 1
    const backoffMs = backOffMs(this.#failures, this.#timings.retryMinMs, this.#timings.retryMaxMs)
    this.#retryAt = clock.monotonic() + Math.max(retryAfterMs, backoffMs * (0.75 + Math.random() / 2))
    this.#lastError = errorText(error)

    if (this.#stopping.signal.aborted) return
    log('warn', 'event.untold', { event, why: this.#lastError, failures: this.#failures })
  }

  #post(webhook: Webhook, document: EventDocument): Promise<ReceiverAnswer> {
    return postEvent(webhook, document, this.#options.clock.now(), this.#stopping.signal)
  }

  #buildDocument(event: Pick<EventDocument, keyof ClusterEvent & keyof EventDocument>): EventDocument {
    const { self, cluster } = this.#options.status()
    return {
      apiVersion: 'muster/v1',
      ...event,
      cluster: { id: cluster.id, network: cluster.network },
      machine: { id: self.id, name: self.name },
      lost: this.#outbox.lostCount,
    }
  }
}
