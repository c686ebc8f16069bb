/** Runs the sequence that `app apply` and `app rollback` share: read, compute the change, preview or ask, and act. */

import type { Context } from '../../../cli/framework/context.ts'
import { refusedError } from '../../../cli/framework/outdated.ts'
import { isDaemonUnavailable } from '../../../cli/status/daemon-unavailable.ts'
import type { Archive } from '../../../core/kubernetes/app-archives.ts'
import { settingsBasisError } from '../../../core/plan/basis.ts'
import { backupLines, claimsToBackUp, restoreHints } from '../../volumes/cli/claim-deletion.ts'
import { planClaimRestores, restoreClaims, restoreLines } from '../../volumes/cli/claim-restore.ts'
import type { AppReport, ServedKind } from '../app-report.ts'
import { formatArchiveUpload, openImageArchives, requireUploadsAccepted } from './app-images.ts'
import { refuseMistakenName } from './app-name.ts'
import { sanitizeIndentedLine, warnAndConfirm } from './app-options.ts'
import type { LoadedChart } from './charts/chart-source.ts'
import { chartTarget } from './charts/target.ts'
import { type AppChange, computeChange } from './compute-change.ts'
import { formatAppObjects } from './deletions.ts'
import { executeChange } from './execute-change.ts'
import { fetchCurrentManifest } from './history.ts'
import { keepNeededNamespaces } from './keep-needed.ts'
import { readArchives, readLeftovers, requireManifestAccepted, withStrays } from './manifest-requests.ts'
import { type LoadedManifest, toAppObject } from './manifest-source.ts'
import {
  fetchServedKinds,
  setManifestNamespace,
  withEffectiveNamespace,
  withEffectiveNamespaces,
} from './namespace.ts'
import { portWarnings } from './port-conflicts.ts'
import { restartLines } from './restart-preview.ts'
import { findReturningClaims } from './returning-claims.ts'
import type { AppTarget, DeployOptions } from './types.ts'
import { readyLines, waitUntilAppReady } from './wait-ready.ts'

interface Deployment {
  readonly name: string
  readonly source: Pick<LoadedManifest, 'text' | 'objects'> | LoadedChart
  /** The cluster's apps, from which the name or the version was chosen. */
  readonly apps: readonly AppReport[]
  readonly isNameDerived?: boolean
  readonly storedArchives?: readonly Archive[]
  /** Runs after the user has confirmed the change, and before anything is sent. */
  readonly beforeChange?: (change: AppChange) => Promise<void>
}

export async function deploy(
  deployment: Deployment,
  options: DeployOptions,
  context: Context,
): Promise<void> {
  const change = await readChange(deployment, options, context).catch(async (error: unknown) => {
    // A concurrent command makes the cluster's answers disagree, which the checks would report as another mistake.
    if (isDaemonUnavailable(error)) throw error
    const { name, apps } = deployment
    const app = { name, sha256: apps.find((candidate) => candidate.name === name)?.sha256 ?? null }
    const outdatedError = settingsBasisError((await context.connect(options).settings()).settings, { app })
    throw outdatedError === null ? error : refusedError(outdatedError)
  })

  const { name, sha256, isSameManifest, hasNewImages, missingObjects, added, deleted } = change
  const claims = await claimsToBackUp(change.objectsAtRisk, options, context)
  const warnings = [...change.warnings, ...backupLines(claims, options)]
  const restores = options.isRollback
    ? await planClaimRestores(findReturningClaims(change), options, context)
    : []
  const hints = [
    ...(options.isRollback ? restoreLines(restores) : await volumeHints(change, options, context)),
    ...(await restartLines(change, deployment.apps, context.connect(options))),
  ]
  const changed = !isSameManifest || hasNewImages || missingObjects.length > 0
  const message = `${name} ${resultText(change, options.dryRun === true)}`

  const printResult = (extraLines: readonly string[], urls?: readonly string[]): void =>
    options.json
      ? context.printJson({ ok: true, message, name, sha256, changed, added, deleted, urls })
      : context.print([message, ...extraLines].map(sanitizeIndentedLine).join('\n'))

  if (options.dryRun) {
    if (!isSameManifest) await requireManifestAccepted(name, sha256, options, context)
    await requireUploadsAccepted(change, options, context)
    return printResult([...warnings, ...change.uploads.map(formatArchiveUpload), ...hints])
  }

  if (change.warnings.length > 0) await warnAndConfirm(warnings, options, context)
  for (const hint of hints) context.printNote(hint)

  await restoreClaims(restores, options, context)
  await deployment.beforeChange?.(change)
  const objects = await executeChange(change, claims, options, context)
  const urls = options.wait && (await waitUntilAppReady(change, options, context))
  printResult(urls ? readyLines(name, urls, objects) : [], urls)
}

