/** Implements `muster app apply`. */

import type { Command as CliCommand } from 'commander'
import { COMMAND_HELP } from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError, UsageError } from '../../../cli/framework/errors.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { APP_ROUTES, WORKLOAD_ROUTES } from '../api.ts'
import { type AppObject, type AppReport, objectText } from '../app-report.ts'
import { archiveLine, archivesFor, bringImages, dropUnusedImages } from './app-images.ts'
import { appNameOf } from './app-name.ts'
import {
  type AppOptions,
  checked,
  presentApps,
  requireManifestAccepted,
  sendManifest,
  settled,
  shown,
  warnAndAsk,
  withAppOptions,
} from './change-app.ts'
import { applyChart } from './charts/apply-chart.ts'
import type { ChartOptions } from './charts/chart-source.ts'
import { chartFrom } from './charts/chart-source.ts'
import {
  fateOf,
  inBoth,
  lacksHeading,
  leftoverDeletions,
  objectsText,
  straysOf,
  unknownDeletions,
  without,
} from './deletions.ts'
import type { SourceOptions } from './manifest-source.ts'
import { type GivenManifest, manifestFrom } from './manifest-source.ts'
import { nullFromOlderDaemon } from './manifest-warnings.ts'
import { namespaceName } from './namespace.ts'
import { readyLines, untilReady } from './wait.ts'

export interface ApplyOptions extends AppOptions, SourceOptions, ChartOptions {
  readonly name?: string
  readonly wait?: true
  readonly image?: readonly string[]
}

const HELP = `
A folder is read like \`kubectl apply -f\`, or like \`kubectl apply -k\` if it has a kustomization file.

A Helm chart is a .tgz archive, a folder with Chart.yaml, an oci:// URL, or a name with --repo. k3s installs it with Helm.

The app is named after the file without its version, so shop-1.5.yaml updates the app "shop". Objects that are no longer
in the manifest are deleted together with their volumes. The command lists them and asks for confirmation first.
Applying an unchanged manifest recreates any of its objects that were deleted.

If Kubernetes rejects the manifest, the command fails with the reason. \`muster status\` reports the problem until you
correct or remove the app.

Images passed with --image need no registry. They are kept for as long as the app's manifest refers to them.
${COMMAND_HELP} The output also contains "name", "sha256", "added" and "deleted". The last two are lists of {"group",
"kind", "namespace", "name"}, or null if unknown. With --wait, "urls" lists the app's URLs.

Examples:
  muster app apply shop.yaml
  muster app apply ./paperless/ --namespace paperless --wait
  muster app apply ./pihole-2.31.0.tgz --values pihole.yaml --namespace dns
  muster app apply shop.yaml --image shop.tar
  muster app apply https://get.example/v1.5/install.yaml --name till`

export function addAppApply(app: CliCommand, context: Context): void {
  withAppOptions(app.command('apply'))
    .argument('<source...>', 'files, folders, URLs, - for stdin, or one Helm chart')
    .option(
      '-n, --namespace <name>',
      'the namespace for objects that specify none; created if missing',
      namespaceName,
    )
    .option('-R, --recursive', 'also read the manifests in subfolders')
    .option('--wait', 'wait until the app is ready, and print its URLs')
    .option('--name <name>', 'the name of the app (default: derived from the file name)')
    .option('--checksum <sha256>', 'the SHA-256 that the file must have; needed with http://')
    .option(
      '--image <file>',
      'a file from `docker save` to distribute to all machines; can be repeated',
      (path, before: string[] = []) => [...before, path],
    )
    .option(
      '--values <file>',
      'the values of a Helm chart; can be repeated',
      (path, before: string[] = []) => [...before, path],
    )
    .option('--repo <url>', 'the Helm repository that has the chart')
    .option('--version <version>', 'the version of a chart in a repository or registry (default: the latest)')
    .option('--plain-http', 'allow a chart repository or registry without TLS')
    .option('--pull-in-cluster', 'let the cluster download the chart, instead of storing it in the app')
    .summary('add or update an app, and wait until Kubernetes has applied it')
    .description('Distributes a manifest to all servers, and waits until Kubernetes has applied it.')
    .addHelpText('after', HELP)
    .action((sources: string[], options: ApplyOptions) => apply(sources, options, context))
}

