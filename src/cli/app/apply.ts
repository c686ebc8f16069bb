import type { Command as Verb } from 'commander'
import { type AppObject, type AppReport, objectText } from '../../host/observe/apps/app-report.ts'
import { COMMAND_HELP } from '../framework/cluster-command.ts'
import type { Context } from '../framework/context.ts'
import { UsageError, VerbError } from '../framework/errors.ts'
import { appNameOf } from './app-name.ts'
import {
  type AppOptions,
  presentApps,
  requireManifestAccepted,
  sendManifest,
  settled,
  shown,
  warnAndAsk,
  withAppOptions,
} from './change-app.ts'
import { deletionLines, inBoth, leftoverDeletions, unknownDeletions, without } from './deletions.ts'
import { type GivenManifest, manifestFrom } from './manifest-source.ts'

interface ApplyOptions extends AppOptions {
  readonly name?: string
  readonly checksum?: string
}

const HELP = `
The app is named after the file, without its version: shop-1.5.yaml updates shop. Objects that the app had and the new
text lacks are deleted, with their volumes: you see them first, and are asked. If Kubernetes refuses the manifest, the
command fails with the reason, and \`muster status\` shows it until the app is corrected or removed.
${COMMAND_HELP} It also has "name", "sha256", and "added" and "deleted" as lists of
{"group", "kind", "namespace", "name"}, or null if no server can tell.

Examples:
  muster app apply shop.yaml
  muster app apply https://get.example/v1.5/install.yaml --name till
  helm template shop ./chart | muster app apply - --name shop --yes`

export function addAppApply(app: Verb, context: Context): void {
  withAppOptions(app.command('apply'))
    .argument('<file>', 'a manifest: a file, an address, or - for the standard input')
    .option('--name <name>', 'the name of the app (default: that of the file)')
    .option('--checksum <sha256>', 'the SHA-256 that the file must have; needed with http://')
    .summary('add or update an app, and wait until Kubernetes has applied it')
    .description('Gives one manifest to all servers, and waits until Kubernetes has applied it.')
    .addHelpText('after', HELP)
    .action((source: string, options: ApplyOptions) => apply(source, options, context))
}

async function apply(source: string, options: ApplyOptions, context: Context): Promise<void> {
  const given = await manifestFrom(source, options.checksum, context)
  const apps = await presentApps(options, context)
  const name = appNameOf(
    given.fileName,
    options.name,
    apps.map((app) => app.name),
  )
  const old = apps.find((app) => app.name === name)
  const others = apps.filter((app) => app !== old)
  if (options.name === undefined) refuseMistakenName(name, given, old, others)
  const isSame = old?.sha256 === given.sha256
  const hasLeftovers = old === undefined && (await context.connect(options).hasLeftovers({ app: name }))
  const before = hasLeftovers ? null : objectsBefore(old, given)
  const [added, deleted] =
    before === null ? [null, null] : [without(given.objects, before), without(before, given.objects)]
  const warnings = [
    ...(deleted === null ? [hasLeftovers ? leftoverDeletions(name) : unknownDeletions(name)] : []),
    ...(deleted?.length ? [`The new text of ${name} lacks these objects. Kubernetes deletes them:`] : []),
    ...deletionLines(deleted ?? [], others),
    ...(isSame ? [] : others.flatMap((app) => sharedWith(app, given) ?? [])),
  ]
  const print = (message: string, more: readonly string[] = []): void =>
    options.json
      ? context.printJson({ ok: true, message, name, sha256: given.sha256, added, deleted })
      : context.print([message, ...more].map(shown).join('\n'))
  const count = `${given.objects.length} object${given.objects.length === 1 ? '' : 's'}`
  if (options.dryRun && !isSame) await requireManifestAccepted(name, given.sha256, options, context)
  if (options.dryRun)
    return print(
      isSame ? `${name} has this text already` : `${name} would be ${old ? 'updated' : 'added'}: ${count}`,
      warnings,
    )
  if (!isSame) {
    await warnAndAsk(warnings, options, context)
    await sendManifest(name, given.text, old?.sha256 ?? null, options, context)
    context.remark(`Waiting for Kubernetes to apply ${name}.`)
  }
  const { state, reason } = await settled({ name, sha256: given.sha256 }, `applied ${name}`, options, context)
  if (state === 'applied')
    return print(isSame ? `${name} is applied, and has this text already` : `${name} is applied: ${count}`)
  throw new VerbError(
    'MUSTER_E_REFUSED',
    `Kubernetes refuses ${name}: ${reason}`,
    `its other objects may have been applied; correct it and apply it again, or take it out with \`muster app remove ${name}\``,
    { name, reason },
  )
}

/** Returns the objects that the app has now, or null if no server can tell. */
function objectsBefore(old: AppReport | undefined, given: GivenManifest): readonly AppObject[] | null {
  if (old === undefined) return []
  return old.sha256 === given.sha256 ? given.objects : old.objects
}

/** Many projects call their file install.yaml, and a renamed file is still the same app. */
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
      `there is an app named ${name}, but it has none of these objects`,
      `for a second app choose another --name; \`--name ${name}\` replaces that one, and deletes its objects`,
    )
  const owner = old === undefined ? others.find((app) => sharedWith(app, given) !== null) : undefined
  if (owner !== undefined)
    throw new UsageError(
      `${sharedWith(owner, given)}`,
      `\`--name ${owner.name}\` updates that app; \`--name ${name}\` adds a second one all the same`,
    )
}

/** Apps often bring the same Namespace, which does no harm until one of them drops it. */
function sharedWith({ name, objects }: AppReport, given: GivenManifest): string | null {
  const [first, ...rest] = inBoth(given.objects, objects ?? []).filter(({ kind }) => kind !== 'Namespace')
  if (first === undefined) return null
  const more = rest.length === 0 ? '' : ` and ${rest.length} more of these objects`
  return `the app ${name} already has ${objectText(first)}${more}: two apps would overwrite each other`
}
