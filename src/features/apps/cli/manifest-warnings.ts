/** Warns about Kubernetes objects that a settings change through `muster config` would delete. */

import type { CliFeature } from '../../../cli/framework/context.ts'
import type { LocalManifest } from '../../../config/cluster/manifests.ts'
import { chartOfManifest } from '../../../config/manifest/chart-manifest.ts'
import { hasValues } from '../../../config/manifest/helm-values.ts'
import { readManifest } from '../../../config/manifest/read-manifest.ts'
import type { ClusterSettings } from '../../../core/base/settings.ts'
import { isKubernetes } from '../../../core/base/settings.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { backupLines, claimsToBackUp, withClaimBackups } from '../../volumes/cli/claim-deletion.ts'
import { APP_ROUTES } from '../api.ts'
import { ALL_APPS, type AppObject, type AppReport } from '../app-report.ts'
import { wholeAppPlaceholder } from '../manifest-content.ts'
import { commonObjects, withoutObjects } from '../object-identity.ts'
import { unknownPreview } from './charts/preview.ts'
import { fetchInstallableRelease } from './charts/release.ts'
import {
  deletionLines,
  droppedObjectsHeading,
  leftoverDeletionsWarning,
  predictDeletions,
  unknownDeletionsWarning,
} from './deletions.ts'
import { readLeftovers } from './manifest-requests.ts'
import { toAppObject } from './manifest-source.ts'
import { fetchServedKinds, withEffectiveNamespace } from './namespace.ts'

/** What a change of the manifests may delete, and the warnings that the user must confirm. */
interface ManifestEffect {
  readonly warnings: string[]
  readonly objectsAtRisk: AppObject[]
}

export const manifestEffects: Required<CliFeature>['settingsEffects'] = async (
  current,
  desired,
  localManifests,
  options,
  context,
) => {
  const { warnings, objectsAtRisk } = await manifestWarnings(
    current,
    desired,
    localManifests,
    context.connect(options),
  )
  const claims = await claimsToBackUp(objectsAtRisk, options, context)
  return {
    warnings: [...warnings, ...backupLines(claims, options)],
    protect: (send) => withClaimBackups(claims, options, context, send),
  }
}

/**
 * Warns about Kubernetes objects that would be deleted because the new settings change or remove a manifest.
 * @param localManifests the new manifests that are local files; the content of other new manifests is unknown
 */
export async function manifestWarnings(
  current: ClusterSettings,
  desired: ClusterSettings,
  localManifests: readonly LocalManifest[],
  client: DaemonClient,
): Promise<ManifestEffect> {
  const desiredManifests = desired.k3s?.manifests ?? []
  const changedManifests = (current.k3s?.manifests ?? []).filter(
    ({ name, sha256 }) =>
      !desiredManifests.some((manifest) => manifest.name === name && manifest.sha256 === sha256),
  )
  const addedManifests = desiredManifests.filter(
    ({ name }) => !current.k3s?.manifests?.some((manifest) => manifest.name === name),
  )

  const effects = [
    ...(await leftoverEffects(addedManifests, current, client)),
    ...(await chartUpgradeEffects(localManifests, current, client)),
  ]
  if (changedManifests.length === 0) return mergeEffects(effects)

  const kinds = await fetchServedKinds(client)
  const apps = await fetchAppsWithStrays(client)

  const objectsOf = (sha256: string): readonly AppObject[] | null => {
    const text = localManifests.find((manifest) => manifest.sha256 === sha256)?.text
    const parsed = text === undefined ? null : readManifest(Buffer.from(text), '')
    const objects =
      parsed?.kind === 'manifest'
        ? parsed.objects.map(toAppObject)
        : apps.find((app) => app.sha256 === sha256)?.objects
    return objects?.map((object) => withEffectiveNamespace(object, kinds)) ?? null
  }

  const unchangedApps = apps.filter(
    ({ name }) => !changedManifests.some((manifest) => manifest.name === name),
  )
  for (const { name, sha256 } of changedManifests) {
    const oldObjects = objectsOf(sha256)
    const successor = desiredManifests.find((manifest) => manifest.name === name)
    if (successor !== undefined) {
      const app = apps.find((report) => report.name === name)
      effects.push(updateEffect(name, oldObjects, objectsOf(successor.sha256), app, unchangedApps))
      continue
    }

    effects.push(removalEffect(name, oldObjects, current, unchangedApps))
    const renamed = addedManifests.find(
      (manifest) =>
        withoutVersionSuffix(manifest.name) === withoutVersionSuffix(name) ||
        commonObjects(oldObjects ?? [], objectsOf(manifest.sha256) ?? []).length > 0,
    )
    if (renamed !== undefined) {
      const hint = `If ${renamed.name} is the next version of ${name}, set \`name: ${name}\` in its entry.`
      effects.push({ warnings: [hint], objectsAtRisk: [] })
    }
  }
  return mergeEffects(effects)
}

