/** Describes the directories that hold a volume's data, but that no app uses. */

import * as z from 'zod'
import type { Inferred } from '../../../core/base/inferred.ts'

/** The name that the local-path provisioner gives a directory: `VOLUME_NAMESPACE_CLAIM`. */
const PROVISIONED_NAME = /^pvc-[^_/]+_([a-z0-9-]+)_([a-z0-9.-]+)$/
export const QUARANTINE_SUFFIX = /\.aside-(\d{8}T\d{6}\.\d{3}Z)$/

export const directorySchema = z.object({
  machine: z.string().max(253),
  path: z.string().startsWith('/').max(4_200),
})
export type Directory = Inferred<typeof directorySchema>

export const volumeCopySchema = directorySchema.extend({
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
