/**
 * Decides when a machine may delete or overwrite a standby copy, or the original of a handover: only when a newer,
 * complete copy is known to exist (rule 41 of docs/protocol.md).
 *
 * A machine that answers may have lost its disk, and its app may then run on an empty directory. So each copy names its
 * *source*, which is one directory in one pairing. Each volume's directory has an *ancestry*: the sources from which its
 * data descends, oldest first. A failover or handover passes the ancestry on. Any other directory starts with none.
 */

import * as z from 'zod'
import type { Inferred } from '../../../core/base/inferred.ts'

/** The number of sources that a directory remembers. An older copy is set aside instead of deleted. */
export const ANCESTRY_MAX = 32
/** How long a copy may lack a successor before it is set aside. It outlasts a reboot, and a disk that is mounted late. */
export const SET_ASIDE_AFTER_MS = 5 * 60_000

/** A source is `PAIRING DIRECTORY_ID`. muster 0.10.0 stored only the pairing. */
const sourceSchema = z.string().min(1).max(320)
export const ancestrySchema = z.array(sourceSchema).max(ANCESTRY_MAX)
export type Ancestry = Inferred<typeof ancestrySchema>

export const storedCopySchema = z.object({
  path: z.string().startsWith('/').max(4_096),
  /** Null if the machine has only leftovers, such as an incomplete pass. */
  source: sourceSchema.nullable(),
})
export type StoredCopy = Inferred<typeof storedCopySchema>

/** A volume's directory that has the same path as a copy, as its machine has just confirmed it. */
export const successorSchema = z.object({
  ancestry: ancestrySchema,
  /** True if the claim has the failover annotation, but no standby with a current copy. */
  awaitsStandby: z.boolean(),
})
export type Successor = Inferred<typeof successorSchema>

/** Whether a directory with this ancestry has all the data of a copy, or newer data. */
export const supersedes = (ancestry: Ancestry, source: string | null): boolean =>
  source === null || ancestry.some((entry) => entry === source || entry.startsWith(`${source} `))

export const hasSuccessor = ({ source }: StoredCopy, successors: readonly Successor[]): boolean =>
  source === null || successors.some(({ ancestry }) => supersedes(ancestry, source))

export interface CopyFacts {
  readonly copy: StoredCopy
  readonly successors: readonly Successor[]
  /** Whether the machine is still the standby of the copy's path. */
  readonly isPaired: boolean
  /** How long the copy has had no successor. */
  readonly unconfirmedMs: number
}

/** Decides about a copy that no failover can use now. */
export function judgeCopy({
  copy,
  successors,
  isPaired,
  unconfirmedMs,
}: CopyFacts): 'keep' | 'delete' | 'set-aside' {
  if (!hasSuccessor(copy, successors)) return unconfirmedMs >= SET_ASIDE_AFTER_MS ? 'set-aside' : 'keep'

  // Until another standby has a copy, this one is the best protection against the loss of the volume's disk.
  const isNeeded = successors.some(
    ({ ancestry, awaitsStandby }) => awaitsStandby && supersedes(ancestry, copy.source),
  )
  return isPaired || isNeeded ? 'keep' : 'delete'
}