const mergeEffects = (effects: readonly ManifestEffect[]): ManifestEffect => ({
  warnings: effects.flatMap(({ warnings }) => warnings),
  objectsAtRisk: effects.flatMap(({ objectsAtRisk }) => objectsAtRisk),
})

/** A new manifest deletes the objects that an earlier app with the same name has left behind. */
async function leftoverEffects(
  addedManifests: readonly { readonly name: string }[],
  current: ClusterSettings,
  client: DaemonClient,
): Promise<ManifestEffect[]> {
  const effects: ManifestEffect[] = []
  for (const { name } of addedManifests) {
    const hasLeftovers = isKubernetes(current.distribution) && (await readLeftovers(name, client))
    if (hasLeftovers === false) continue
    effects.push({
      warnings: [leftoverDeletionsWarning(name, hasLeftovers === true)],
      objectsAtRisk: wholeAppPlaceholder(name),
    })
  }
  return effects
}

/** A new or changed chart upgrades the Helm release with its name, if there is one. */
async function chartUpgradeEffects(
  localManifests: readonly LocalManifest[],
  current: ClusterSettings,
  client: DaemonClient,
): Promise<ManifestEffect[]> {
  const effects: ManifestEffect[] = []
  for (const { name, sha256, text, chart } of localManifests) {
    const isUnchanged = current.k3s?.manifests?.some((manifest) => manifest.sha256 === sha256)
    if (chart === undefined || isUnchanged) continue

    const release = await fetchInstallableRelease({ name, namespace: chart.namespace }, client)
    if (release.rendered === null) continue

    const warnings = [
      `Helm upgrades the release ${name}, and deletes the objects that its chart no longer has.`,
    ]
    const objectsAtRisk = [...unknownPreview('', release).objectsAtRisk]
    if (release.hasValues && !hasValues(chartOfManifest(name, text)?.values ?? [])) {
      warnings.push(
        `The entry of ${name} has no values, so Helm keeps the previous ones. To reset them, set one value to its default.`,
      )
    }
    effects.push({ warnings, objectsAtRisk })
  }
  return effects
}

/** A changed manifest deletes the objects that it no longer has. A list of objects is null if it is unknown. */
function updateEffect(
  name: string,
  oldObjects: readonly AppObject[] | null,
  newObjects: readonly AppObject[] | null,
  app: AppReport | undefined,
  unchangedApps: readonly AppReport[],
): ManifestEffect {
  if (oldObjects === null) {
    return { warnings: [unknownDeletionsWarning(name)], objectsAtRisk: wholeAppPlaceholder(name) }
  }
  if (newObjects === null) {
    const warning = `Objects that are no longer in the manifest ${name} will be deleted, with their volumes.`
    return { warnings: [warning], objectsAtRisk: [...oldObjects] }
  }

  const dropped = withoutObjects(oldObjects, newObjects)
  const { deleted, lines } = predictDeletions(dropped, app, unchangedApps, droppedObjectsHeading(name))
  return { warnings: lines, objectsAtRisk: deleted }
}

/** k0s deletes the objects of a removed manifest, but k3s does not. */
function removalEffect(
  name: string,
  oldObjects: readonly AppObject[] | null,
  { distribution }: ClusterSettings,
  unchangedApps: readonly AppReport[],
): ManifestEffect {
  if (distribution !== 'k0s') {
    const warning = `The manifest ${name} is removed, and k3s leaves its objects. \`muster app remove ${name}\` would delete them.`
    return { warnings: [warning], objectsAtRisk: [] }
  }

  const heading = `The manifest ${name} is removed, and k0s deletes its objects${oldObjects === null ? ', with their volumes.' : ':'}`
  return {
    warnings: [heading, ...deletionLines(oldObjects ?? [], unchangedApps)],
    objectsAtRisk: [...(oldObjects ?? wholeAppPlaceholder(name))],
  }
}

const fetchAppsWithStrays = (client: DaemonClient): Promise<readonly AppReport[]> =>
  client.routes(APP_ROUTES).apps({ objects: '1', check: ALL_APPS })

const withoutVersionSuffix = (name: string): string => name.replace(/(-v?\d+)+$/, '')
