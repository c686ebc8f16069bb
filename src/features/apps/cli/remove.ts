/**
 * Implements `muster app remove`. Deleting the manifest file is not enough: k3s keeps the objects, and k0s deletes them
 * only if its leader sees the deletion. So the command first applies an empty manifest, which both prune.
 */

import type { Command as CliCommand } from 'commander'
import { COMMAND_HELP } from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { didYouMeanHint } from '../../../cli/framework/did-you-mean.ts'
import { CliError, EXIT } from '../../../cli/framework/errors.ts'
import { parseDuration } from '../../../cli/terminal/duration.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import {
  backupLines,
  claimsToBackUp,
  untilClaimsDeleted,
  withClaimBackups,
} from '../../volumes/cli/claim-deletion.ts'
import type { AppObject, AppReport } from '../app-report.ts'
import { EMPTY_MANIFEST, EMPTY_MANIFEST_SHA256, wholeAppPlaceholder } from '../manifest-content.ts'
import { withoutObjects } from '../object-identity.ts'
import { dropAbandonedImages } from './app-images.ts'
import { type AppOptions, sanitizeIndentedLine, warnAndConfirm, withAppOptions } from './app-options.ts'
import { fetchRelease, isChartApp } from './charts/release.ts'
import { predictDeletions } from './deletions.ts'
import { fetchInstalledApps, requireManifestAccepted, sendManifest, withStrays } from './manifest-requests.ts'
import { waitUntilAppliedOrRefused } from './wait-applied.ts'
import { namespacesAmong, waitForNamespaces } from './wait-namespaces.ts'

const HELP = `
All objects of the app are deleted together with their volumes, on both k3s and k0s. The command lists them, asks for
confirmation, and backs up the volumes first. \`muster app rollback\` brings the app back.

If the command is interrupted, \`muster app list\` shows the app as "removing"; run the command again to finish. It
waits up to --timeout for the app's namespaces to be deleted, and fails with the reason if one remains.
${COMMAND_HELP} The output also contains "name" and "deleted". "deleted" is a list of {"group", "kind", "namespace",
"name"}, or null if unknown. After a removal, "remainingNamespaces" lists the namespaces that are still terminating, or
is null if unknown.`

export function addAppRemove(app: CliCommand, context: Context): void {
  withAppOptions(app.command('remove'))
    .argument('<name>', 'an app name from `muster app list`')
    .summary('delete an app and its objects')
    .description('Removes an app: deletes its Kubernetes objects, and then its manifest.')
    .addHelpText('after', HELP)
    .action((name: string, options: AppOptions) => removeApp(name, options, context))
}

/** What the removal of an app deletes. */
export interface Removal {
  readonly app: AppReport
  readonly isChart: boolean
  /** Null if unknown. */
  readonly deleted: readonly AppObject[] | null
  /** The claims to back up first. */
  readonly claims: readonly string[]
  /** What the user must confirm. */
  readonly warnings: readonly string[]
}

async function removeApp(name: string, options: AppOptions, context: Context): Promise<void> {
  const printResult = (
    message: string,
    deleted: Removal['deleted'],
    extraLines: readonly string[] = [],
  ): void =>
    options.json
      ? context.printJson({ ok: true, message, name, deleted })
      : context.print([message, ...extraLines].map(sanitizeIndentedLine).join('\n'))

  const apps = await fetchInstalledApps(options, context)
  const app = apps.find((report) => report.name === name)
  if (app === undefined) {
    const message = await dropAbandonedImages(name, options, context)
    if (message === null) throw unknownAppError(name, apps)
    return printResult(message, [])
  }

  const removal = await readRemoval(app, apps, options, context)
  if (options.dryRun) {
    if (app.sha256 !== EMPTY_MANIFEST_SHA256) {
      await requireManifestAccepted(name, EMPTY_MANIFEST_SHA256, options, context)
    }
    return printResult(`${name} would be removed`, removal.deleted, removal.warnings)
  }

  await warnAndConfirm(removal.warnings, options, context)
  const remainingNamespaces = await executeRemoval(removal, options, context)
  const message = removedText(name, remainingNamespaces ?? [])
  const ok = remainingNamespaces?.length === 0 || namespacesAmong(removal.deleted ?? []).length === 0
  if (!ok) context.setExitCode(EXIT.failed)
  if (options.json) {
    context.printJson({ ok, message, name, deleted: removal.deleted, remainingNamespaces })
  } else {
    context.print(sanitizeIndentedLine(message))
  }
}

