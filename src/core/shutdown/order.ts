/**
 * The order to power the cluster off (rule 15), and what a machine remembers of it. It is no entry of the plan: a
 * UPS does not wait for a quorum, and a plan would outlive the power. Each server that has it tells all members.
 *
 *     none ─▶ going ══boot══▶ returning ─▶ over
 *               └──it stays on──▶┘
 *
 * Times are a machine's uptime in milliseconds. An order names the receiver's boot, and its end by the receiver's
 * uptime, so it means nothing to a later boot, or to a machine that was frozen meanwhile.
 */
import * as z from 'zod'
import type { Inferred } from '../base/inferred.ts'

export const SHUTDOWN_MIN_MS = 10_000
export const SHUTDOWN_MAX_MS = 3_600_000
/** A machine that is still on this long after the end stays on. */
export const OVERDUE_MS = 60_000
/** For somebody who walks from machine to machine, and for slow firmware. */
export const RETURN_MS = 10 * 60_000
/** Each server's UPS client may give an order of its own. */
const IDS_MAX = 16

export const stageSchema = z.enum(['announce', 'apps', 'agents', 'backup', 'servers', 'off'])
export type ShutdownStage = z.infer<typeof stageSchema>

export const hasReached = (stage: ShutdownStage, wanted: ShutdownStage): boolean =>
  stageSchema.options.indexOf(stage) >= stageSchema.options.indexOf(wanted)

export const WARNING_MAX = 300
const warningSchema = z.string().max(WARNING_MAX).nullable()
/** What came of these two stages, for people. */
export const warningsSchema = z.object({ apps: warningSchema, backup: warningSchema })

export const timeoutSchema = z.number().int().min(SHUTDOWN_MIN_MS).max(SHUTDOWN_MAX_MS)

export const shutdownOrderSchema = z.object({
  ids: z.array(z.string().max(36)).max(IDS_MAX).readonly(),
  who: z.string().max(64),
  why: z.string().max(256).nullable(),
  boot: z.string().max(64),
  until: z.number(),
  timeoutMs: timeoutSchema,
  stage: stageSchema,
  remarks: warningsSchema,
})
export type ShutdownOrder = Inferred<typeof shutdownOrderSchema>

export const shutdownRecordSchema = shutdownOrderSchema.extend({
  /** While `returning`, `until` is when the wait for the others ends. */
  phase: z.enum(['going', 'returning', 'over']),
  /** IDs of the members that were on. */
  expected: z.array(z.string()),
  /** Why this machine did not power off. */
  failure: z.string().nullable(),
})
export type ShutdownRecord = Inferred<typeof shutdownRecordSchema>

/** While a node has one, it replaces, gives up and changes no machine, and sends no events. */
export type ShutdownHold = 'going' | 'returning' | null

export const holdOf = (record: ShutdownRecord | null): ShutdownHold =>
  record === null || record.phase === 'over' ? null : record.phase

export interface Uptime {
  readonly boot: string
  readonly now: number
}

/** @param alive IDs of the members that are on */
export function takeOrder(
  record: ShutdownRecord | null,
  order: ShutdownOrder,
  { boot, now }: Uptime,
  alive: readonly string[],
): ShutdownRecord | null {
  if (order.boot !== boot || now >= order.until) return record
  // A server powers off only after it has made sure itself that the others know.
  const stage = order.stage === 'off' ? 'servers' : order.stage
  const news = order.ids.filter((id) => record?.ids.includes(id) !== true)
  if (record?.phase !== 'going')
    return news.length === 0 ? record : { ...order, stage, phase: 'going', expected: alive, failure: null }
  // Each passing on takes a little off the end, so only another order may bring it forward.
  const { until, timeoutMs } = news.length > 0 && order.until < record.until ? order : record
  return {
    ...record,
    until,
    timeoutMs,
    ids: [...record.ids, ...news].slice(0, IDS_MAX),
    stage: hasReached(record.stage, stage) ? record.stage : stage,
    remarks: {
      apps: record.remarks.apps ?? order.remarks.apps,
      backup: record.remarks.backup ?? order.remarks.backup,
    },
  }
}

/** What boots and the passing of time make of a record. */
export function recordAt(record: ShutdownRecord, { boot, now }: Uptime): ShutdownRecord {
  if (record.phase === 'over') return record
  if (record.boot !== boot) {
    // A machine that rebooted before it could power off takes the same order again.
    const ids = record.stage === 'off' ? record.ids : []
    return { ...record, ids, phase: 'returning', boot, until: now + RETURN_MS, failure: null }
  }
  if (record.phase === 'returning') return now < record.until ? record : { ...record, phase: 'over' }
  if (now < record.until + OVERDUE_MS) return record
  const why =
    record.stage === 'off' ? 'it was told to, and kept running' : 'it stood still until it was too late'
  return stayingOn(record, why, now)
}

export const stayingOn = (record: ShutdownRecord, failure: string, now: number): ShutdownRecord => ({
  ...record,
  phase: 'returning',
  until: now + RETURN_MS,
  failure: failure.slice(0, WARNING_MAX),
})
