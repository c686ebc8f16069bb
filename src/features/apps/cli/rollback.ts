/** Implements `muster app rollback`. */
import type { Command as CliCommand } from 'commander'
import { COMMAND_HELP } from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { type DaemonReply, queryDaemon } from '../../../cli/framework/query-daemon.ts'
import { chartOfManifest } from '../../../config/manifest/chart-manifest.ts'
import { readManifest } from '../../../config/manifest/read-manifest.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { HISTORY_ROUTES, type Readiness, WORKLOAD_ROUTES } from '../api.ts'
import type { AppVersion } from '../core/history.ts'
import {
  failingVersions,
  isResultOfRollback,
  isSameContent,
  type OpenRollback,
  rollbackTarget,
  wasReady,
} from '../core/outcomes.ts'
import { withAppOptions } from './app-options.ts'
import { deploy } from './change-workflow.ts'
import { withChartIdentity } from './charts/chart-source.ts'
import type { AppChange } from './compute-change.ts'
import {
  APP_NAME_HELP,
  fetchAppHistory,
  fetchStoredVersion,
  type KeptVersions,
  parseVersionNumber,
} from './history.ts'
import { fetchInstalledApps } from './manifest-requests.ts'
import { toAppObject } from './manifest-source.ts'
import type { DeployOptions } from './types.ts'

const HELP = `
Without --to, the command skips versions that were refused or did not stay ready. After an update that never became
ready, it returns to the version that was running, unless that version is crashing. If the running version fails, the
command skips all versions with its content, and prefers one that was ready for five minutes.

The rollback becomes the app's newest version, so a second rollback undoes the first. After an error, the command
continues the same rollback instead.

A rollback does not change the data on existing volumes. Before it recreates a deleted claim, it restores the claim's last
backup. If it cannot, it stops, and leaves the app unchanged.
${COMMAND_HELP} The output has the same further keys as that of \`muster app apply\`.

Examples:
  muster app rollback shop --wait
  muster app rollback shop --to 3 --dry-run`

type RollbackOptions = DeployOptions & { readonly to?: number }

export function addAppRollback(app: CliCommand, context: Context): void {
  withAppOptions(app.command('rollback'))
    .argument('<name>', APP_NAME_HELP)
    .option(
      '--to <number>',
      'a version from `muster app history` (default: the last earlier one that worked)',
      parseVersionNumber,
    )
    .option('--wait', 'wait until the app is ready, and print its URLs')
    .option('--allow-empty-volumes', 'continue even if the data of a deleted claim cannot be restored')
    .summary('return an app to an earlier version, or bring a removed app back')
    .description('Applies a kept version of an app again, with its Helm values and uploaded images.')
    .addHelpText('after', HELP)
    .action((name: string, options: RollbackOptions) => rollBack(name, options, context))
}

