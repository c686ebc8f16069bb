/** Describes the directories that hold a volume's data, but that no app uses. */

import * as z from 'zod'
import type { Inferred } from '../../../core/base/inferred.ts'
import { isEmptySpan, writeSpanSchema, writeSpanText } from '../../../core/base/write-span.ts'

/** The name that the local-path provisioner gives a directory: `VOLUME_NAMESPACE_CLAIM`. */
const PROVISIONED_NAME = /^pvc-[^_/]+_([a-z0-9-]+)_([a-z0-9.-]+)$/
export const QUARANTINE_SUFFIX = /\.aside-(\d{8}T\d{6}\.\d{3}Z)$/

export const directorySchema = z.object({
  machine: z.string().max(253),
  path: z.string().startsWith('/').max(4_200),
})
export type Directory = Inferred<typeof directorySchema>

/** Why a directory no longer is its volume's data. */
export const originSchema = z.object({
  reason: z
    .enum([
      /** The original of a move or handover that has copied all its writes. */
      'move',
      /** The directory of a machine whose volume has failed over. */
      'failover',
      /** The data that a restore has replaced, or that was at the target path of a move. */
      'replaced',
      /** A standby's copy, or the original of a handover, for which no newer copy was confirmed. */
      'standby',
      'unknown',
    ])
    .catch('unknown'),
  /** For a failover: the writes that the standby's copy may have lacked. Absent if that is unknown. */
  lostWrites: writeSpanSchema.optional(),
})
export type Origin = Inferred<typeof originSchema>
export const UNKNOWN_ORIGIN: Origin = { reason: 'unknown' }

/** Whether all writes in a directory are known to have reached another one. */
export const isHarmless = ({ reason }: Origin): boolean => reason === 'move'

const ORIGIN_TEXT: Readonly<Record<Origin['reason'], string>> = {
  move: 'original of a completed move',
  failover: 'left by a failover',
  replaced: 'replaced by a restore or move',
  standby: 'last copy on a standby',
  unknown: 'reason unknown',
}

export function originText(origin: Origin): string {
  const { reason, lostWrites } = origin
  if (isHarmless(origin)) return `${ORIGIN_TEXT[reason]}; no write was lost`
  // Only the directory's machine could have known whether an operator has run the app there since.
  if (lostWrites !== undefined && isEmptySpan(lostWrites)) {
    return `${ORIGIN_TEXT[reason]}; no write was lost, unless \`muster volume run\` has let the app write to it`
  }
  const writes = lostWrites === undefined ? 'writes' : `writes ${writeSpanText(lostWrites)}`
  return `${ORIGIN_TEXT[reason]}; may have ${writes} that exist nowhere else`
}

export const volumeCopySchema = directorySchema.extend({
  /** Present for a set-aside directory. */
  origin: originSchema.optional(),
  /** Present for a set-aside directory. False if it may have writes that exist nowhere else. */
  isHarmless: z.boolean().optional(),
  /** The disk space in use. Absent if the request was brief. */
  bytes: z.number().optional(),
  /** The claim whose data this is, if that is known. */
  claim: z.string().optional(),
})
export type VolumeCopy = Inferred<typeof volumeCopySchema>

export const isSameDirectory = (a: Directory, b: Directory): boolean =>
  a.machine === b.machine && a.path === b.path

/** Returns the claim that a provisioned directory is named after, or null. */
export function claimOfDirectoryName(name: string): string | null {
  const [, namespace, claim] = PROVISIONED_NAME.exec(name.replace(QUARANTINE_SUFFIX, '')) ?? []
  return claim === undefined ? null : `${namespace}/${claim}`
}
