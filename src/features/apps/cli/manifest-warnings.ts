/** Warns about Kubernetes objects that a settings change through `muster config` would delete. */

import type { LocalManifest } from '../../../config/cluster/manifests.ts'
import { readManifest } from '../../../config/manifest/read-manifest.ts'
import type { ClusterSettings } from '../../../core/base/settings.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { DaemonApiError } from '../../../host/api/errors.ts'
import { APP_ROUTES } from '../api.ts'
import { ALL_APPS, type AppObject } from '../app-report.ts'
import { installableRelease } from './charts/release.ts'
import {
  deletionLines,
  fateOf,
  inBoth,
  lacksHeading,
  leftoverDeletions,
  unknownDeletions,
  without,
} from './deletions.ts'
import { appObjectOf } from './manifest-source.ts'

/**
 * Warns about Kubernetes objects that would be deleted because the new settings change or remove a manifest.
 * @param brought the new manifests that are local files; the content of other new manifests is unknown
 */
export async function manifestWarnings(
  current: ClusterSettings,
  wanted: ClusterSettings,
  brought: readonly LocalManifest[],
  client: DaemonClient,
): Promise<string[]> {
  const next = wanted.k3s?.manifests ?? []
  const changed = (current.k3s?.manifests ?? []).filter(
    ({ name, sha256 }) => !next.some((each) => each.name === name && each.sha256 === sha256),
  )
  const added = next.filter(({ name }) => !current.k3s?.manifests?.some((each) => each.name === name))
  const warnings: string[] = []
  for (const { name } of added)
    if (await client.routes(APP_ROUTES).hasLeftovers({ app: name }).catch(nullFromOlderDaemon))
      warnings.push(leftoverDeletions(name))
  for (const { name, sha256, chart } of brought) {
    if (chart === undefined || current.k3s?.manifests?.some((each) => each.sha256 === sha256)) continue
    if ((await installableRelease({ name, namespace: chart.namespace }, client)).rendered !== null)
      warnings.push(
        `Helm upgrades the release ${name}, and deletes the objects that its chart no longer has.`,
      )
  }
  if (changed.length === 0) return warnings
  const apps =
    (await client.routes(APP_ROUTES).apps({ objects: '1', check: ALL_APPS }).catch(nullFromOlderDaemon)) ?? []
  const objectsOf = (sha256: string): readonly AppObject[] | null => {
    const text = brought.find((each) => each.sha256 === sha256)?.text
    const reading = text === undefined ? null : readManifest(Buffer.from(text), '')
    if (reading?.kind === 'manifest') return reading.objects.map(appObjectOf)
    return apps.find((app) => app.sha256 === sha256)?.objects ?? null
  }
  const staying = apps.filter(({ name }) => !changed.some((each) => each.name === name))
  const deletions = changed.flatMap(({ name, sha256 }) => {
    const before = objectsOf(sha256)
    const successor = next.find((each) => each.name === name)
    if (successor !== undefined) {
      const after = objectsOf(successor.sha256)
      if (before === null) return [unknownDeletions(name)]
      if (after === null)
        return [`Objects that are no longer in the manifest ${name} will be deleted, with their volumes.`]
      const app = apps.find((each) => each.name === name)
      return fateOf(without(before, after), app, staying, lacksHeading(name)).lines
    }
    const renamed = added.find(
      (each) =>
        stemOf(each.name) === stemOf(name) || inBoth(before ?? [], objectsOf(each.sha256) ?? []).length > 0,
    )
    const keep =
      renamed === undefined
        ? []
        : [`If ${renamed.name} is the next version of ${name}, set \`name: ${name}\` in its entry.`]
    if (current.distribution !== 'k0s')
      return [
        `The manifest ${name} is removed, and k3s leaves its objects. \`muster app remove ${name}\` would delete them.`,
        ...keep,
      ]
    const lines = deletionLines(before ?? [], staying)
    return [
      `The manifest ${name} is removed, and k0s deletes its objects${before === null ? ', with their volumes.' : ':'}`,
      ...lines,
      ...keep,
    ]
  })
  return [...warnings, ...deletions]
}

/** Converts an API error to null, because older daemons lack the app routes. @until 15 */
export function nullFromOlderDaemon(error: unknown): null {
  if (error instanceof DaemonApiError) return null
  throw error
}

const stemOf = (name: string): string => name.replace(/(-v?\d+)+$/, '')