async function rollBack(name: string, options: RollbackOptions, context: Context): Promise<void> {
  const client = context.connect(options)
  const apps = await fetchInstalledApps(options, context)

  // With --to, the current version need not be recorded. It never is if no server can download its manifest.
  const history = await fetchAppHistory(name, options.to === undefined ? apps : [], client)
  const { number, storedAs } = await chooseVersion(name, history, options, context)
  const { text, archives } = await fetchStoredVersion(name, history.versions, storedAs, client)

  const parsed = readManifest(Buffer.from(text), `version ${number} of ${name}`)
  if (parsed.kind === 'error') {
    throw new CliError('MUSTER_E_REFUSED', parsed.message, 'choose another version with --to')
  }

  const chart = chartOfManifest(name, text)
  const source = chart ? await withChartIdentity(chart) : { text, objects: parsed.objects.map(toAppObject) }
  const reason = options.why ?? `rollback to version ${number}`
  context.printNote(`${name} ${options.dryRun ? 'would return' : 'returns'} to version ${number}.`)

  const markRollback = (rollback: OpenRollback | null): Promise<DaemonReply<unknown>> =>
    queryDaemon(() => client.routes(HISTORY_ROUTES).markRollback({ app: name, rollback }))

  let hasBegun = false

  const beforeChange = async ({ sha256 }: AppChange): Promise<void> => {
    const reply = await markRollback({ from: history.versions.at(-1)?.number ?? 0, to: number, sha256 })
    // With --to, a repeated command is safe without the mark.
    if (reply.kind === 'cannot-tell' && options.to === undefined) {
      throw new CliError(
        'MUSTER_E_NOT_REACHED',
        `cannot record the rollback: ${reply.error.message}`,
        `nothing was changed. To roll back without that record, pass \`--to ${number}\``,
        {},
        reply.error,
      )
    }
    hasBegun = true
  }

  try {
    await deploy(
      { name, source, apps, storedArchives: archives, beforeChange },
      { ...options, why: reason, isRollback: true, namespace: chart?.namespace },
      context,
    )
  } catch (error) {
    if (!hasBegun || !(error instanceof CliError)) throw error
    const hint = `${error.hint}. To repeat this rollback, pass \`--to ${number}\``
    throw new CliError(error.code, error.message, hint, error.data, error.cause)
  }

  if (!hasBegun) return
  const endReply = await markRollback(null)
  if (endReply.kind === 'cannot-tell') {
    context.printNote(
      `warning: cannot record that the rollback has finished, so the next one needs --to: ${endReply.error.message}`,
    )
  }
}

interface VersionChoice {
  readonly number: number
  /** The kept version that has the content. It differs if the rollback has pushed its own target out of the history. */
  readonly storedAs: number
}

async function chooseVersion(
  name: string,
  { versions, current, rollback }: KeptVersions,
  options: RollbackOptions,
  context: Context,
): Promise<VersionChoice> {
  const { to } = options
  const newest = versions.at(-1)
  if (
    rollback &&
    newest &&
    isResultOfRollback(rollback, newest) &&
    (to === undefined || to === rollback.to)
  ) {
    context.printNote(`Continuing the unfinished rollback of ${name}. To choose another version, pass --to.`)
    const isKept = versions.some(({ number }) => number === rollback.to)
    return { number: rollback.to, storedAs: isKept ? rollback.to : newest.number }
  }

  if (to !== undefined) return { number: to, storedAs: to }
  const readiness = current && (await fetchReadiness(name, context.connect(options)))
  const failing = failingVersions(versions, current, readiness)
  const target = rollbackTarget(versions, current, readiness)
  if (target === undefined) throw noTargetError(name, versions.length > 1 || current === undefined)

  const skipped = versions.filter((version) => version !== current && version.number > target.number)
  for (const version of skipped) {
    context.printNote(`Skipping version ${version.number}, which ${skipReason(version, current, failing)}.`)
  }
  return { number: target.number, storedAs: target.number }
}

/** If no server can tell, the recorded outcomes decide alone, because a rollback may be what repairs the cluster. */
async function fetchReadiness(name: string, client: DaemonClient): Promise<Readiness | undefined> {
  const reply = await queryDaemon(() => client.routes(WORKLOAD_ROUTES).readiness({ app: name }))
  return reply.kind === 'answered' ? reply.value.apps[0] : undefined
}

function skipReason(
  version: AppVersion,
  current: AppVersion | undefined,
  failing: readonly AppVersion[],
): string {
  if (version.outcome === 'refused') return 'was refused'
  if (current !== undefined && isSameContent(version, current)) return 'is the same as the current version'
  if (failing.some((failingVersion) => isSameContent(version, failingVersion))) return 'is crashing now'
  if (wasReady(version)) return 'was ready only briefly'
  return version.outcome === 'not-ready' ? 'never became ready' : 'is not known to have worked'
}

const noTargetError = (name: string, hasOtherVersions: boolean): CliError =>
  new CliError(
    'MUSTER_E_REFUSED',
    `${name} has no earlier version${hasOtherVersions ? ' that Kubernetes accepted and that differs from the failing one' : ''}`,
    `\`muster app history ${name}\` lists the kept versions${hasOtherVersions ? ', and --to selects one anyway' : ''}`,
  )
