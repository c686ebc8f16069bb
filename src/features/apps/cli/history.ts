/** Implements `muster app history` and `muster app show`. */

import type { Command as CliCommand } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { didYouMeanHint } from '../../../cli/framework/did-you-mean.ts'
import { CliError, UsageError } from '../../../cli/framework/errors.ts'
import { queryDaemon } from '../../../cli/framework/query-daemon.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { formatTable } from '../../../cli/terminal/table.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { timeText } from '../../volumes/cli/text.ts'
import { APP_ROUTES, HISTORY_ROUTES } from '../api.ts'
import type { AppReport } from '../app-report.ts'
import { APP_VERSIONS_MAX, type AppVersion } from '../core/history.ts'
import type { OpenRollback, Outcome } from '../core/outcomes.ts'
import { EMPTY_MANIFEST_SHA256 } from '../manifest-content.ts'

export const APP_NAME_HELP = 'the name of a current or removed app'
const EXIT_CODES = 'Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable.'
const HISTORY_HELP = `
OUTCOME is ready, not-ready, refused, or applied if muster cannot check the app's readiness. A version that has stayed
ready for five minutes keeps that outcome.

JSON output: {"name", "versions": [{"version", "current", "outcome", "sha256", "at", "who", "why", "images"}]}, oldest
first. "outcome", "at", "who" and "why" are null if unknown.

${EXIT_CODES}`

export function parseVersionNumber(arg: string): number {
  if (/^\d{1,9}$/.test(arg)) return Number(arg)
  throw new UsageError(`${JSON.stringify(arg)} is not a version number`, 'see `muster app history NAME`')
}

export function addAppHistory(app: CliCommand, context: Context): void {
  withSocket(withJson(app.command('history')))
    .argument('<name>', APP_NAME_HELP)
    .summary('list the kept versions of an app')
    .description(
      `Lists up to ${APP_VERSIONS_MAX} versions of an app, always including the last one that worked.`,
    )
    .addHelpText('after', HISTORY_HELP)
    .action((name: string, options: JsonOption & SocketOption) => printHistory(name, options, context))

  withSocket(withJson(app.command('show')))
    .argument('<name>', APP_NAME_HELP)
    .option(
      '--revision <number>',
      'a version from `muster app history` (default: the newest)',
      parseVersionNumber,
    )
    .summary('print the stored manifest of an app')
    .description(
      'Prints a stored manifest, including its Secrets. Run it on a server, or with an operator’s key.',
    )
    .addHelpText('after', `\nJSON output: {"name", "version", "manifest"}.\n\n${EXIT_CODES}`)
    .action(async (name: string, options: JsonOption & SocketOption & { readonly revision?: number }) => {
      const client = context.connect(options)
      const { versions } = await fetchAppHistory(name, await client.routes(APP_ROUTES).apps({}), client)
      const { number, text } = await fetchStoredVersion(
        name,
        versions,
        options.revision ?? versions.at(-1)?.number,
        client,
      )

      context.printSecret(options.json ? { name, version: number, manifest: text } : text)
    })
}

export interface KeptVersions {
  readonly versions: readonly AppVersion[]
  /** Undefined if the app is removed. */
  readonly current: AppVersion | undefined
  readonly rollback: OpenRollback | undefined
}

export async function fetchAppHistory(
  name: string,
  apps: readonly AppReport[],
  client: DaemonClient,
): Promise<KeptVersions> {
  const { versions, names, rollback } = await client.routes(HISTORY_ROUTES).appHistory({ app: name })
  const app = apps.find((report) => report.name === name && report.sha256 !== EMPTY_MANIFEST_SHA256)
  if (app !== undefined && app.sha256 !== versions.at(-1)?.sha256) {
    throw new CliError(
      'MUSTER_E_NOT_REACHED',
      `the servers have not recorded the current version of ${name} yet, or somebody else has just changed the app`,
      'try again in a moment; `muster status` shows whether they can get its manifest',
    )
  }

  if (versions.length > 0) return { versions, current: app && versions.at(-1), rollback }
  throw new CliError(
    'MUSTER_E_REFUSED',
    `no version of an app named ${name} is kept`,
    names.length === 0 ? 'see `muster app list`' : didYouMeanHint(name, names, 'apps'),
  )
}

export async function fetchStoredVersion(
  name: string,
  versions: readonly AppVersion[],
  number: number | undefined,
  client: DaemonClient,
): Promise<AppVersion & { readonly text: string }> {
  const version = versions.find((keptVersion) => keptVersion.number === number)
  const text =
    version && (await client.routes(HISTORY_ROUTES).appManifest({ app: name, number: version.number })).text
  if (version && text) return { ...version, text }
  throw new CliError(
    'MUSTER_E_REFUSED',
    version
      ? `the stored manifest of version ${number} of ${name} was deleted or changed`
      : `${name} has no version ${number}`,
    `\`muster app history ${name}\` lists the kept versions`,
  )
}

/** Returns the manifest that an app has now, or null if the daemon cannot provide it. */
export async function fetchCurrentManifest(
  { name, sha256 }: AppReport,
  client: DaemonClient,
): Promise<string | null> {
  const routes = client.routes(HISTORY_ROUTES)
  const reply = await queryDaemon(async () => {
    const { versions } = await routes.appHistory({ app: name })
    const version = versions.findLast((keptVersion) => keptVersion.sha256 === sha256)
    return version === undefined
      ? null
      : (await routes.appManifest({ app: name, number: version.number })).text
  })
  return reply.kind === 'answered' ? reply.value : null
}

const outcomeLabel = (outcome: Outcome | undefined): string | null =>
  outcome === 'steady' ? 'ready' : (outcome ?? null)

async function printHistory(
  name: string,
  options: JsonOption & SocketOption,
  context: Context,
): Promise<void> {
  const client = context.connect(options)
  const history = await fetchAppHistory(name, await client.routes(APP_ROUTES).apps({}), client)
  const versions = history.versions.map(({ number, outcome, sha256, at, who, why: reason, archives }) => ({
    version: number,
    current: number === history.current?.number,
    outcome: outcomeLabel(outcome),
    sha256,
    at: at === null ? null : timeText(at),
    who,
    why: reason,
    images: [...new Set(archives.flatMap(({ images }) => images))],
  }))
  if (options.json) return context.printJson({ name, versions })

  const rows = versions.map(({ version, current, outcome, sha256, at, who, why: reason, images }) =>
    [
      `${version}${current ? ' (current)' : ''}`,
      outcome ?? 'unknown',
      at ?? '-',
      who ?? '-',
      sha256.slice(0, 12),
      images.join(',') || '-',
      reason ?? '',
    ].map(sanitizeText),
  )
  context.print(
    formatTable(['VERSION', 'OUTCOME', 'APPLIED', 'BY', 'CHECKSUM', 'UPLOADED IMAGES', 'WHY'], rows).join(
      '\n',
    ),
  )
  if (history.current === undefined) {
    context.printNote(`${name} is removed. \`muster app rollback ${name}\` brings it back.`)
  }
}
