/** Implements `muster app history`, `muster app show` and `muster app rollback`. */

import type { Command as CliCommand } from 'commander'
import { askDaemon, tooOldError } from '../../../cli/framework/ask-daemon.ts'
import { COMMAND_HELP } from '../../../cli/framework/cluster-command.ts'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { CliError, UsageError } from '../../../cli/framework/errors.ts'
import { nearest } from '../../../cli/framework/nearest.ts'
import { plain } from '../../../cli/terminal/plain.ts'
import { table } from '../../../cli/terminal/table.ts'
import { chartOfManifest } from '../../../config/manifest/chart-manifest.ts'
import { readManifest } from '../../../config/manifest/read-manifest.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { timeText } from '../../volumes/cli/text.ts'
import { APP_ROUTES, HISTORY_ROUTES } from '../api.ts'
import type { AppReport } from '../app-report.ts'
import { VERSIONS_MAX, type Version } from '../core/history.ts'
import { NO_OBJECTS_SHA256 } from '../manifest-content.ts'
import { withAppOptions } from './app-options.ts'
import { deploy } from './change-workflow.ts'
import { identified } from './charts/chart-source.ts'
import { presentApps } from './manifest-requests.ts'
import { appObjectOf } from './manifest-source.ts'
import type { DeployOptions } from './types.ts'

const NAME_HELP = 'the name of a current or removed app'
const EXIT_CODES = 'Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable.'
const HISTORY_HELP = `
JSON output: {"name", "versions": [{"version", "current", "sha256", "at", "who", "why", "images"}]}, oldest first. "at",
"who" and "why" are null if unknown.

${EXIT_CODES}`
const ROLLBACK_HELP = `
The rollback becomes the app's newest version, so a second rollback without --to undoes the first. It does not change the
data on volumes. If it recreates a deleted claim, it prints the command that restores the data.
${COMMAND_HELP} The output has the same further keys as that of \`muster app apply\`.

Examples:
  muster app rollback shop --wait
  muster app rollback shop --to 3 --dry-run`

function versionNumber(word: string): number {
  if (/^\d{1,9}$/.test(word)) return Number(word)
  throw new UsageError(`${JSON.stringify(word)} is not a version number`, 'see `muster app history NAME`')
}

export function addAppHistory(app: CliCommand, context: Context): void {
  withSocket(withJson(app.command('history')))
    .argument('<name>', NAME_HELP)
    .summary('list the kept versions of an app')
    .description(`Lists the last ${VERSIONS_MAX} versions of an app, with their uploaded images.`)
    .addHelpText('after', HISTORY_HELP)
    .action((name: string, options: JsonOption & SocketOption) => list(name, options, context))
  withSocket(withJson(app.command('show')))
    .argument('<name>', NAME_HELP)
    .option('--revision <number>', 'a version from `muster app history` (default: the newest)', versionNumber)
    .summary('print the stored manifest of an app')
    .description(
      'Prints a stored manifest, including its Secrets. Run it on a server, or with an operator’s key.',
    )
    .addHelpText('after', `\nJSON output: {"name", "version", "manifest"}.\n\n${EXIT_CODES}`)
    .action(async (name: string, options: JsonOption & SocketOption & { readonly revision?: number }) => {
      const client = context.connect(options)
      const { versions } = await historyOf(name, await client.routes(APP_ROUTES).apps({}), client)
      const { number, text } = await storedVersion(
        name,
        versions,
        options.revision ?? versions.at(-1)?.number,
        client,
      )
      if (options.json) context.printJson({ name, version: number, manifest: text })
      else context.io.stdout.write(text)
    })
  withAppOptions(app.command('rollback'))
    .argument('<name>', NAME_HELP)
    .option(
      '--to <number>',
      'a version from `muster app history` (default: the previous one, or the last one of a removed app)',
      versionNumber,
    )
    .option('--wait', 'wait until the app is ready, and print its URLs')
    .summary('return an app to an earlier version, or bring a removed app back')
    .description('Applies a kept version of an app again, with its Helm values and uploaded images.')
    .addHelpText('after', ROLLBACK_HELP)
    .action((name: string, options: RollbackOptions) => rollBack(name, options, context))
}

