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
  wanted,
  brought,
  options,
  context,
) => {
  const { warnings, atRisk } = await manifestWarnings(current, wanted, brought, context.connect(options))
  const claims = await claimsToBackUp(atRisk, options, context)
  return {
    warnings: [...warnings, ...backupLines(claims, options)],
    protect: (send) => withClaimBackups(claims, options, context, send),
  }
}

/**
 * Warns about Kubernetes objects that would be deleted because the new settings change or remove a manifest.
 * @param brought the new manifests that are local files; the content of other new manifests is unknown
 */
export async function manifestWarnings(
  current: ClusterSettings,
  wanted: ClusterSettings,
  brought: readonly LocalManifest[],
  client: DaemonClient,
): Promise<{ warnings: string[]; atRisk: AppObject[] }> {
  const next = wanted.k3s?.manifests ?? []
  const changed = (current.k3s?.manifests ?? []).filter(
    ({ name, sha256 }) => !next.some((each) => each.name === name && each.sha256 === sha256),
  )
  const added = next.filter(({ name }) => !current.k3s?.manifests?.some((each) => each.name === name))
  const warnings: string[] = []
  const atRisk: AppObject[] = []
  for (const { name } of added) {
    const hasLeftovers = isKubernetes(current.distribution) && (await readLeftovers(name, client))
    if (hasLeftovers === false) continue
    warnings.push(leftoverDeletions(name, hasLeftovers === true))
    atRisk.push(...wholeApp(name))
  }
  for (const { name, sha256, text, chart } of brought) {
    if (chart === undefined || current.k3s?.manifests?.some((each) => each.sha256 === sha256)) continue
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
  if (changed.length === 0) return { warnings, atRisk }
  const kinds = await servedKinds(client)
  const apps = await checkedApps(client)

  const objectsOf = (sha256: string): readonly AppObject[] | null => {
    const text = brought.find((each) => each.sha256 === sha256)?.text
    const reading = text === undefined ? null : readManifest(Buffer.from(text), '')
    const objects =
      reading?.kind === 'manifest'
        ? reading.objects.map(appObjectOf)
        : apps.find((app) => app.sha256 === sha256)?.objects
    return objects?.map((object) => scoped(object, kinds)) ?? null
  }

  const staying = apps.filter(({ name }) => !changed.some((each) => each.name === name))
  const deletions = changed.flatMap(({ name, sha256 }) => {
    const before = objectsOf(sha256)
    const successor = next.find((each) => each.name === name)
    if (successor !== undefined) {
      const after = objectsOf(successor.sha256)
      if (before === null || after === null) atRisk.push(...(before ?? wholeApp(name)))
      if (before === null) return [unknownDeletions(name)]
      if (after === null) {
        return [`Objects that are no longer in the manifest ${name} will be deleted, with their volumes.`]
      }
      const app = apps.find((each) => each.name === name)
      const { deleted, lines } = fateOf(without(before, after), app, staying, lacksHeading(name))
      atRisk.push(...deleted)
      return lines
    }
    const renamed = added.find(
      (each) =>
        stemOf(each.name) === stemOf(name) || inBoth(before ?? [], objectsOf(each.sha256) ?? []).length > 0,
    )
    const keep =
      renamed === undefined
        ? []
        : [`If ${renamed.name} is the next version of ${name}, set \`name: ${name}\` in its entry.`]
    if (current.distribution !== 'k0s') {
      return [
        `The manifest ${name} is removed, and k3s leaves its objects. \`muster app remove ${name}\` would delete them.`,
        ...keep,
      ]
    }
    atRisk.push(...(before ?? wholeApp(name)))
    const lines = deletionLines(before ?? [], staying)
    return [
      `The manifest ${name} is removed, and k0s deletes its objects${before === null ? ', with their volumes.' : ':'}`,
      ...lines,
      ...keep,
    ]
  })
  return { warnings: [...warnings, ...deletions], atRisk }
}

/** Returns no apps for a daemon that cannot list them. The objects of every manifest then count as unknown. */
async function checkedApps(client: DaemonClient): Promise<readonly AppReport[]> {
  const reply = await askDaemon(() => client.routes(APP_ROUTES).apps({ objects: '1', check: ALL_APPS }))
  if (reply.kind === 'too-old') return []
  if (reply.kind === 'cannot-tell') throw reply.error
  return reply.value
}

const stemOf = (name: string): string => name.replace(/(-v?\d+)+$/, '')
