/** Stores events and their delivery state on disk, so that both survive a restart or a power cut. */
import { join } from 'node:path'
import * as z from 'zod'
import {
  type ClusterEventUpdate,
  clusterEventSchema,
  type DeliveredEvents,
  deliveredEventsSchema,
  endOf,
} from '../../core/status/cluster-events.ts'
import { writeDurably } from '../../host/base/files/durable-file.ts'
import { readJsonFile } from '../../host/base/files/json.ts'
import { type Outage, outageSchema } from './core/outages.ts'

const FILE = 'events.json'
/**
 * The maximum number of stored events. The oldest are dropped first. A healthy cluster takes months to reach the limit.
 */
const ENTRIES_MAX = 256

const entrySchema = z.object({
  number: z.number().int().min(1),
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
  told: deliveredEventsSchema.nullable(),
  /** The app outages for which events were already recorded. This field is absent in files from older releases. */
  outages: z.array(outageSchema).default([]),
  entries: z.array(entrySchema),
  /** The number of undelivered events that were dropped since the last delivery. */
  lost: z.number().int().min(0),
  /** Identifies the webhook that `sentBy` refers to, or is null for none. Absent in files of 0.6.0 or older. */
  receiver: z.string().nullable().optional(),
})
type Content = z.infer<typeof outboxSchema>

export interface ClusterEventOutbox {
  readonly told: DeliveredEvents | null
  readonly outages: readonly Outage[]
  readonly entries: readonly OutboxEntry[]
  readonly lost: number
  /**
   * Queues events for the webhook. If an undelivered alert turns out to be a false alarm, neither the alert nor its
   * "resolved" event is kept.
   */
  add(news: ClusterEventUpdate, outages: readonly Outage[], isToBeSent: boolean): Promise<void>
  /** Records the webhook in effect. If it is a new one, the alerts with these IDs are queued again. */
  useReceiver(receiver: string | null, open: readonly string[]): Promise<void>
  sent(number: number, by: Exclude<OutboxEntry['sentBy'], null>): Promise<void>
}

/** Forgets the open alerts whose events were merged into another or dropped, so that they are raised again. */
const withoutMissingAlerts = (told: DeliveredEvents, entries: readonly OutboxEntry[]): DeliveredEvents => ({
  ...told,
  standing: told.standing.filter(({ id }) => entries.some(({ notice }) => notice.id === id)),
})

export function openClusterEventOutbox(directory: string): ClusterEventOutbox {
  const path = join(directory, FILE)
  let content: Content = readJsonFile(path, outboxSchema) ?? { told: null, outages: [], entries: [], lost: 0 }

  /** Saves the event queue to disk. Write errors are ignored, because muster reports a failing disk separately. */
  const save = async (next: Content): Promise<void> => {
    content = next
    await writeDurably(path, JSON.stringify(next)).catch(() => undefined)
  }

  return {
    get told() {
      return content.told
    },
    get outages() {
      return content.outages
    },
    get entries() {
      return content.entries
    },
    get lost() {
      return content.lost
    },
    async add({ told, events: all, mistaken }, outages, isToBeSent) {
      const isUnsentFalseAlarm = ({ notice, sentBy }: OutboxEntry): boolean =>
        mistaken.includes(notice.id) && (sentBy === null || sentBy === 'nobody')

      const ends = content.entries.filter(isUnsentFalseAlarm).map(({ notice }) => endOf(notice.id))
      const events = all.filter(({ id }) => !ends.includes(id))
      const isSame = JSON.stringify([told, outages]) === JSON.stringify([content.told, content.outages])
      if (events.length === 0 && isSame) return
      const first = (content.entries.at(-1)?.number ?? 0) + 1
      const entries = [
        ...content.entries.filter((entry) => !isUnsentFalseAlarm(entry)),
        ...events.map(
          (notice, n): OutboxEntry => ({ number: first + n, notice, sentBy: isToBeSent ? null : 'nobody' }),
        ),
      ]
      const dropped = entries.slice(0, -ENTRIES_MAX).filter(({ sentBy }) => sentBy === null)
      await save({
        ...content,
        told,
        outages: [...outages],
        entries: entries.slice(-ENTRIES_MAX),
        lost: content.lost + dropped.length,
      })
    },
    async useReceiver(receiver, open) {
      if (receiver === content.receiver) return

      // An update of muster must not repeat the alerts that the older release has delivered.
      const isMissed = ({ sentBy }: OutboxEntry): boolean =>
        sentBy === 'nobody' || (sentBy !== null && content.receiver !== undefined)

      const entries = content.entries.map((entry): OutboxEntry => {
        const isDue = receiver !== null && open.includes(entry.notice.id) && isMissed(entry)
        return isDue ? { ...entry, sentBy: null, isRequeued: true } : entry
      })
      const isReplaced = receiver !== null && content.receiver !== undefined
      const told = isReplaced && content.told ? withoutMissingAlerts(content.told, entries) : content.told
      await save({ ...content, told, entries, receiver })
    },
    async sent(number, by) {
      const entries = content.entries.map((entry) =>
        entry.number === number ? { ...entry, sentBy: by } : entry,
      )
      await save({ ...content, entries, lost: by === 'here' ? 0 : content.lost })
    },
  }
}
