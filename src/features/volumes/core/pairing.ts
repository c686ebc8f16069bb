/**
 * Defines a *pairing*, and the lease that keeps its volumes from having two writers (rule 40 of docs/protocol.md).
 *
 * A pairing joins the *primary*, which is the machine with a pod's volumes, to the *standby*, which has a recent copy of
 * them. The primary runs the pod only while the standby renews its lease, or once Kubernetes no longer lists the pairing.
 */

import * as z from 'zod'
import type { Inferred } from '../../../core/base/inferred.ts'
import { type WriteSpan, writeSpanSchema } from '../../../core/base/write-span.ts'
import { claimSchema } from './record.ts'

export const RENEW_INTERVAL_MS = 3_000
export const RENEW_TIMEOUT_MS = 4_000
/** How long the primary may run the pods after it has sent a renewal that was granted. It outlasts a restart of muster. */
export const LEASE_MS = 30_000
/** How long the standby waits after its last grant. The margin covers the fence's delay and clocks of different speeds. */
export const TAKEOVER_AFTER_MS = LEASE_MS + 5_000
/**
 * The wait of a standby that has granted nothing since it started. After a power cut of the whole site, a primary that
 * boots slowly should keep its volumes, because it has the newest writes.
 */
export const TAKEOVER_AFTER_START_MS = 5 * 60_000
/** How long the primary goes without a grant before it asks the servers to end the pairing. */
export const END_AFTER_MS = 10_000
/**
 * The interval shares no rhythm with probes every 5, 10, 15, 20, 30 or 60 seconds. Three consecutive probes then span at
 * least 4.8 s of the cycle, so a pause of up to 5 s never fails them all.
 */
export const COPY_INTERVAL_MS = 12_600
/** With the time until the next renewal, this limits the writes that a failover lacks to 30 seconds. */
export const COPY_AGE_MAX_MS = 27_000

const memberSchema = z.object({ id: z.string().max(128), name: z.string().max(253) })
const pairedVolumeSchema = z.object({ claim: claimSchema, path: z.string().startsWith('/').max(4_096) })

export const pairingSchema = z.object({
  id: z.uuid(),
  cluster: z.string(),
  /** The datastore's epoch. A pairing that a restore has brought back may have ended since, so it no longer counts. */
  epoch: z.int().min(0),
  primary: memberSchema,
  standby: memberSchema,
  volumes: z.array(pairedVolumeSchema).min(1).max(256),
  /** The longest pause of the pods for one copy. */
  pauseMs: z.number(),
  /**
   * Set once the leader has begun to move the volumes to the standby. A `failover` uses the standby's copy as it is,
   * and a `handover` first sends the primary's last writes.
   */
  move: z.enum(['failover', 'handover']).nullable(),
  /** Set with a failover: the writes that the standby's copy may lack. Absent if that is unknown. */
  lostWrites: writeSpanSchema.optional(),
})
export type Pairing = Inferred<typeof pairingSchema>
export type PairingMove = NonNullable<Pairing['move']>

export const pathsOf = ({ volumes }: Pairing): string[] => volumes.map(({ path }) => path)

/** In a handover, muster 0.10.0 sends each volume's last writes separately. If it is interrupted, the copies can be of two moments. */
export const mayHaveMixedCopies = ({ move, volumes }: Pairing): boolean =>
  move === 'handover' && volumes.length > 1

/** A primary's request for a lease. */
export const renewalSchema = z.object({
  id: z.string().max(64),
  /** Whether the copy is recent enough for a failover. That implies `hasFence`. */
  isCurrent: z.boolean(),
  /** Whether the primary's pods stop without a lease. */
  hasFence: z.boolean().optional(),
  /** The time since a current copy last equalled the volumes. */
  copyAgeMs: z.number().min(0).max(COPY_AGE_MAX_MS).optional(),
  /** True if the primary is shutting down, has sent all writes, and has closed its fence. */
  isFinal: z.boolean().optional(),
})
export type Renewal = Inferred<typeof renewalSchema>

