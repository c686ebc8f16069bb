/** Describes the failovers that have happened, for the cluster's history and its alerts. */

import * as z from 'zod'
import { compareText } from '../../../core/base/ids.ts'
import type { Inferred } from '../../../core/base/inferred.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import { isEmptySpan, writeSpanSchema, writeSpanText } from '../../../core/base/write-span.ts'
import { HISTORY_MAX } from '../../../core/plan/plan.ts'
import { FAILOVER_CAUSE, type FeatureHistoryEntry } from '../../../core/status/feature-history.ts'
import type { Pairing } from './pairing.ts'
import { isPaired } from './pairing-actions.ts'
import type { LocalVolume } from './record.ts'

const failoverSchema = z.object({
  /** The ID of the pairing. A pairing fails over at most once. */
  id: z.uuid(),
  /** The plan's index when the leader recorded the failover. */
  index: z.int().min(0),
  /** The leader's time at that moment. It is only displayed. */
  at: writeSpanSchema.shape.from,
  /** The names of the claims, as one text. */
  claims: z.string().max(2_048),
  primary: z.object({ id: z.string().max(128), name: z.string().max(253) }),
  standby: z.string().max(253),
  /** Absent if the standby could not tell. */
  lostWrites: writeSpanSchema.optional(),
})
export type Failover = Inferred<typeof failoverSchema>
export const failoversSchema = z.array(failoverSchema).max(HISTORY_MAX)

/** A failover counts once a volume is on the standby. Until then, it can still end with the primary's return. */
export const hasFailedOver = (pairing: Pairing, volumes: readonly LocalVolume[]): boolean =>
  pairing.move === 'failover' &&
  volumes.some((volume) => isPaired(pairing, volume) && volume.machine === pairing.standby.name)

export const toFailover = (pairing: Pairing, index: number, at: number): Failover => ({
  id: pairing.id,
  index,
  at,
  claims: joinNames(pairing.volumes.map(({ claim }) => claim)),
  primary: pairing.primary,
  standby: pairing.standby.name,
  lostWrites: pairing.lostWrites,
})

/** Returns the newest failovers of both lists, in an order on which all machines agree. */
export function mergeFailovers(known: readonly Failover[], received: readonly Failover[]): Failover[] {
  const added = received.filter(({ id }) => !known.some((failover) => failover.id === id))
  return [...known, ...added]
    .sort((a, b) => a.index - b.index || a.at - b.at || compareText(a.id, b.id))
    .slice(-HISTORY_MAX)
}

function lossText({ primary: { name }, lostWrites }: Failover): string {
  if (lostWrites === undefined)
    return `the last writes may be only on ${name}, and muster cannot tell since when`
  return isEmptySpan(lostWrites)
    ? `${name} had shut down cleanly, and no write was lost`
    : `the writes ${writeSpanText(lostWrites)} may be only on ${name}`
}

export function toHistoryEntry(failover: Failover): FeatureHistoryEntry {
  const { id, index, at, claims, primary, standby } = failover
  return {
    id,
    index,
    at: new Date(at).toISOString(),
    cause: FAILOVER_CAUSE,
    node: primary.id,
    name: primary.name,
    text: `${claims} failed over to ${standby}; ${lossText(failover)}`,
    by: null,
  }
}
