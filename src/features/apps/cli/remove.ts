/**
 * Implements `muster app remove`. Deleting the manifest file is not enough: k3s keeps the objects, and k0s deletes them
 * only if its leader sees the deletion. So the command first applies an empty manifest, which both prune.
 */
import type { Command as CliCommand } from 'commander'
import { COMMAND_HELP } from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { nearest } from '../../../cli/framework/nearest.ts'
import { parseDuration } from '../../../cli/terminal/duration.ts'
import {
  backupLines,
  claimsToBackUp,
  untilClaimsDeleted,
  withClaimBackups,
} from '../../volumes/cli/claim-deletion.ts'
import { NO_OBJECTS, NO_OBJECTS_SHA256, wholeApp } from '../manifest-content.ts'
import { dropAbandonedImages } from './app-images.ts'
import { type AppOptions, shown, warnAndAsk, withAppOptions } from './app-options.ts'
import { isChartApp, releaseOf } from './charts/release.ts'
import { fateOf, without } from './deletions.ts'
import { checked, presentApps, requireManifestAccepted, sendManifest } from './manifest-requests.ts'
import { settled } from './wait-applied.ts'

const HELP = `
All objects of the app are deleted together with their volumes, on both k3s and k0s. The command lists them, asks for
confirmation, and backs up the volumes first. \`muster app rollback\` brings the app back.

If the command is interrupted, \`muster app list\` shows the app as "removing"; run the command again to finish.
${COMMAND_HELP} The output also contains "name" and "deleted". "deleted" is a list of {"group", "kind", "namespace",
"name"}, or null if unknown.`

export function addAppRemove(app: CliCommand, context: Context): void {
  withAppOptions(app.command('remove'))
    .argument('<name>', 'an app name from `muster app list`')
    .summary('delete an app and its objects')
    .description('Removes an app: deletes its Kubernetes objects, and then its manifest.')
    .addHelpText('after', HELP)
    .action((name: string, options: AppOptions) => remove(name, options, context))
}

async function remove(name: string, options: AppOptions, context: Context): Promise<void> {
  const apps = await presentApps(options, context)
  const app = apps.find((each) => each.name === name)
  if (app === undefined) {
    const message = await dropAbandonedImages(name, options, context)
    if (message !== null)
      return options.json
        ? context.printJson({ ok: true, message, name, deleted: [] })
        : context.print(message)
    const names = apps.map((each) => each.name)
    const hint =
      names.length === 0
        ? 'this cluster has no apps, so there is nothing to remove'
        : nearest(name, names, 'apps')
    throw new CliError('MUSTER_E_REFUSED', `there is no app named ${name}`, hint)
  }
  const others = apps.filter((each) => each !== app)
  const heading = `Kubernetes deletes the objects of ${name}:`
  const release = isChartApp(app) ? await releaseOf({ name }, context.connect(options)) : null
  const ofRelease = release === null ? [] : without(release.objects, release.keptOnUninstall)
  const fate = fateOf(
    [...ofRelease, ...(app.objects ?? [])],
    // For a chart, skip the check for objects that another app now owns, because `helm uninstall` deletes those too.
    release === null ? await checked(app, options, context) : app,
    others,
    heading,
  )
  const deleted = app.objects && fate.deleted
  const claims = await claimsToBackUp(deleted ?? wholeApp(name), options, context)
  const losses =
    deleted === null
      ? [`No server can tell which objects ${name} has. Kubernetes deletes all of them, with their volumes.`]
      : fate.lines
  const warnings = [...losses, ...backupLines(claims, options)]
  const print = (message: string, more: readonly string[] = []): void =>
    options.json
      ? context.printJson({ ok: true, message, name, deleted })
      : context.print([message, ...more].map(shown).join('\n'))
  if (options.dryRun && app.sha256 !== NO_OBJECTS_SHA256)
    await requireManifestAccepted(name, NO_OBJECTS_SHA256, options, context)
  if (options.dryRun) return print(`${name} would be removed`, warnings)
  await warnAndAsk(warnings, options, context)
  if (app.sha256 !== NO_OBJECTS_SHA256)
    await withClaimBackups(claims, options, context, () =>
      sendManifest(name, NO_OBJECTS, app.sha256, options, context),
    )
  context.printNote(`Waiting for Kubernetes to delete the objects of ${name}.`)
  const doing = `deleted the objects of ${name}`
  const { state, reason } = await settled(
    { name, sha256: NO_OBJECTS_SHA256, seen: app.sha256 },
    doing,
    options,
    context,
  )
  if (state === 'refused')
    throw new CliError(
      'MUSTER_E_REFUSED',
      `Kubernetes has not ${doing}: ${reason}`,
      `Kubernetes keeps trying; run \`muster app remove ${name}\` again after you have fixed the cause`,
      { name, reason },
    )
  // k3s' Helm job also completes if `helm uninstall` fails, so look for the release of any app that may be a chart.
  if (release !== null || app.objects === null || app.sha256 === NO_OBJECTS_SHA256) {
    const client = context.connect(options)
    const after = await releaseOf({ name }, client).catch(async (error: unknown) => {
      if (release !== null || !(error instanceof CliError)) throw error
      // Agents and older daemons cannot read releases, but must still be able to remove a plain manifest.
      if (error.code !== 'MUSTER_E_OLDER' && (await client.status()).self.role === 'server') throw error
      context.printNote(
        `warning: if ${name} was a Helm chart, check with \`helm list -A\` that its release is gone`,
      )
      return null
    })
    if (after?.orphanNamespace)
      throw new CliError(
        'MUSTER_E_REFUSED',
        `Helm could not uninstall the release ${name}`,
        `run \`helm uninstall ${name} --namespace ${after.orphanNamespace}\` against this cluster, with --no-hooks if a hook fails. Then remove the app again`,
      )
  }
  await sendManifest(name, null, NO_OBJECTS_SHA256, options, context)
  await untilClaimsDeleted(claims, parseDuration(options.timeout), options, context)
  print(`${name} is removed`)
}