async function apply(sources: readonly string[], options: ApplyOptions, context: Context): Promise<void> {
  const chart = await chartFrom(sources, options, context)
  if (chart !== null) return await applyChart(chart, options, context)
  const given = await manifestFrom(sources, options, context)
  const apps = await presentApps(options, context)
  const name = appNameOf(
    given.fileName,
    options.name,
    apps.map((app) => app.name),
  )
  const listed = apps.find((app) => app.name === name)
  const old = listed && (await checked(listed, options, context))
  const others = apps.filter((app) => app !== listed)
  if (options.name === undefined) refuseMistakenName(name, given, old, others)
  const archives = await archivesFor(options.image ?? [], given.text, old !== undefined, options, context)
  const isSame = old?.sha256 === given.sha256
  const hasLeftovers =
    old === undefined && (await context.connect(options).routes(APP_ROUTES).hasLeftovers({ app: name }))
  const before = hasLeftovers ? null : objectsBefore(old, given)
  const missing = straysOf(old, 'deleted')
  const fate = fateOf(without(before ?? [], given.objects), old, others, lacksHeading(name))
  const [added, deleted] =
    before === null ? [null, null] : [without(given.objects, without(before, missing)), fate.deleted]
  const warnings = [
    ...(deleted === null ? [hasLeftovers ? leftoverDeletions(name) : unknownDeletions(name)] : []),
    ...fate.lines,
    ...(isSame ? [] : others.flatMap((app) => sharedWith(app, given) ?? [])),
  ]
  const print = (message: string, more: readonly string[] = [], urls?: readonly string[]): void =>
    options.json
      ? context.printJson({ ok: true, message, name, sha256: given.sha256, added, deleted, urls })
      : context.print([message, ...more].map(shown).join('\n'))
  const count = `${given.objects.length} object${given.objects.length === 1 ? '' : 's'}`
  if (options.dryRun && !isSame) await requireManifestAccepted(name, given.sha256, options, context)
  if (options.dryRun)
    return print(
      isSame
        ? `${name} is unchanged${lacking(missing, ', and applying it would recreate ')}`
        : `${name} would be ${old ? 'updated' : 'added'}: ${count}`,
      [...warnings, ...archives.map(archiveLine)],
    )
  if (!isSame) await warnAndAsk(warnings, options, context)
  await bringImages(name, archives, options, context)
  await createNamespace(given, options, context)
  if (isSame) await applyAgain(old, options, context)
  else {
    await sendManifest(name, given.text, old?.sha256 ?? null, options, context)
    context.printNote(`Waiting for Kubernetes to apply ${name}.`)
  }
  const app = await settled({ name, sha256: given.sha256 }, `applied ${name}`, options, context)
  await requireWhole(app, missing.length > 0, options, context)
  await dropUnusedImages(name, given.text, options, context)
  const again = lacking(missing, 'got back ') || 'is unchanged'
  const message = isSame ? `${name} is applied, and ${again}` : `${name} is applied: ${count}`
  if (!options.wait) return print(message)
  const urls = await untilReady(app, options, context)
  print(message, readyLines(name, urls, given.objects), urls)
}

/** Creates the namespace given with --namespace. A failure is only a warning, because agents have no Kubernetes API. */
async function createNamespace(given: GivenManifest, options: ApplyOptions, context: Context): Promise<void> {
  const { namespace: name } = options
  if (name === undefined || !given.objects.some(({ namespace }) => namespace === name)) return
  const answer = await context
    .connect(options)
    .routes(WORKLOAD_ROUTES)
    .createNamespace({ name })
    .catch((error: unknown) => {
      context.printNote(`warning: cannot ensure that the namespace ${name} exists: ${errorText(error)}`)
      return null
    })
  if (answer?.isNew) context.printNote(`Created the namespace ${name}.`)
}