/** Returns an app's versions, and its current version unless the app is removed. */
async function historyOf(
  name: string,
  apps: readonly AppReport[],
  client: DaemonClient,
): Promise<{ versions: readonly Version[]; current: Version | undefined }> {
  const reply = await askDaemon(() => client.routes(HISTORY_ROUTES).appHistory({ app: name }))
  if (reply.kind === 'too-old') throw tooOldError('keep app versions')
  if (reply.kind === 'cannot-tell') throw reply.error
  const { versions, names } = reply.value
  const app = apps.find((each) => each.name === name && each.sha256 !== NO_OBJECTS_SHA256)
  if (app !== undefined && app.sha256 !== versions.at(-1)?.sha256)
    throw new CliError(
      'MUSTER_E_NOT_REACHED',
      `the servers have not recorded the current version of ${name} yet, or somebody else has just changed the app`,
      'try again in a moment; `muster status` shows whether they can get its manifest',
    )
  if (versions.length > 0) return { versions, current: app && versions.at(-1) }
  throw new CliError(
    'MUSTER_E_REFUSED',
    `no version of an app named ${name} is kept`,
    names.length === 0 ? 'see `muster app list`' : nearest(name, names, 'apps'),
  )
}

async function storedVersion(
  name: string,
  versions: readonly Version[],
  number: number | undefined,
  client: DaemonClient,
): Promise<Version & { readonly text: string }> {
  const version = versions.find((each) => each.number === number)
  const text =
    version && (await client.routes(HISTORY_ROUTES).appManifest({ app: name, number: version.number })).text
  if (version && text) return { ...version, text }
  throw new CliError(
    'MUSTER_E_REFUSED',
    version
      ? `the stored manifest of version ${number} of ${name} was deleted or changed`
      : `${name} has no ${number === undefined ? 'earlier version' : `version ${number}`}`,
    `\`muster app history ${name}\` lists the kept versions`,
  )
}

async function list(name: string, options: JsonOption & SocketOption, context: Context): Promise<void> {
  const client = context.connect(options)
  const history = await historyOf(name, await client.routes(APP_ROUTES).apps({}), client)
  const versions = history.versions.map(({ number, sha256, at, who, why, archives }) => ({
    version: number,
    current: number === history.current?.number,
    sha256,
    at: at === null ? null : timeText(at),
    who,
    why,
    images: [...new Set(archives.flatMap(({ images }) => images))],
  }))
  if (options.json) return context.printJson({ name, versions })
  const rows = versions.map(({ version, current, sha256, at, who, why, images }) =>
    [
      `${version}${current ? ' (current)' : ''}`,
      at ?? '-',
      who ?? '-',
      sha256.slice(0, 12),
      images.join(',') || '-',
      why ?? '',
    ].map(plain),
  )
  context.print(table(['VERSION', 'APPLIED', 'BY', 'CHECKSUM', 'UPLOADED IMAGES', 'WHY'], rows).join('\n'))
  if (history.current === undefined)
    context.printNote(`${name} is removed. \`muster app rollback ${name}\` brings it back.`)
}

type RollbackOptions = DeployOptions & { readonly to?: number }

async function rollBack(name: string, options: RollbackOptions, context: Context): Promise<void> {
  const client = context.connect(options)
  const apps = await presentApps(options, context)
  // With --to, the current version need not be recorded. It never is if no server can download its manifest.
  const { versions, current } = await historyOf(name, options.to === undefined ? apps : [], client)
  const wanted = options.to ?? versions.findLast((each) => each !== current)?.number
  const { number, text, archives } = await storedVersion(name, versions, wanted, client)
  const reading = readManifest(Buffer.from(text), `version ${number} of ${name}`)
  if (reading.kind === 'error')
    throw new CliError('MUSTER_E_REFUSED', reading.message, 'choose another version with --to')
  const chart = chartOfManifest(name, text)
  const source = chart ? await identified(chart) : { text, objects: reading.objects.map(appObjectOf) }
  const why = options.why ?? `rollback to version ${number}`
  context.printNote(`${name} ${options.dryRun ? 'would return' : 'returns'} to version ${number}.`)
  await deploy(
    { name, source, apps, stored: archives },
    { ...options, why, isRollback: true, namespace: chart?.namespace },
    context,
  ).catch((error: unknown) => {
    if (!(error instanceof CliError) || error.code !== 'MUSTER_E_NOT_REACHED') throw error
    throw new CliError(
      error.code,
      error.message,
      `${error.hint}. To repeat this rollback, pass \`--to ${number}\``,
      error.data,
      error.cause,
    )
  })
}
