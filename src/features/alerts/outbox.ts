/** Stores events and their delivery state on disk, so that both survive a restart or a power cut. */
import { join } from 'node:path'
import * as z from 'zod'
import {
  type ClusterEventUpdate,
  clusterEventSchema,
  type DeliveredEvents,
  deliveredEventsSchema,
  resolvedEventId,
} from '../../core/status/cluster-events.ts'
import { writeDurably } from '../../host/base/files/durable-file.ts'
import { readJsonFile } from '../../host/base/files/json.ts'
import { type Outage, outageSchema } from './core/outages.ts'

const OUTBOX_FILE = 'events.json'
/**
 * The maximum number of stored events. The oldest are dropped first. A healthy cluster takes months to reach the limit.
 */
const ENTRIES_MAX = 256

const entrySchema = z.object({
  number: z.number().int().min(1),
  /** The event to deliver. */
  notice: clusterEventSchema,
  /**
   * Which machine sent the event to the webhook, or null while the event is queued. `nobody` means that the event was
   * skipped, because it was obsolete or no webhook is configured.
   */
  sentBy: z.enum(['here', 'another', 'nobody']).nullable(),
  /** Set if the event was queued again for a new webhook. */
  isRequeued: z.literal(true).optional(),
})
export type OutboxEntry = z.infer<typeof entrySchema>

const outboxSchema = z.object({
  /** The record of the events that were already raised, or null before the first check. */
  told: deliveredEventsSchema.nullable(),
  /** The app outages for which events were already recorded. This field is absent in files from older releases. */
  outages: z.array(outageSchema).default([]),
  entries: z.array(entrySchema),
  /** The number of undelivered events that were dropped since the last delivery. */
  lost: z.number().int().min(0),
  /** Identifies the webhook that `sentBy` refers to, or is null for none. Absent in files of 0.6.0 or older. */
  receiver: z.string().nullable().optional(),
})
type OutboxContent = z.infer<typeof outboxSchema>

/** Forgets the open alerts whose events were merged into another or dropped, so that they are raised again. */
const withoutMissingAlerts = (
  reportedState: DeliveredEvents,
  entries: readonly OutboxEntry[],
): DeliveredEvents => ({
  ...reportedState,
  standing: reportedState.standing.filter(({ id }) => entries.some(({ notice: event }) => event.id === id)),
})

export const openClusterEventOutbox = (directory: string): ClusterEventOutbox =>
  new ClusterEventOutbox(join(directory, OUTBOX_FILE))

export class ClusterEventOutbox {
  readonly #path: string
  #content: OutboxContent

  constructor(path: string) {
    this.#path = path
    this.#content = readJsonFile(path, outboxSchema) ?? { told: null, outages: [], entries: [], lost: 0 }
  }

  get reportedState(): DeliveredEvents | null {
    return this.#content.told
  }

  get outages(): readonly Outage[] {
    return this.#content.outages
  }

  get entries(): readonly OutboxEntry[] {
    return this.#content.entries
  }

  get lostCount(): number {
    return this.#content.lost
  }

  /**
   * Queues events for the webhook. If an undelivered alert turns out to be a false alarm, neither the alert nor its
   * "resolved" event is kept.
   */
  async add(
    { told: reportedState, events: newEvents, falseAlertIds }: ClusterEventUpdate,
    outages: readonly Outage[],
    isToBeSent: boolean,
  ): Promise<void> {
    const isUnsentFalseAlarm = ({ notice: event, sentBy }: OutboxEntry): boolean =>
      falseAlertIds.includes(event.id) && (sentBy === null || sentBy === 'nobody')

    const falseAlarmEndIds = this.#content.entries
      .filter(isUnsentFalseAlarm)
      .map(({ notice: event }) => resolvedEventId(event.id))
    const events = newEvents.filter(({ id }) => !falseAlarmEndIds.includes(id))
    const isStateUnchanged =
      JSON.stringify([reportedState, outages]) === JSON.stringify([this.#content.told, this.#content.outages])
    if (events.length === 0 && isStateUnchanged) return

    const firstNumber = (this.#content.entries.at(-1)?.number ?? 0) + 1
    const entries = [
      ...this.#content.entries.filter((entry) => !isUnsentFalseAlarm(entry)),
      ...events.map(
        (event, index): OutboxEntry => ({
          number: firstNumber + index,
          notice: event,
          sentBy: isToBeSent ? null : 'nobody',
        }),
      ),
    ]
    const droppedEntries = entries.slice(0, -ENTRIES_MAX).filter(({ sentBy }) => sentBy === null)
    await this.#save({
      ...this.#content,
      told: reportedState,
      outages: [...outages],
      entries: entries.slice(-ENTRIES_MAX),
      lost: this.#content.lost + droppedEntries.length,
    })
  }

  /** Records the webhook in effect. If it is a new one, the alerts with these IDs are queued again. */
  async setReceiver(receiver: string | null, openAlertIds: readonly string[]): Promise<void> {
    if (receiver === this.#content.receiver) return

    // An update of muster must not repeat the alerts that the older release has delivered.
    const isMissed = ({ sentBy }: OutboxEntry): boolean =>
      sentBy === 'nobody' || (sentBy !== null && this.#content.receiver !== undefined)

    const entries = this.#content.entries.map((entry): OutboxEntry => {
      const shouldRequeue = receiver !== null && openAlertIds.includes(entry.notice.id) && isMissed(entry)
      return shouldRequeue ? { ...entry, sentBy: null, isRequeued: true } : entry
    })

    const isReplaced = receiver !== null && this.#content.receiver !== undefined
    const reportedState =
      isReplaced && this.#content.told
        ? withoutMissingAlerts(this.#content.told, entries)
        : this.#content.told
    await this.#save({ ...this.#content, told: reportedState, entries, receiver })
  }

  async markSent(number: number, sender: Exclude<OutboxEntry['sentBy'], null>): Promise<void> {
    const entries = this.#content.entries.map((entry) =>
      entry.number === number ? { ...entry, sentBy: sender } : entry,
    )
    await this.#save({ ...this.#content, entries, lost: sender === 'here' ? 0 : this.#content.lost })
  }

  /** Saves the event queue to disk. Write errors are ignored, because muster reports a failing disk separately. */
  async #save(content: OutboxContent): Promise<void> {
    this.#content = content
    await writeDurably(this.#path, JSON.stringify(content)).catch(() => undefined)
  }
}