const lacking = (missing: readonly AppObject[], words: string): string =>
  missing.length === 0 ? '' : `${words}${objectsText(missing)}`

async function applyAgain(app: AppReport, options: AppOptions, context: Context): Promise<void> {
  const { name, sha256 } = app
  const answer = await context
    .connect(options)
    .routes(APP_ROUTES)
    .applyAgain({ name, sha256 })
    .catch(nullFromOlderDaemon)
  if (answer?.hasBegun) return context.printNote(`Waiting for Kubernetes to apply ${name} again.`)
  const missing = straysOf(app, 'deleted')
  if (missing.length === 0) return
  throw new CliError(
    'MUSTER_E_REFUSED',
    `${name} is missing ${objectsText(missing)}, and this machine cannot reapply it`,
    'run the command on a server, or with --cluster and an operator’s key',
  )
}

/**
 * Throws unless the app is applied and all its objects exist. An object that was terminating during the apply can be
 * missing even though the apply succeeded.
 */
async function requireWhole(
  app: AppReport,
  wasLacking: boolean,
  options: AppOptions,
  context: Context,
): Promise<void> {
  const { name, state, reason } = app
  const missing = wasLacking ? straysOf(await checked(app, options, context), 'deleted') : []
  if (missing.length > 0)
    throw new CliError(
      'MUSTER_E_NOT_REACHED',
      `the app ${name} is still missing ${objectsText(missing)}, which Kubernetes has not finished deleting`,
      'run the command again after the deletion has finished; Kubernetes deletes a PersistentVolumeClaim only when no pod uses it',
    )
  if (state === 'applied') return
  const absent = /namespaces "([a-z0-9-]+)" not found/.exec(reason ?? '')?.[1]
  const fix = absent
    ? `add that Namespace to the manifest or pass \`--namespace ${absent}\``
    : 'correct and reapply the manifest'
  throw new CliError(
    'MUSTER_E_REFUSED',
    `Kubernetes refuses ${name}: ${reason}`,
    `the manifest’s other objects may have been applied; ${fix}, or remove it with \`muster app remove ${name}\``,
    { name, reason },
  )
}

/** Returns the app's current Kubernetes objects, or null if they are unknown. */
function objectsBefore(old: AppReport | undefined, given: GivenManifest): readonly AppObject[] | null {
  if (old === undefined) return []
  return old.sha256 === given.sha256 ? given.objects : old.objects
}

/**
 * Throws if the app name that was derived from the manifest's file name is probably a mistake, for example if an app
 * with that name exists but has no objects in common with the manifest.
 */
function refuseMistakenName(
  name: string,
  given: GivenManifest,
  old: AppReport | undefined,
  others: readonly AppReport[],
): void {
  const isOther =
    old?.objects?.length && old.state !== 'refused' && inBoth(given.objects, old.objects).length === 0
  if (isOther)
    throw new UsageError(
      `an app named ${name} already exists, and has no objects in common with this manifest`,
      `to update the app, pass the same --namespace as before; to add a separate app, choose a different --name. Passing \`--name ${name}\` replaces the existing app, and deletes its objects`,
    )
  const owner = old === undefined ? others.find((app) => sharedWith(app, given) !== null) : undefined
  if (owner !== undefined)
    throw new UsageError(
      `${sharedWith(owner, given)}`,
      `\`--name ${owner.name}\` updates that app; \`--name ${name}\` adds a second one anyway`,
    )
}

/** Warns if another app defines the same objects. Namespace objects do not count, because apps often share them. */
function sharedWith({ name, objects }: AppReport, given: GivenManifest): string | null {
  const [first, ...rest] = inBoth(given.objects, objects ?? []).filter(({ kind }) => kind !== 'Namespace')
  if (first === undefined) return null
  const more = rest.length === 0 ? '' : ` and ${rest.length} more of these objects`
  return `the app ${name} already has ${objectText(first)}${more}: two apps would overwrite each other`
}
