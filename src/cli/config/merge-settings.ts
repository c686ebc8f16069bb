/** Merges a user's edit of the settings with the changes that others made while the editor was open. */
import { isDeepStrictEqual } from 'node:util'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { withoutUndefined } from '../../core/base/without-undefined.ts'
import { isRecord } from '../../host/base/files/json.ts'
import { CliError } from '../framework/errors.ts'

/** @throws CliError if both sides changed the same value or list in different ways */
export const mergeSettings = (
  base: ClusterSettings,
  ours: ClusterSettings,
  theirs: ClusterSettings,
): ClusterSettings => threeWayMerge(base, ours, theirs) as ClusterSettings

function threeWayMerge(base: unknown, ours: unknown, theirs: unknown): unknown {
  if (isDeepStrictEqual(ours, base)) return theirs
  if (isDeepStrictEqual(theirs, base) || isDeepStrictEqual(theirs, ours)) return ours
  if (!isRecord(base) || !isRecord(ours) || !isRecord(theirs)) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      'somebody else changed the same setting in the meantime',
      'see `muster history`, and run `muster config edit` again',
    )
  }

  const names = Object.keys({ ...ours, ...theirs })
  return withoutUndefined(
    Object.fromEntries(names.map((name) => [name, threeWayMerge(base[name], ours[name], theirs[name])])),
  )
}
