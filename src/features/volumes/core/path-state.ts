/** Defines what a machine reports about a path, so that core/targets.ts can judge the machine. */

import * as z from 'zod'
import type { Inferred } from '../../../core/base/inferred.ts'
import { type Reason, reasonSchema } from './record.ts'

export const pathStateSchema = z.object({
  path: z.string(),
  /** The path without symlinks. */
  realPath: z.string(),
  /** The device number of the file system that holds the path, or would hold it. */
  device: z.string(),
  /** The path within that file system, which is the same through every bind mount. */
  pathOnDevice: z.string(),
  exists: z.boolean(),
  /** Why the file system cannot keep a volume, or null. */
  diskError: reasonSchema.nullable(),
  isEncrypted: z.boolean(),
  /** The bytes that a standby copy (`backup`), or a restore or move, may still use. */
  room: z.object({ backup: z.number(), restore: z.number() }),
  /** Whether the machine has a standby copy or a seed of a volume at the path. */
  hasStandbyCopy: z.boolean(),
})
export type PathState = Inferred<typeof pathStateSchema>

/** A machine's states by path, or the reason why they are unknown. */
export type MachinePaths = ReadonlyMap<string, PathState> | { readonly error: Reason }

const segmentsOf = (path: string): string[] => path.split('/').filter((name) => name !== '' && name !== '.')

function isNested(a: string, b: string): boolean {
  const other = segmentsOf(b)
  return segmentsOf(a).every((name, index) => name === (other[index] ?? name))
}

/** Whether two paths of a machine name one directory, or one contains the other. Without states, the text decides. */
export function overlaps(a: string, b: string, states: ReadonlyMap<string, PathState> | null): boolean {
  const [first, second] = [states?.get(a), states?.get(b)]
  if (first === undefined || second === undefined) return isNested(a, b)

  return (
    isNested(a, b) ||
    isNested(first.realPath, second.realPath) ||
    (first.device === second.device && isNested(first.pathOnDevice, second.pathOnDevice))
  )
}
