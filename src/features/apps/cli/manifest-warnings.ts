/** Warns about Kubernetes objects that a settings change through `muster config` would delete. */

import { askDaemon } from '../../../cli/framework/ask-daemon.ts'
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
import { wholeApp } from '../manifest-content.ts'
import { inBoth, without } from '../object-identity.ts'
import { unknownPreview } from './charts/preview.ts'
import { installableRelease } from './charts/release.ts'
import { deletionLines, fateOf, lacksHeading, leftoverDeletions, unknownDeletions } from './deletions.ts'
import { readLeftovers } from './manifest-requests.ts'
import { appObjectOf } from './manifest-source.ts'
import { scoped, servedKinds } from './namespace.ts'

export const manifestEffects: Required<CliFeature>['settingsEffects'] = async (
  current,
  desired,
  localManifests,
  options,
  context,
) => {
  const { warnings, atRisk } = await manifestWarnings(
    current,
    desired,
    localManifests,
    context.connect(options),
  )
  const claims = await claimsToBackUp(atRisk, options, context)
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
): Promise<{ warnings: string[]; atRisk: AppObject[] }> {
  const desiredManifests = desired.k3s?.manifests ?? []
  const changedManifests = (current.k3s?.manifests ?? []).filter(
    ({ name, sha256 }) =>
      !desiredManifests.some((manifest) => manifest.name === name && manifest.sha256 === sha256),
  )
  const addedManifests = desiredManifests.filter(
    ({ name }) => !current.k3s?.manifests?.some((manifest) => manifest.name === name),
  )

  const warnings: string[] = []
  const atRisk: AppObject[] = []
  for (const { name } of addedManifests) {
    const hasLeftovers = isKubernetes(current.distribution) && (await readLeftovers(name, client))
    if (hasLeftovers === false) continue
    warnings.push(leftoverDeletions(name, hasLeftovers === true))
    atRisk.push(...wholeApp(name))
  }

  for (const { name, sha256, text, chart } of localManifests) {
    if (chart === undefined || current.k3s?.manifests?.some((manifest) => manifest.sha256 === sha256))
      continue
    const release = await installableRelease({ name, namespace: chart.namespace }, client)
    if (release.rendered === null) continue
    warnings.push(`Helm upgrades the release ${name}, and deletes the objects that its chart no longer has.`)
    atRisk.push(...unknownPreview('', release).atRisk)
    if (release.hasValues && !hasValues(chartOfManifest(name, text)?.values ?? [])) {
      warnings.push(
        `The entry of ${name} has no values, so Helm keeps the previous ones. To reset them, set one value to its default.`,
      )
    }
  }

  if (changedManifests.length === 0) return { warnings, atRisk }
  const kinds = await servedKinds(client)
  const apps = await fetchAppsWithStrays(client)

  const objectsOf = (sha256: string): readonly AppObject[] | null => {
    const text = localManifests.find((manifest) => manifest.sha256 === sha256)?.text
    const parsed = text === undefined ? null : readManifest(Buffer.from(text), '')
    const objects =
      parsed?.kind === 'manifest'
        ? parsed.objects.map(appObjectOf)
        : apps.find((app) => app.sha256 === sha256)?.objects
    return objects?.map((object) => scoped(object, kinds)) ?? null
  }

  const unchangedApps = apps.filter(
    ({ name }) => !changedManifests.some((manifest) => manifest.name === name),
  )
  const deletions = changedManifests.flatMap(({ name, sha256 }) => {
    const oldObjects = objectsOf(sha256)
    const successor = desiredManifests.find((manifest) => manifest.name === name)
    if (successor !== undefined) {
      const newObjects = objectsOf(successor.sha256)
      if (oldObjects === null || newObjects === null) atRisk.push(...(oldObjects ?? wholeApp(name)))
      if (oldObjects === null) return [unknownDeletions(name)]
      if (newObjects === null) {
        return [`Objects that are no longer in the manifest ${name} will be deleted, with their volumes.`]
      }
      const app = apps.find((report) => report.name === name)
      const { deleted, lines } = fateOf(
        without(oldObjects, newObjects),
        app,
        unchangedApps,
        lacksHeading(name),
      )
      atRisk.push(...deleted)
      return lines
    }

    const renamed = addedManifests.find(
      (manifest) =>
        withoutVersionSuffix(manifest.name) === withoutVersionSuffix(name) ||
        inBoth(oldObjects ?? [], objectsOf(manifest.sha256) ?? []).length > 0,
    )
    const renameHint =
      renamed === undefined
        ? []
        : [`If ${renamed.name} is the next version of ${name}, set \`name: ${name}\` in its entry.`]
    if (current.distribution !== 'k0s') {
      return [
        `The manifest ${name} is removed, and k3s leaves its objects. \`muster app remove ${name}\` would delete them.`,
        ...renameHint,
      ]
    }
    atRisk.push(...(oldObjects ?? wholeApp(name)))
    const lines = deletionLines(oldObjects ?? [], unchangedApps)
    return [
      `The manifest ${name} is removed, and k0s deletes its objects${oldObjects === null ? ', with their volumes.' : ':'}`,
      ...lines,
      ...renameHint,
    ]
  })
  return { warnings: [...warnings, ...deletions], atRisk }
}

/** Returns no apps for a daemon that cannot list them. The objects of every manifest then count as unknown. */
async function fetchAppsWithStrays(client: DaemonClient): Promise<readonly AppReport[]> {
  const reply = await askDaemon(() => client.routes(APP_ROUTES).apps({ objects: '1', check: ALL_APPS }))
  if (reply.kind === 'too-old') return []
  if (reply.kind === 'cannot-tell') throw reply.error
  return reply.value
}

const withoutVersionSuffix = (name: string): string => name.replace(/(-v?\d+)+$/, '')
