/**
 * Derives an app name from a file name, and refuses a derived name that belongs to a different app. The version is
 * ignored, so shop-1.5.yaml updates the app of shop-1.4.yaml.
 */

import { UsageError } from '../../../cli/framework/errors.ts'
import { normalizeManifestName } from '../../../config/cluster/manifests.ts'
import { sha256Hex } from '../../../host/base/files/checksum.ts'
import { type AppObject, type AppReport, formatAppObject } from '../app-report.ts'
import { commonObjects, withoutObjects } from '../object-identity.ts'
import { formatAppObjects, unknownDeletionsWarning } from './deletions.ts'
import type { AppTarget, InstalledAppState } from './types.ts'

const VERSION_SUFFIX = /[-_.]v?\d+(\.\d+)+([-+.][\w.+-]*)?$/i

export function resolveAppName(
  fileName: string | null,
  providedName: string | undefined,
  installedNames: readonly string[],
): string {
  if (providedName !== undefined) {
    if (providedName !== '' && normalizeManifestName(providedName) === providedName) return providedName
    throw new UsageError(
      `an app cannot be named ${JSON.stringify(providedName)}`,
      `use up to 40 lowercase letters, digits and dashes, such as ${normalizeManifestName(providedName) || 'shop'}`,
    )
  }

  const fullName = normalizeManifestName(fileName ?? '')
  // Require --name if the file name makes no sense as an app name, as with /dev/stdin or /dev/fd/63 from `<(…)`.
  if (/^(\d*|stdin)$/.test(fullName)) {
    throw new UsageError('the app needs a name', 'add --name, such as --name shop')
  }
  if (installedNames.includes(fullName)) return fullName

  const withoutVersion = (fileName ?? '').replace(/\.(ya?ml|json)$/i, '').replace(VERSION_SUFFIX, '')
  const stem = normalizeManifestName(withoutVersion) || fullName
  if (installedNames.includes(stem)) return stem

  // If exactly one installed app has this name plus a version suffix (shop-1-4 for shop), update that app. Apps that
  // were added through a configuration file can have such names.
  const [versionedName, ...otherVersionedNames] = installedNames.filter((name) =>
    new RegExp(`^${stem}-v?\\d+-\\d+(-|$)`).test(name),
  )
  return versionedName !== undefined && otherVersionedNames.length === 0 ? versionedName : stem
}

/** The kinds that unrelated apps often both define, for example through a common kustomize base. */
const COMMONLY_SHARED_KINDS =
  /^(Namespace|ConfigMap|\w*Secret|ServiceAccount|\w*Role(Binding)?|NetworkPolicy|ResourceQuota|LimitRange|\w+Class|CustomResourceDefinition|\w*Issuer|Certificate|Middleware)$/
const isClaim = ({ kind }: AppObject): boolean => kind === 'PersistentVolumeClaim'

const isWorkload = ({ kind }: AppObject): boolean =>
  /^(Deployment|StatefulSet|DaemonSet|CronJob|Pod|HelmChart)$/.test(kind)

const isService = ({ kind }: AppObject): boolean => kind === 'Service'
const isDistinctive = ({ kind }: AppObject): boolean => !COMMONLY_SHARED_KINDS.test(kind)

/** What a manifest would do to the objects of the installed app. */
interface ObjectChanges {
  readonly common: readonly AppObject[]
  readonly dropped: readonly AppObject[]
  readonly added: readonly AppObject[]
}

/** Returns why two lists of objects are evidently different apps, or null if one may be an update of the other. */
function differentAppReason(
  installedObjects: readonly AppObject[],
  desiredObjects: readonly AppObject[],
): string | null {
  const common = commonObjects(installedObjects, desiredObjects)
  const dropped = withoutObjects(installedObjects, desiredObjects)
  const added = withoutObjects(desiredObjects, installedObjects)
  const changes = { common, dropped, added }

  if (dropped.length === 0) return null
  if (common.length === 0) return 'has no objects in common with this manifest'
  if (sharesOnlyGenericObjects(changes)) {
    return `has only ${formatAppObjects(common)} in common with this manifest`
  }
  if (replacesData(changes)) {
    return `has ${formatAppObjects(dropped.filter(isDistinctive))}, which this manifest lacks`
  }
  if (replacesObject(changes, isWorkload) && !mayBeRenamedWorkload(changes)) {
    return `has ${formatAppObjects(dropped.filter(isWorkload))} instead of ${formatAppObjects(added.filter(isWorkload))}`
  }
  return null
}