/** What the standby stores about a pairing. */
export const grantSchema = z.object({
  pairing: pairingSchema,
  /** Whether the primary's last renewal said that the copy is recent enough for a failover. */
  isCurrent: z.boolean(),
  /** What the primary's last renewal said about its fence and its shutdown. */
  hasFence: z.boolean().optional(),
  isFinal: z.boolean().optional(),
  /** True once the standby has promised to grant no more leases. It does so only after the last lease has ended. */
  isTaken: z.boolean(),
  /** Set with that promise: the writes that the copy may lack. Absent if that is unknown. */
  lostWrites: writeSpanSchema.optional(),
})
export type Grant = Inferred<typeof grantSchema>

/** What the primary stores about a pairing. */
export const tenureSchema = z.object({
  pairing: pairingSchema,
  /** True after `muster volume run`, which lets the pods run without a lease. */
  isForced: z.boolean(),
})
export type Tenure = Inferred<typeof tenureSchema>

/** The primary's view of a pairing. */
export const primaryReportSchema = z.object({
  id: z.string(),
  /** The time since the standby's copy last equalled the volumes, or null if that is unknown. */
  copyAgeMs: z.number().nullable(),
  /** Whether the standby has recently granted a lease, and was then told that its copy is current. */
  isProtected: z.boolean(),
  /** Why the last copy or renewal failed. */
  error: z.string().max(2_048).nullable(),
})
export type PrimaryReport = Inferred<typeof primaryReportSchema>

/** `leased` means that the primary may still write. */
export const takeoverSchema = z.enum(['taken', 'leased', 'outdated'])
export type Takeover = z.infer<typeof takeoverSchema>

/** `unfenced` means that the end of the lease would not stop the primary's pods. */
export const revocationSchema = z.enum(['revoked', 'leased', 'unfenced'])
export type Revocation = z.infer<typeof revocationSchema>

/** Durations on the standby's monotonic clock. `sinceGrantMs` is null if it has granted nothing since it started. */
export interface GrantAge {
  readonly sinceGrantMs: number | null
  readonly sinceStartMs: number
}

/** Decides whether the standby may take the volumes over. */
export function judgeTakeover(
  { isCurrent, isTaken }: Grant,
  { sinceGrantMs, sinceStartMs }: GrantAge,
): Takeover {
  const hasExpired =
    sinceGrantMs === null ? sinceStartMs >= TAKEOVER_AFTER_START_MS : sinceGrantMs >= TAKEOVER_AFTER_MS
  if (!isTaken && !hasExpired) return 'leased'
  return isCurrent ? 'taken' : 'outdated'
}

/** Decides whether the standby can promise a restore that the primary no longer writes. The copy's age is irrelevant. */
export function judgeRevocation(
  { isCurrent, hasFence = isCurrent, isTaken }: Grant,
  age: GrantAge,
): Revocation {
  if (!hasFence) return 'unfenced'
  return isTaken || (age.sinceGrantMs ?? age.sinceStartMs) >= TAKEOVER_AFTER_MS ? 'revoked' : 'leased'
}

/**
 * Returns the span of the writes that a current copy may lack, by the standby's clock. The span is empty after a final
 * renewal. Both ends have a margin for the renewal's delay and for clocks of different speeds.
 */
export function lostWritesAfter(
  { copyAgeMs = COPY_AGE_MAX_MS, isFinal }: Renewal,
  grantedAt: number,
): WriteSpan {
  const at = Math.max(0, Math.round(grantedAt))
  if (isFinal) return { from: at, to: at }
  return {
    from: Math.max(0, at - Math.ceil(1.1 * (copyAgeMs + RENEW_TIMEOUT_MS))),
    to: at + TAKEOVER_AFTER_MS,
  }
}
