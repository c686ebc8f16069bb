/**
 * Records events that people should know of, and delivers them to this machine's webhook: at least once, in
 * order. The leader sends those about the cluster, else another member. What is over by then is not sent:
 * nobody is woken by a quorum that was lost an hour ago.
 */

import { errorText } from '../../core/base/error-text.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import { type CommandAnswer, no, yes } from '../../core/plan/commands.ts'
import { newClusterEventsOf, type Outage } from '../../core/status/apps/outages.ts'
import { type ClusterEvent, clusterEventsOf, endOf, idsOfSame } from '../../core/status/cluster-events.ts'
import { type OnBug, rethrow } from '../../core/status/guard.ts'
import type { HistoryEntry, StatusDocument } from '../../core/status/status.ts'
import type { WriteLog } from '../../host/base/log/log.ts'
import { coalescedSleep } from '../../host/base/shared-timer.ts'
import { type OutboxEntry, openClusterEventOutbox } from './outbox.ts'
import { postEvent, receiverHost, refusalOfWebhook, type Webhook } from './webhook.ts'
import type { EventDocument } from './webhook-payload.ts'

export interface DeliveryTimings {
  /** The daemon would report as over what it does not see yet. */
  readonly beginMs: number
  readonly lookMs: number
  /** How long others wait for the leader and, without one, for each other. */
  readonly leaderMs: number
  readonly othersMs: number
  readonly retryMinMs: number
  readonly retryMaxMs: number
}

const PATIENCE: DeliveryTimings = {
  beginMs: 60_000,
  lookMs: 10_000,
  leaderMs: 60_000,
  othersMs: 20_000,
  retryMinMs: 5_000,
  retryMaxMs: 10 * 60_000,
}
/** A receiver's update takes a minute. */
const FAILURES_SHOWN = 4

/** A receiver that keeps refusing one text gets the event without it, or all later events would wait. */
const SHORT_AFTER = 2
const OF_CONTENT = [400, 413, 422]
const SHORT = { message: 'the receiver refused this event’s text', hint: '`muster events` shows it' } as const

const REFUSED = 'check the address in `muster.events`, and whether `format` is what the receiver expects'

export interface EventDeliveryOptions {
  readonly directory: string
  readonly status: () => StatusDocument
  readonly history: () => readonly HistoryEntry[]
  readonly outages: () => readonly Outage[]
  /** Around a shutdown. What is still wrong afterwards is told then. */
  readonly isQuiet?: () => boolean
  readonly webhook: Webhook | null
  readonly deliveredByOthers: (ids: readonly string[], signal: AbortSignal) => Promise<ReadonlySet<string>>
  readonly log: WriteLog
  readonly onBug?: OnBug
  readonly patience?: Partial<DeliveryTimings>
}

export interface EventDelivery {
  /** As they were on the disk at the start. */
  readonly storedOutages: readonly Outage[]
  recent(): readonly ClusterEvent[]
  follow(listener: (notice: ClusterEvent) => void): () => void
  delivered(ids: readonly string[]): string[]
  test(): Promise<CommandAnswer>
  problems(): HostProblem[]
  stop(): Promise<void>
}

