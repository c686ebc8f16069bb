/**
 * Chooses the failure policy that muster gives to HelmCharts without one, and recognises the files that it has edited.
 * All servers must choose alike, because each compares its own file with the checksum that k3s has applied.
 */
import { readFile } from 'node:fs/promises'
import { releasesWithMissingFeature } from '../../../core/kubernetes/releases.ts'
import { listServerVersions, type StatusDocument } from '../../../core/status/status.ts'
import { nullIfMissing } from '../../base/files/read.ts'

/** With `unknown`, the manifests that need a policy must wait. */
export type ChartPolicy = 'retry' | 'abort' | 'unknown'

export function chooseChartPolicy(status: StatusDocument): ChartPolicy {
  const [oldestK3s] = listServerVersions(status)
  if (oldestK3s === undefined) return 'unknown'
  // `abort` is safe too, but refuses even a corrected chart after a failure.
  return releasesWithMissingFeature('helm-retry', oldestK3s) === null ? 'retry' : 'abort'
}

/** Ends an edited file. It is a YAML document of its own, because a comment would make a JSON document invalid. */
export const editedTrailer = (sha256: string): string =>
  `\n---\n# muster has set the missing failure policies in the manifest ${sha256}\n`

export const isEditedFrom = async (path: string, sha256: string): Promise<boolean> =>
  (await nullIfMissing(readFile(path, 'utf8')))?.endsWith(editedTrailer(sha256)) === true
