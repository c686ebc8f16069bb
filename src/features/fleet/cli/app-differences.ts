/** Compares a site's apps with the folder, using the code and the guards of `app apply` and `app remove`. */
import { CliError } from '../../../cli/framework/errors.ts'
import { ConfigError } from '../../../config/config-error.ts'
import type { AppObject, AppReport } from '../../apps/app-report.ts'
import { sharedObjectsWarning } from '../../apps/cli/app-name.ts'
import type { AppOptions } from '../../apps/cli/app-options.ts'
import { readChange, resultText } from '../../apps/cli/change-workflow.ts'
import { HelmError } from '../../apps/cli/charts/helm.ts'
import { fetchRelease, isChartApp } from '../../apps/cli/charts/release.ts'
import { formatAppObjects, listStrays } from '../../apps/cli/deletions.ts'
import { executeChange } from '../../apps/cli/execute-change.ts'
import { fetchInstalledApps, requireManifestAccepted } from '../../apps/cli/manifest-requests.ts'
import { executeRemoval, readRemoval } from '../../apps/cli/remove.ts'
import { restartLines } from '../../apps/cli/restart-preview.ts'
import { findReturningClaims } from '../../apps/cli/returning-claims.ts'
import { wholeAppPlaceholder } from '../../apps/manifest-content.ts'
import { commonObjects, withoutObjects } from '../../apps/object-identity.ts'
import { backupLines, claimsToBackUp } from '../../volumes/cli/claim-deletion.ts'
import { planClaimRestores, restoreClaims, restoreLines } from '../../volumes/cli/claim-restore.ts'
import { mayOwnVolume } from '../core/guards.ts'
import { replacementLines } from './changed-lines.ts'
import type { ComparePart, Site } from './differences.ts'
import { type DesiredApp, RENAME_HINT } from './folder-apps.ts'

/** A longer timeout would become part of a chart's manifest, and so count as a difference. */
const appOptions = ({ options }: Site): AppOptions => ({ ...options, timeout: '5m' })

/** Returns the objects that another app has applied since. Apps often share a Namespace, so that does not count. */
const takenFrom = (app: AppReport | undefined): AppObject[] =>
  listStrays(app, 'taken').filter(({ kind }) => kind !== 'Namespace')

/** Tells from the site's list of apps whether an app may differ. A full comparison takes about six more requests. */
export function mayAppDiffer(
  desiredApp: DesiredApp,
  installedApps: readonly AppReport[],
  site: Site,
): boolean {
  const app = installedApps.find(({ name }) => name === desiredApp.name)
  if (app?.sha256 !== desiredApp.sha256 || app.state === 'refused') return true

  const hasStrays = listStrays(app, 'deleted').length + takenFrom(app).length > 0
  return (
    hasStrays ||
    otherAppsAfterRun(desiredApp, installedApps, site).some(
      (otherApp) => sharedObjectsWarning(otherApp, desiredApp.objects) !== null,
    )
  )
}

/** Returns the other apps with the objects that they have after the run. A retired manifest may hand its objects over. */
function otherAppsAfterRun(
  { name, source }: DesiredApp,
  installedApps: readonly AppReport[],
  site: Site,
): AppReport[] {
  const handsOver = (app: AppReport): boolean =>
    site.retired.includes(app.name) && !isChartApp(app) && 'text' in source

  return installedApps
    .filter((app) => app.name !== name && !handsOver(app))
    .map((app) => {
      const desiredApp = site.apps.find((candidate) => candidate.name === app.name)
      return desiredApp !== undefined && 'text' in desiredApp.source
        ? { ...app, objects: desiredApp.objects }
        : app
    })
}

async function refuseSharing(
  objects: readonly AppObject[],
  otherApps: readonly AppReport[],
  site: Site,
): Promise<void> {
  for (const otherApp of otherApps) {
    const release = isChartApp(otherApp)
      ? await fetchRelease({ name: otherApp.name }, site.context.connect({}))
      : null
    const sharingWarning = sharedObjectsWarning(
      release === null ? otherApp : { ...otherApp, objects: release.objects },
      objects,
    )
    if (sharingWarning !== null) throw new CliError('MUSTER_E_REFUSED', sharingWarning, RENAME_HINT)
  }
}