export function startEventDelivery(options: EventDeliveryOptions): EventDelivery {
  const { directory, status, history, webhook, deliveredByOthers, log, onBug = rethrow } = options
  const patience = { ...PATIENCE, ...options.patience }
  const book = openClusterEventOutbox(directory)
  const listeners = new Set<(notice: ClusterEvent) => void>()
  const ending = new AbortController()
  /** When this daemon first saw the next event, and when to ask others whether they sent it. */
  let waiting = { id: '', since: 0, askAt: 0 }
  let failures = 0
  let retryAt = 0
  let why = ''
  // So that members do not all send at once.
  const turnMs = Math.random() * patience.othersMs

  const checkStatus = async (): Promise<void> => {
    if (options.isQuiet?.() === true) return
    const news = clusterEventsOf(book.told, status(), history(), Date.now())
    const outages = options.outages()
    const recorded = new Set(book.entries.map(({ notice }) => notice.id))
    const ofApps = newClusterEventsOf(book.outages, outages).filter(({ id }) => !recorded.has(id))
    const notices = [...news.notices, ...ofApps]
    await book.add({ ...news, notices }, outages, webhook !== null)
    for (const notice of notices) {
      log('info', 'event.noticed', { event: notice.event, message: notice.message })
      for (const listener of listeners) listener(notice)
    }
  }

  const isOurTurn = ({ notice }: OutboxEntry, now: number): boolean => {
    const { self, cluster } = status()
    if (!notice.isShared || cluster.leader === self.id) return true
    const patienceMs = cluster.leader === null ? patience.othersMs + turnMs : patience.leaderMs + turnMs
    return now - waiting.since >= patienceMs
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
      lost: book.lost,
    }
  }

  const send = async (hook: Webhook, { number, notice }: OutboxEntry): Promise<boolean> => {
    const { isShared: _, ...event } = notice
    try {
      let answer = await postEvent(hook, documentOf(event), ending.signal)
      if (failures >= SHORT_AFTER && OF_CONTENT.includes(answer.status))
        answer = await postEvent(hook, documentOf({ ...event, ...SHORT }), ending.signal)
      const refusal = refusalOfWebhook(answer)
      if (refusal !== null) throw new Error(refusal)
    } catch (error) {
      failures += 1
      const pauseMs = Math.min(patience.retryMaxMs, patience.retryMinMs * 2 ** (failures - 1))
      retryAt = performance.now() + pauseMs * (0.75 + Math.random() / 2)
      why = errorText(error)
      if (!ending.signal.aborted) log('warn', 'event.untold', { event: notice.event, why, failures })
      return false
    }
    failures = 0
    log('info', 'event.told', { event: notice.event })
    await book.sent(number, 'here')
    return true
  }

  const isToldByOthers = async ({ id }: ClusterEvent, isTurn: boolean, now: number): Promise<boolean> => {
    if (!isTurn && now < waiting.askAt) return false
    waiting.askAt = now + patience.othersMs
    const ids = idsOfSame(id)
    const told = await deliveredByOthers(ids, ending.signal)
    return ids.some((same) => told.has(same))
  }

  /** Over, or the end of what the receiver never heard of. */
  const isOver = ({ id }: ClusterEvent): boolean =>
    book.entries.some(
      ({ notice, sentBy }) => notice.id === endOf(id) || (endOf(notice.id) === id && sentBy === 'nobody'),
    )

  const deliver = async (hook: Webhook): Promise<void> => {
    while (!ending.signal.aborted && performance.now() >= retryAt) {
      const next = book.entries.find(({ sentBy }) => sentBy === null)
      if (next === undefined) return
      const { notice, number } = next
      const now = performance.now()
      if (waiting.id !== notice.id) waiting = { id: notice.id, since: now, askAt: now + turnMs }
      const isTurn = isOurTurn(next, now)
      const isPast = isOver(notice)
      if (notice.isShared && (await isToldByOthers(notice, isTurn || isPast, now)))
        await book.sent(number, 'another')
      else if (isPast) await book.sent(number, 'nobody')
      else if (!isTurn || !(await send(hook, next))) return
    }
  }

  const run = async (): Promise<void> => {
    await coalescedSleep(patience.beginMs, ending.signal)
    while (!ending.signal.aborted) {
      await checkStatus().catch((error: unknown) => onBug('events.making', error))
      if (webhook !== null) await deliver(webhook).catch((error: unknown) => onBug('events.sending', error))
      await coalescedSleep(patience.lookMs, ending.signal)
    }
  }
  const running = run()

  return {
    storedOutages: book.outages,
    recent: () => book.entries.map(({ notice }) => notice),
    follow(listener) {
      listeners.add(listener)
      return () => listeners.delete(listener)
    },
    delivered: (ids) =>
      book.entries
        .filter(
          ({ notice, sentBy }) => ids.includes(notice.id) && (sentBy === 'here' || sentBy === 'another'),
        )
        .map(({ notice }) => notice.id),
    async test() {
      if (webhook === null)
        return no(
          'this machine does not send its events anywhere',
          'add `muster.events` to its configuration, then run `muster config check && systemctl restart muster`',
        )
      const { name } = status().self
      const now = new Date().toISOString()
      const event = documentOf({
        id: `${status().self.id}:test:${now}`,
        at: now,
        event: 'test',
        severity: 'info',
        hint: '',
        message: `this is a test: ${name} can send you its events`,
      })
      const receiver = receiverHost(webhook)
      try {
        const answer = await postEvent(webhook, event, ending.signal)
        const said = `${receiver} answers with ${answer.status}${answer.text === '' ? '' : `: ${answer.text}`}`
        return refusalOfWebhook(answer) === null ? yes(said) : no(said, REFUSED)
      } catch (error) {
        return no(`cannot send to ${receiver}: ${errorText(error)}`, REFUSED)
      }
    },
    problems: () =>
      webhook === null || failures < FAILURES_SHOWN
        ? []
        : [
            {
              code: 'events.untold',
              severity: 'warning',
              message: `cannot send events to ${receiverHost(webhook)}: ${why}`,
              hint: 'check `muster.events.webhook` and the receiver; muster tries again by itself, and keeps the events until then',
            },
          ],
    async stop() {
      ending.abort()
      await running
    },
  }
}
