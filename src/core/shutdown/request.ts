/**
 * Defines the request to power off the cluster, and each machine's record of it. Each reachable machine powers off
 * once, before the deadline (rule 15 of docs/protocol.md).
 *
 * Servers send the request to all members directly, instead of adding it to the plan. A shutdown on UPS power cannot
 * wait for a quorum, and a request in the plan would still be there after the next boot.
 *
 *     none ─▶ going ══boot══▶ returning ─▶ over
 *               └──it stays on──▶┘
 *
 * Times are uptimes in milliseconds. A request carries the receiver's boot ID and a deadline in the receiver's uptime,
 * so it has no effect after a reboot, or on a machine that was frozen past the deadline.
 */
import * as z from 'zod'
import type { Inferred } from '../base/inferred.ts'

export const SHUTDOWN_TIMEOUT_MIN_MS = 10_000
export const SHUTDOWN_TIMEOUT_MAX_MS = 3_600_000
/** A machine that is still running this long after the shutdown deadline abandons the shutdown. */
export const SHUTDOWN_OVERDUE_AFTER_MS = 60_000
/** How long to wait for all machines after a shutdown. This allows for manual power-on and slow firmware. */
export const SHUTDOWN_RETURN_TIMEOUT_MS = 10 * 60_000
/**
 * The maximum number of request IDs stored for one cluster shutdown. In a power cut, each server may send a request.
 */
const REQUEST_IDS_MAX = 16

export const stageSchema = z.enum(['announce', 'apps', 'agents', 'backup', 'servers', 'off'])
export type ShutdownStage = z.infer<typeof stageSchema>

export const hasReachedStage = (stage: ShutdownStage, targetStage: ShutdownStage): boolean =>
  stageSchema.options.indexOf(stage) >= stageSchema.options.indexOf(targetStage)

export const SHUTDOWN_WARNING_LENGTH_MAX = 300
const warningSchema = z.string().max(SHUTDOWN_WARNING_LENGTH_MAX).nullable()
/** Warnings for the operator from stopping the apps and from taking the final backup. */
export const warningsSchema = z.object({ apps: warningSchema, backup: warningSchema })

export const timeoutSchema = z.number().int().min(SHUTDOWN_TIMEOUT_MIN_MS).max(SHUTDOWN_TIMEOUT_MAX_MS)

export const shutdownRequestMessageSchema = z.object({
  ids: z.array(z.string().max(36)).max(REQUEST_IDS_MAX).readonly(),
  who: z.string().max(64),
  why: z.string().max(256).nullable(),
  /** The receiver's boot ID. */
  boot: z.string().max(64),
  /** The deadline, as the receiver's uptime. */
  until: z.number(),
  timeoutMs: timeoutSchema,
  stage: stageSchema,
  /** The warnings to show to the operator. */
  remarks: warningsSchema,
})
export type ShutdownRequestMessage = Inferred<typeof shutdownRequestMessageSchema>

export const shutdownRecordSchema = shutdownRequestMessageSchema.extend({
  /**
   * The phase of a cluster shutdown on this machine. `going`: the machine is preparing to power off. `returning`: it is
   * running again, and waits for the other machines up to the deadline `until`. `over`: normal operation has resumed.
   */
  phase: z.enum(['going', 'returning', 'over']),
  /** The IDs of the members that were running when the shutdown began. */
  expected: z.array(z.string()),
  /** Why this machine did not power off. */
  failure: z.string().nullable(),
})
export type ShutdownRecord = Inferred<typeof shutdownRecordSchema>

/**
 * Whether the cluster is powering off (`going`) or starting up after a shutdown (`returning`). In both phases, the node
 * suspends server replacement, failover, rollouts and alerts.
 */
export type ShutdownHold = 'going' | 'returning' | null

export const shutdownHoldOf = (record: ShutdownRecord | null): ShutdownHold =>
  record === null || record.phase === 'over' ? null : record.phase

export interface Uptime {
  readonly boot: string
  readonly now: number
}

/** Merges a received shutdown request into this machine's shutdown state. `aliveIds` lists the running members. */
export function mergeShutdownRequest(
  record: ShutdownRecord | null,
  request: ShutdownRequestMessage,
  { boot, now }: Uptime,
  aliveIds: readonly string[],
): ShutdownRecord | null {
  if (request.boot !== boot || now >= request.until) return record

  // Catch up with the sender's progress in the cluster shutdown, but stop short of powering off. A server must first
  // forward the shutdown request to the other machines.
  const stage = request.stage === 'off' ? 'servers' : request.stage
  const newIds = request.ids.filter((id) => record?.ids.includes(id) !== true)
  if (record?.phase !== 'going') {
    return newIds.length === 0
      ? record
      : { ...request, stage, phase: 'going', expected: aliveIds, failure: null }
  }

  // Only a new shutdown request may bring the power-off deadline forward. Each forwarded copy of a known request has a
  // slightly earlier deadline, so accepting copies would keep shortening the time.
  const { until, timeoutMs } = newIds.length > 0 && request.until < record.until ? request : record
  return {
    ...record,
    until,
    timeoutMs,
    ids: [...record.ids, ...newIds].slice(0, REQUEST_IDS_MAX),
    stage: hasReachedStage(record.stage, stage) ? record.stage : stage,
    remarks: {
      apps: record.remarks.apps ?? request.remarks.apps,
      backup: record.remarks.backup ?? request.remarks.backup,
    },
  }
}

/** Updates this machine's shutdown phase after a reboot or an expired deadline. */
export function advanceShutdownRecord(record: ShutdownRecord, { boot, now }: Uptime): ShutdownRecord {
  if (record.phase === 'over') return record

  if (record.boot !== boot) {
    // If the machine rebooted in the middle of a cluster shutdown, forget the IDs of the shutdown requests. Otherwise
    // it would ignore a repeated request as a duplicate, and stay powered on.
    const ids = record.stage === 'off' ? record.ids : []
    return {
      ...record,
      ids,
      phase: 'returning',
      boot,
      until: now + SHUTDOWN_RETURN_TIMEOUT_MS,
      failure: null,
    }
  }

  if (record.phase === 'returning') return now < record.until ? record : { ...record, phase: 'over' }
  if (now < record.until + SHUTDOWN_OVERDUE_AFTER_MS) return record

  const failure =
    record.stage === 'off'
      ? 'it kept running after the power-off call'
      : 'it was frozen until it was too late'
  return markShutdownFailed(record, failure, now)
}

export const markShutdownFailed = (record: ShutdownRecord, failure: string, now: number): ShutdownRecord => ({
  ...record,
  phase: 'returning',
  until: now + SHUTDOWN_RETURN_TIMEOUT_MS,
  failure: failure.slice(0, SHUTDOWN_WARNING_LENGTH_MAX),
})