/** Whether the manifest drops an object of some sort, and adds another object of that sort. */
const replacesObject = (
  { dropped, added }: ObjectChanges,
  isOfSort: (object: AppObject) => boolean,
): boolean => dropped.some(isOfSort) && added.some(isOfSort)

function sharesOnlyGenericObjects(changes: ObjectChanges): boolean {
  const { common } = changes
  if (common.every(({ kind }) => kind === 'Namespace')) return true
  return replacesObject(changes, isDistinctive) && !common.some(isDistinctive)
}

/** Whether the manifest swaps a claim, or drops a workload with its storage and keeps nothing that identifies the app. */
function replacesData(changes: ObjectChanges): boolean {
  const { common, dropped } = changes
  if (replacesObject(changes, isClaim)) return true
  if (common.some(isDistinctive)) return false
  const dropsStorage = dropped.some((object) => isClaim(object) || object.kind === 'StatefulSet')
  return dropsStorage && dropped.some(isWorkload)
}

/** An update that renames a workload keeps the app's claims, and either another workload or its Service. */
function mayBeRenamedWorkload(changes: ObjectChanges): boolean {
  const { common, dropped } = changes
  if (dropped.some(isClaim)) return false
  if (common.some(isWorkload)) return true
  return common.some(isService) && !replacesObject(changes, isService)
}

/** Kubernetes' errors for an object with a wrong name, namespace or kind. */
const MISNAMED_OBJECT_ERROR = /namespaces "[^"]*" not found|metadata\.name|no matches for kind|could not find/

/** Whether none of an app's objects has ever existed, so that correcting their names replaces nothing. */
function wasNeverCreated({ objects, state, reason, omission }: AppReport): boolean {
  if (state !== 'refused' || objects === null || reason === null) return false
  if (omission === undefined && !MISNAMED_OBJECT_ERROR.test(reason)) return false
  if (objects.length === 1) return true

  const isNamespaceMissing = ({ namespace }: AppObject): boolean =>
    namespace === null ? omission === 'namespace' : reason.includes(`"${namespace}" not found`)

  return objects.every(isNamespaceMissing)
}

function mistakenAppReason(installedApp: AppReport, { objects, chart }: AppTarget): string | null {
  const installedObjects = installedApp.objects
  if (installedObjects?.length === 0) return null
  if (chart?.release.chartName && chart.release.chartName !== chart.name) {
    return `is a release of the chart ${chart.release.chartName}`
  }
  if (wasNeverCreated(installedApp)) return null

  const manifestReason = differentAppReason(installedObjects ?? [], objects)
  if (manifestReason !== null) return manifestReason
  return chart?.desiredObjects ? differentAppReason(chart.release.objects, chart.desiredObjects) : null
}

/** Throws if a derived name would replace a different app, or make a second app of an existing one. */
export function refuseMistakenName(
  { name, installedApp, otherApps }: InstalledAppState,
  target: AppTarget,
): void {
  if (installedApp?.objects === null && installedApp.sha256 !== sha256Hex(target.text)) {
    throw new UsageError(
      unknownDeletionsWarning(name),
      `if this manifest is an update of that app, pass \`--name ${name}\``,
    )
  }

  const reason = installedApp && mistakenAppReason(installedApp, target)
  if (reason) {
    throw new UsageError(
      `an app named ${name} already exists, and ${reason}`,
      `to update the app, pass the same --namespace as before; to add a separate app, choose a different --name. Passing \`--name ${name}\` replaces the existing app, and deletes its objects`,
    )
  }

  const owner =
    installedApp === undefined
      ? otherApps.find((app) => sharedObjectsWarning(app, target.objects) !== null)
      : undefined
  if (owner !== undefined) {
    throw new UsageError(
      `${sharedObjectsWarning(owner, target.objects)}`,
      `\`--name ${owner.name}\` updates that app; \`--name ${name}\` adds a second one anyway`,
    )
  }
}

/** Warns if another app defines the same objects. Namespace objects do not count, because apps often share them. */
export function sharedObjectsWarning(
  { name, objects }: Pick<AppReport, 'name' | 'objects'>,
  desiredObjects: readonly AppObject[],
): string | null {
  const [firstShared, ...otherShared] = commonObjects(desiredObjects, objects ?? []).filter(
    ({ kind }) => kind !== 'Namespace',
  )
  if (firstShared === undefined) return null
  const suffix = otherShared.length === 0 ? '' : ` and ${otherShared.length} more of these objects`
  return `the app ${name} already has ${formatAppObject(firstShared)}${suffix}: two apps would overwrite each other`
}