function removedText(name: string, remainingNamespaces: readonly string[]): string {
  if (remainingNamespaces.length === 0) return `${name} is removed`
  const noun = remainingNamespaces.length === 1 ? 'namespace' : 'namespaces'
  return `${name} is removed, except for the ${noun} ${joinNames(remainingNamespaces)}`
}

function unknownAppError(name: string, apps: readonly AppReport[]): CliError {
  const names = apps.map((report) => report.name)
  const hint =
    names.length === 0
      ? 'this cluster has no apps, so there is nothing to remove'
      : didYouMeanHint(name, names, 'apps')
  return new CliError('MUSTER_E_REFUSED', `there is no app named ${name}`, hint)
}

/** Asks the cluster what the removal of one of its `apps` would delete. It changes nothing. */
export async function readRemoval(
  app: AppReport,
  apps: readonly AppReport[],
  options: AppOptions,
  context: Context,
): Promise<Removal> {
  const { name, objects } = app
  if (objects === null) {
    const claims = await claimsToBackUp(wholeAppPlaceholder(name), options, context)
    const lossWarning = `No server can tell which objects ${name} has. Kubernetes deletes all of them, with their volumes.`
    return {
      app,
      isChart: false,
      deleted: null,
      claims,
      warnings: [lossWarning, ...backupLines(claims, options)],
    }
  }

  const release = isChartApp(app) ? await fetchRelease({ name }, context.connect(options)) : null
  const releaseObjects = release === null ? [] : withoutObjects(release.objects, release.keptOnUninstall)
  // For a chart, skip the check for objects that another app now owns, because `helm uninstall` deletes those too.
  const report = release === null ? await withStrays(app, options, context) : app
  const otherApps = apps.filter((report) => report.name !== name)
  const heading = `Kubernetes deletes the objects of ${name}:`
  const { deleted, lines } = predictDeletions([...releaseObjects, ...objects], report, otherApps, heading)

  const claims = await claimsToBackUp(deleted, options, context)
  return {
    app,
    isChart: release !== null,
    deleted,
    claims,
    warnings: [...lines, ...backupLines(claims, options)],
  }
}

/**
 * Performs a confirmed removal, and waits until the app's objects and claims are gone.
 * @returns the app's namespaces that are still terminating, or null if that is unknown
 */
export async function executeRemoval(
  { app, isChart, claims, deleted }: Removal,
  options: AppOptions,
  context: Context,
): Promise<string[] | null> {
  const { name, sha256, objects } = app
  const hasBegun = sha256 === EMPTY_MANIFEST_SHA256
  if (!hasBegun) {
    await withClaimBackups(claims, options, context, () =>
      sendManifest(name, EMPTY_MANIFEST, sha256, options, context),
    )
  }

  context.printNote(`Waiting for Kubernetes to delete the objects of ${name}.`)
  const operation = `deleted the objects of ${name}`
  const { state, reason } = await waitUntilAppliedOrRefused(
    { name, sha256: EMPTY_MANIFEST_SHA256, seen: sha256 },
    operation,
    options,
    context,
  )
  if (state === 'refused') {
    throw new CliError(
      'MUSTER_E_REFUSED',
      `Kubernetes has not ${operation}: ${reason}`,
      `Kubernetes keeps trying; run \`muster app remove ${name}\` again after you have fixed the cause`,
      { name, reason },
    )
  }

  const mayBeChart = isChart || objects === null || hasBegun
  if (mayBeChart) await requireUninstalled(name, isChart, options, context)
  await sendManifest(name, null, EMPTY_MANIFEST_SHA256, options, context)
  await untilClaimsDeleted(claims, parseDuration(options.timeout), options, context)
  if (deleted === null || hasBegun) return null
  return await waitForNamespaces(deleted, options, context)
}

/** Throws if the app's Helm release remains. k3s' Helm job also completes if `helm uninstall` fails. */
async function requireUninstalled(
  name: string,
  isChart: boolean,
  options: AppOptions,
  context: Context,
): Promise<void> {
  const client = context.connect(options)
  const release = await fetchRelease({ name }, client).catch(async (error: unknown) => {
    if (isChart || !(error instanceof CliError)) throw error
    // Agents cannot read releases, but must still be able to remove a plain manifest.
    if ((await client.status()).self.role === 'server') throw error
    context.printNote(
      `warning: if ${name} was a Helm chart, check with \`helm list -A\` that its release is gone`,
    )
    return null
  })
  if (release?.orphanNamespace) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      `Helm could not uninstall the release ${name}`,
      `run \`helm uninstall ${name} --namespace ${release.orphanNamespace}\` against this cluster, with --no-hooks if a hook fails. Then remove the app again`,
    )
  }
}
