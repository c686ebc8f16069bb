/** Describes how a restore changes the cluster's manifests, for the confirmation prompt. */

import type { Manifest } from '../../../core/kubernetes/settings.ts'
import type { TakeoverDocument } from '../api.ts'

const formatNames = (manifests: readonly Manifest[]): string => manifests.map(({ name }) => name).join(', ')

/** Describes how restoring a backup changes the cluster's manifests. `keepsManifests` is the --keep-manifests flag. */
export function manifestsText(
  { manifests, isKnown, present: currentManifests }: TakeoverDocument,
  keepsManifests: boolean,
): string[] {
  const findCurrent = ({ name }: Manifest): Manifest | undefined =>
    currentManifests.find((manifest) => manifest.name === name)

  // These manifests exist now too, but with different content.
  const changed = manifests.filter(
    (manifest) => ![undefined, manifest.sha256].includes(findCurrent(manifest)?.sha256),
  )
  const added = manifests.filter((manifest) => findCurrent(manifest) === undefined)
  const dropped = currentManifests.filter(({ name }) => !manifests.some((manifest) => manifest.name === name))

  if (keepsManifests) {
    const mismatched = [...changed, ...dropped]
    if (mismatched.length === 0) return []
    return [
      `warning: ${formatNames(mismatched)} will be applied to the restored data, which may have been created by a different manifest version. Restored objects that are not in the current manifests are deleted, with their volumes`,
    ]
  }

  if (!isKnown && dropped.length > 0) {
    return [
      `this backup does not contain its manifests, and applying different versions could delete restored objects and their volumes. So muster stops applying ${formatNames(dropped)}. The restored objects are kept. After the restore, run \`muster app apply FILE\` with manifests that are at least as new as the backup`,
    ]
  }

  return [
    ...(changed.length === 0
      ? []
      : [`manifests that become what they were at the backup: ${formatNames(changed)}`]),
    ...(added.length === 0 ? [] : [`manifests that come back with the backup: ${formatNames(added)}`]),
    ...(dropped.length === 0
      ? []
      : [
          `manifests that the backup does not have, and muster stops applying: ${formatNames(dropped)}. \`muster app apply FILE\` adds them again afterwards`,
        ]),
  ]
}
