/** Events on disk: a restart or power cut neither loses one nor sends it twice. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import * as z from 'zod'
import { type Outage, outageSchema } from '../../core/status/apps/outages.ts'
import {
  type ClusterEventUpdate,
  clusterEventSchema,
  type DeliveredEvents,
  endOf,
  toldSchema,
} from '../../core/status/cluster-events.ts'
import { writeDurably } from '../../host/base/files/durable-file.ts'

const FILE = 'events.json'
/** Months of a quiet cluster. The oldest are dropped. */
const ENTRIES_MAX = 256

const entrySchema = z.object({
  number: z.number().int().min(1),
  notice: clusterEventSchema,
  /** `nobody`: no receiver, or over by then. Null: still to be sent. */
  sentBy: z.enum(['here', 'another', 'nobody']).nullable(),
})
export type OutboxEntry = z.infer<typeof entrySchema>

const bookSchema = z.object({
  told: toldSchema.nullable(),
  /** Those whose events are among the entries, or once were. Earlier releases stored none. */
  outages: z.array(outageSchema).default([]),
  entries: z.array(entrySchema),
  /** Dropped since the last delivery. */
  lost: z.number().int().min(0),
})
type Content = z.infer<typeof bookSchema>

export interface ClusterEventOutbox {
  readonly told: DeliveredEvents | null
  readonly outages: readonly Outage[]
  readonly entries: readonly OutboxEntry[]
  readonly lost: number
  /** Removes a mistaken event with its end, unless the receiver knows of it. */
  add(news: ClusterEventUpdate, outages: readonly Outage[], isToBeSent: boolean): Promise<void>
  sent(number: number, by: Exclude<OutboxEntry['sentBy'], null>): Promise<void>
}

export function openClusterEventOutbox(directory: string): ClusterEventOutbox {
  const path = join(directory, FILE)
  let content = readBook(path)
  /** A refusing disk is reported elsewhere. */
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
    async add({ told, notices: all, mistaken }, outages, isToBeSent) {
      const isUnheard = ({ notice, sentBy }: OutboxEntry): boolean =>
        mistaken.includes(notice.id) && (sentBy === null || sentBy === 'nobody')
      const ends = content.entries.filter(isUnheard).map(({ notice }) => endOf(notice.id))
      const notices = all.filter(({ id }) => !ends.includes(id))
      const isSame = JSON.stringify([told, outages]) === JSON.stringify([content.told, content.outages])
      if (notices.length === 0 && isSame) return
      const first = (content.entries.at(-1)?.number ?? 0) + 1
      const entries = [
        ...content.entries.filter((entry) => !isUnheard(entry)),
        ...notices.map(
          (notice, n): OutboxEntry => ({ number: first + n, notice, sentBy: isToBeSent ? null : 'nobody' }),
        ),
      ]
      const given = entries.slice(0, -ENTRIES_MAX).filter(({ sentBy }) => sentBy === null)
      await save({
        told,
        outages: [...outages],
        entries: entries.slice(-ENTRIES_MAX),
        lost: content.lost + given.length,
      })
    },
    async sent(number, by) {
      const entries = content.entries.map((entry) =>
        entry.number === number ? { ...entry, sentBy: by } : entry,
      )
      await save({ ...content, entries, lost: by === 'here' ? 0 : content.lost })
    },
  }
}

function readBook(path: string): Content {
  try {
    return bookSchema.parse(JSON.parse(readFileSync(path, 'utf8')))
  } catch {
    return { told: null, outages: [], entries: [], lost: 0 }
  }
}