/** @param unknownReason why muster cannot tell which of these objects are deleted, or null if it can */
function refuseVolumeLoss(
  name: string,
  atRisk: readonly AppObject[],
  unknownReason: string | null,
  site: Site,
): void {
  const volumeOwners = atRisk.filter(mayOwnVolume)
  if (volumeOwners.length === 0 || site.options.deleteVolumes) return
  throw new CliError(
    'MUSTER_E_REFUSED',
    `the app ${name} may lose ${formatAppObjects(volumeOwners)}, and the data of its volumes`,
    unknownReason === null
      ? 'keep these objects in an app, or add --delete-volumes'
      : `${unknownReason} Fix that so that muster can tell, or add --delete-volumes`,
    { isUncertain: unknownReason !== null },
  )
}

export const compareApp =
  (app: DesiredApp): ComparePart =>
  async (site) => {
    const { name, namespace, source, location } = app
    const { context } = site
    const options = { ...appOptions(site), namespace }

    const apps = await fetchInstalledApps(options, context)
    const change = await readChange({ name, source, apps }, { ...options, dryRun: true }, context).catch(
      (error: unknown) => {
        // Rendering needs the site's Kubernetes version and APIs, so reading the folder cannot find this mistake.
        throw error instanceof HelmError
          ? new ConfigError([{ ...location, message: error.message, hint: error.hint }])
          : error
      },
    )

    const {
      target,
      isSameManifest,
      missingObjects: missing,
      objectsAtRisk: atRisk,
      deleted,
      warnings,
    } = change
    const objects = target.chart?.desiredObjects ?? target.objects
    const otherApps = otherAppsAfterRun(app, apps, site)
    const takenObjects = target.chart ? [] : takenFrom(change.installedApp)
    const isShared = otherApps.some((otherApp) => sharedObjectsWarning(otherApp, objects) !== null)
    if (isSameManifest && missing.length + takenObjects.length === 0 && !isShared) return null

    const claims = await claimsToBackUp(atRisk, options, context)
    // A reverted folder is the rollback of a fleet, so a claim that comes back gets its data back too.
    const restoreOptions = { ...options, mayBeNew: true } as const
    const restores = await planClaimRestores(findReturningClaims(change), restoreOptions, context)
    // The guard below decides about shared objects, and allows them for a rename.
    const sharingWarnings = apps.map((other) => sharedObjectsWarning(other, target.objects))
    return {
      lines: [
        `app ${name} ${resultText(change, true)}`,
        ...(takenObjects.length === 0
          ? []
          : [`another app has taken over ${formatAppObjects(takenObjects)}`]),
        ...warnings.filter((line) => !sharingWarnings.includes(line)),
        ...backupLines(claims, options),
        ...restoreLines(restores),
        ...(await restartLines(change, apps, context.connect({}))),
        ...(isSameManifest ? [] : await replacementLines(app, change, site)),
      ],
      async guard() {
        await refuseSharing(objects, otherApps, site)
        refuseVolumeLoss(name, atRisk, deleted === null ? (warnings[0] ?? '') : null, site)
      },
      check: async () => isSameManifest || requireManifestAccepted(name, change.sha256, options, context),
      async send() {
        await restoreClaims(restores, restoreOptions, context)
        await executeChange(change, claims, options, context)
        return null
      },
    }
  }

/** A site gets its apps first, so they have taken over the objects that they share with a retired app. */
export const compareRetiredApp =
  (name: string): ComparePart =>
  async (site) => {
    const { context } = site
    const options = appOptions(site)
    const apps = await fetchInstalledApps(options, context)
    const app = apps.find((candidate) => candidate.name === name)
    if (app === undefined) return null

    const removal = await readRemoval(app, apps, options, context)
    const neededObjects = site.apps.flatMap(({ objects }) => objects)
    const atRisk = removal.deleted ?? wholeAppPlaceholder(name)
    const lostObjects = withoutObjects(atRisk, neededObjects)
    const isKnown = removal.deleted !== null
    const losses = isKnown ? formatAppObjects(lostObjects) : 'all its objects'
    const claims = await claimsToBackUp(lostObjects, options, context)

    return {
      lines: [
        `app ${name} would be removed${lostObjects.length === 0 ? '' : ` with ${losses}`}`,
        ...backupLines(claims, options),
      ],
      guard: () =>
        refuseVolumeLoss(name, lostObjects, isKnown ? null : 'No server can list the app’s objects.', site),
      async send() {
        const stillOwned = commonObjects(atRisk, neededObjects)
        if (stillOwned.length > 0) {
          throw new CliError(
            'MUSTER_E_REFUSED',
            `removing the app ${name} would delete ${formatAppObjects(stillOwned)}, which the folder’s apps need`,
            'change the app that needs them, for example by adding a comment, so that it takes them over',
          )
        }
        await executeRemoval(removal, options, context)
        return null
      },
    }
  }
