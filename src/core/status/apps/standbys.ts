/** Describes the standbys of the claims with the failover annotation, for the status. */
import * as z from 'zod'
import { durationText } from '../../base/duration-text.ts'
import type { Inferred } from '../../base/inferred.ts'

export const standbyStatusSchema = z.object({
  claim: z.string().max(512),
  standby: z.string().max(253).nullable(),
  /** The time since the standby's copy last equalled the volume, or null if that is unknown. */
  copyAgeMs: z.number().nullable(),
  /** Why a failover would not succeed now, or null if it would. */
  risk: z.string().max(4_096).nullable(),
  /** Describes a failover or handover that is expected or under way, as in "is failing over to rack-2". */
  transition: z.string().max(1_024).optional(),
})
export type StandbyStatus = Inferred<typeof standbyStatusSchema>

/** The most claims that a status reports. Those at risk come first. */
export const STANDBYS_MAX = 256
const RISK_LENGTH_MAX = 500

export const reportedStandbys = (standbys: readonly StandbyStatus[]): StandbyStatus[] =>
  standbys
    .toSorted((a, b) => Number(a.risk === null) - Number(b.risk === null))
    .slice(0, STANDBYS_MAX)
    .map((status) => ({ ...status, risk: status.risk?.slice(0, RISK_LENGTH_MAX) ?? null }))

/** Formats a claim's standby, as in "rack-2, copy 4 s old". */
export function standbyText({ standby, copyAgeMs }: StandbyStatus): string {
  if (standby === null) return 'none'
  return `${standby}, ${copyAgeMs === null ? 'age of the copy unknown' : `copy ${durationText(copyAgeMs)} old`}`
}

export const standbyRisks = (standbys: readonly StandbyStatus[]): string[] =>
  standbys.flatMap(({ claim, risk, transition }) => {
    if (transition !== undefined) return `${claim} ${transition}`
    return risk === null ? [] : `${claim} would not fail over now: ${risk}`
  })