/** Says how to get the earlier data of the claims that `app apply` creates again. */
function volumeHints(
  { added, target: { chart } }: AppChange,
  options: DeployOptions,
  context: Context,
): Promise<string[]> {
  const client = context.connect(options)
  const namespace = chart?.release.namespace ?? 'default'
  const claims = (added ?? []).filter(({ kind }) => kind === 'PersistentVolumeClaim')
  return restoreHints(
    claims.map((claim) => `${claim.namespace ?? namespace}/${claim.name}`),
    client,
  )
}

/** Asks the cluster for everything that the change depends on. It changes nothing. */
export async function readChange(
  { name, source, apps, isNameDerived, storedArchives = [] }: Deployment,
  options: DeployOptions,
  context: Context,
): Promise<AppChange> {
  const client = context.connect(options)
  const kinds = await fetchServedKinds(client)
  const listedApp = apps.find((app) => app.name === name)
  const installedApp =
    listedApp && withEffectiveNamespaces(await withStrays(listedApp, options, context), kinds)

  const installed = {
    name,
    installedApp,
    otherApps: apps.filter((app) => app !== listedApp).map((app) => withEffectiveNamespaces(app, kinds)),
    hasLeftovers: installedApp === undefined && (await readLeftovers(name, client)),
    archives: await readArchives(client),
  }

  const requestedTarget =
    'text' in source
      ? manifestTarget(source, options, kinds)
      : await chartTarget(source, installed, kinds, options, context)
  if (isNameDerived) refuseMistakenName(installed, requestedTarget)

  // A rollback also undoes the labels that the newer version has given a Namespace.
  const readCurrent = async () =>
    installedApp === undefined || options.isRollback ? '' : await fetchCurrentManifest(installedApp, client)

  const target = await keepNeededNamespaces(installed, requestedTarget, readCurrent)
  const rendered = target.chart ? target.chart.rendered : target.text
  const uploads = await openImageArchives(
    options.image ?? [],
    rendered,
    installedApp !== undefined,
    options,
    context,
  )
  const change = computeChange(installed, target, { uploads, storedArchives })
  if (change.isSameManifest) return change

  const conflicts = await portWarnings(rendered ?? '', client, context)
  return { ...change, warnings: [...change.warnings, ...conflicts] }
}

function manifestTarget(
  manifest: Pick<LoadedManifest, 'text' | 'objects'>,
  { namespace }: DeployOptions,
  kinds: readonly ServedKind[],
): AppTarget {
  const namespaced = namespace === undefined ? null : setManifestNamespace(manifest.text, namespace, kinds)
  const objects = (namespaced?.objects.map(toAppObject) ?? manifest.objects).map((object) =>
    withEffectiveNamespace(object, kinds),
  )
  return {
    text: (namespaced ?? manifest).text,
    objects,
    summary: `${objects.length} object${objects.length === 1 ? '' : 's'}`,
    namespace: objects.some((object) => object.namespace === namespace) ? namespace : undefined,
  }
}

export function resultText(
  { installedApp, target, isSameManifest, hasNewImages, missingObjects }: AppChange,
  isPreview: boolean,
): string {
  const isChanged = !isSameManifest || hasNewImages
  if (isChanged && isPreview) return `would be ${installedApp ? 'updated' : 'added'}: ${target.summary}`
  if (isChanged) return `is applied: ${target.summary}`

  if (missingObjects.length > 0 && isPreview) {
    return `is unchanged, and applying it would recreate ${formatAppObjects(missingObjects)}`
  }
  if (missingObjects.length > 0) return `is applied, and got back ${formatAppObjects(missingObjects)}`
  const result = isPreview ? 'is unchanged' : 'is applied, and is unchanged'
  return target.chart ? `${result}: ${target.summary}` : result
}
