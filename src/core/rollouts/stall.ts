/**
 * Decides whether a rollout has stalled (rule 38 of docs/protocol.md). The rule knows nothing about what a rollout can
 * wait for. It measures, on the leader's monotonic clock, how long no machine has come further than it has been before.
 */
import * as z from 'zod'
import type { Millis, NodeId } from '../base/ids.ts'
import { countSchema } from '../base/record.ts'

/** Longer than the waits that end by themselves, such as a drain followed by the wait for the apps. */
export const STALL_LIMIT_MS = 20 * 60_000
export const STALL_REASON_LENGTH_MAX = 400

/** What the leader tells the members about a rollout without progress, so that the next leader can continue counting. */
export const idleRolloutSchema = z.object({
  kind: z.string().max(32),
  number: countSchema,
  idleMs: countSchema,
  /** Set if the rollout has stalled. `at` is Unix time in milliseconds, and gives the alert one ID on all members. */
  stall: z.object({ at: countSchema, reason: z.string().max(STALL_REASON_LENGTH_MAX) }).optional(),
})
export type IdleRollout = z.infer<typeof idleRolloutSchema>

export interface ProgressSample {
  /** How far each machine has come. Higher is further. A machine whose position is unknown is left out. */
  readonly positions: ReadonlyMap<NodeId, number>
  /** Whether a download is advancing while a machine still lacks its files. */
  readonly isDownloading: boolean
  /** Whether the rollout waits for a maintenance window, or for a shutdown to end. That time does not count. */
  readonly isSuspended: boolean
  /** The time that the running step may take, or 0 between steps. */
  readonly stepTimeoutMs: number
}

export interface ProgressClock {
  readonly sampledAt: Millis
  /** The furthest position of each machine. A step that is cancelled and starts again is therefore no progress. */
  readonly furthest: ReadonlyMap<NodeId, number>
  readonly idleMs: number
  readonly isStalled: boolean
}

/** Starts a clock at zero, or at the time that the previous leader announced. */
export const startProgressClock = (now: Millis, inherited: IdleRollout | undefined): ProgressClock => ({
  sampledAt: now,
  furthest: new Map(),
  idleMs: inherited?.idleMs ?? 0,
  isStalled: inherited?.stall !== undefined,
})

export function advanceProgressClock(
  clock: ProgressClock,
  sample: ProgressSample,
  now: Millis,
): ProgressClock {
  const furthest = new Map(clock.furthest)
  let hasProgressed = sample.isDownloading
  for (const [id, position] of sample.positions) {
    // A machine's first position is no progress, because it may only be new to this leader.
    const previous = furthest.get(id) ?? position
    if (position > previous) hasProgressed = true
    furthest.set(id, Math.max(previous, position))
  }
  if (hasProgressed) return { sampledAt: now, furthest, idleMs: 0, isStalled: false }
  if (sample.isSuspended) return { ...clock, sampledAt: now, furthest }

  const idleMs = clock.idleMs + (now - clock.sampledAt)
  // A step that exceeds its timeout halts the rollout, which has its own alert. Only if changes of the leader keep
  // restarting that timeout does the step count as stalled.
  const limitMs = STALL_LIMIT_MS + sample.stepTimeoutMs
  return { sampledAt: now, furthest, idleMs, isStalled: clock.isStalled || idleMs >= limitMs }
}
