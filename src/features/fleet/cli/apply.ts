/** Implements `muster sites apply`. */

import type { Command } from 'commander'
import { withDowngradeOption } from '../../../cli/config/change-settings.ts'
import { validateReason, withYesOption } from '../../../cli/framework/cluster-command.ts'
import { type Context, withJson } from '../../../cli/framework/context.ts'
import { CliError, EXIT } from '../../../cli/framework/errors.ts'
import { withVolumeBackupOption } from '../../../cli/framework/feature.ts'
import { withOwnKeyOption } from '../../../cli/operator/allowed-keys.ts'
import { DOWNTIME_HELP } from '../../../cli/rollout/rollout-commands.ts'
import { ROLLOUT_TIMEOUT_MS } from '../../../cli/rollout/wait.ts'
import { readContexts } from '../../../cli/sites/contexts-file.ts'
import { existingContextsPath } from '../../../cli/sites/contexts-path.ts'
import {
  keyReader,
  type LearntContext,
  type RemoteCluster,
  remoteClusterOf,
  saveLearnt,
} from '../../../cli/sites/remote-cluster.ts'
import { confirm, requireTerminalOrYes } from '../../../cli/terminal/confirm.ts'
import { parseDuration } from '../../../cli/terminal/duration.ts'
import { ConfigError, REPORTED_KEYS_MAX } from '../../../config/config-error.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import { NoDaemonError } from '../../../host/api/errors.ts'
import { shown } from '../../apps/cli/app-options.ts'
import type { FleetOptions } from './differences.ts'
import { FleetFolder, type Wave } from './folder.ts'
import { countsText, Progress } from './progress.ts'
import { inState, type SiteRun, WaveRunner } from './waves.ts'

const HELP = `
The folder's fleet.yaml lists the waves, the settings, the system image and the apps (docs/fleet.md). A wave has passed
when its rollouts have ended, and its apps have stayed ready without restarts for the soak time. A failure halts all
later waves. To go back, revert the folder and apply it again. Offline sites are skipped.

The command keeps no state. After an interruption, run it again from any computer.

JSON output: {"ok", "changed", "sites": [{"name", "wave", "state", "differences", "changed", "reason", "hint"}]}. The
error of a failed wave also has "sites".

Exit codes: 0 success, even if sites were skipped, 1 a site failed, 2 usage error or a
mistake in the folder, 3 the first wave is offline, 4 --dry-run found differences.

Examples:
  muster sites apply fleet/ --dry-run
  muster sites apply fleet/ --yes --why "release 42"`

export function addSitesApply(sites: Command, context: Context): void {
  const command = withYesOption(withJson(sites.command('apply')))
    .summary('apply a folder to many clusters, wave by wave')
    .description('Applies the settings, system image and apps in a folder to many clusters, wave by wave.')
    .argument('<folder>', 'a folder with a fleet.yaml')
    .option('--dry-run', 'show and validate the differences without applying them')
    .option('--why <text>', 'a reason to record in each site’s history')
    .option(
      '--timeout <duration>',
      'fail a site after this time without progress (default: 30m)',
      parseDuration,
    )
    .option('--accept-downtime', DOWNTIME_HELP)
    .option('--retry', 'roll out the image even where it has already failed')
    .option('--delete-volumes', 'allow changes to an app that may delete its volumes')
  withDowngradeOption(withOwnKeyOption(withVolumeBackupOption(command)))
    .addHelpText('after', HELP)
    // `muster sites` has --json too, and commander gives the option to that parent.
    .action((folder: string) => apply(folder, command.optsWithGlobals(), context))
}

async function apply(folder: string, options: FleetOptions, context: Context): Promise<void> {
  const { io, printNote } = context
  if (options.why !== undefined) validateReason(options.why)
  const path = existingContextsPath(io)
  const wanted = await new FleetFolder(folder, context).waves(readContexts(path))
  const progress = new Progress(context)
  const keyOf = keyReader(io.env)
  const learnt: LearntContext[] = []
  const waves = wanted.map((wave) => ({
    ...wave,
    sites: wave.sites.map((site): SiteRun => {
      const { name, saved } = site
      const remote = remoteClusterOf(name, saved, null, printNote, io.env, keyOf(saved))
      learnt.push({ name, before: saved, after: remote.learnt })
      return {
        ...site,
        options: { ...options, yes: true },
        context: siteContext(remote, progress, context),
        report: {
          name,
          wave: wave.name,
          state: 'offline',
          differences: [],
          changed: false,
          reason: null,
          hint: null,
        },
      }
    }),
  }))
  const all = waves.flatMap(({ sites }) => sites)
  const sites = all.map(({ report }) => report)
  const runner = new WaveRunner(waves, options.timeout ?? ROLLOUT_TIMEOUT_MS, progress)
  await runner.survey(all)
  await saveLearnt(
    path,
    learnt.filter(({ before, after }) => after() !== before),
    printNote,
    io.env,
  )
  if (runner.mistakes.size > 0)
    throw new ConfigError([...runner.mistakes.values()].slice(0, REPORTED_KEYS_MAX))
  const preview = options.json ? io.stderr : io.stdout
  preview.write(`${waves.flatMap(previewLines).map(shown).join('\n')}\n`)

  const hasDrift = inState(all, 'differs').length > 0
  if (options.dryRun && inState(all, 'failed').length > 0)
    throw new CliError(
      'MUSTER_E_REFUSED',
      ['the folder cannot be applied to these sites', ...failureLines(all)].join('\n'),
      'correct the folder, the flags or the sites; nothing was changed',
      { sites },
    )
  if (hasDrift && !options.dryRun && !options.yes) {
    requireTerminalOrYes(io)
    await confirm('The folder is applied wave by wave, also to offline sites that return in time.', io)
  }
  const halted = options.dryRun
    ? waves.slice(0, 1).find((wave) => wave.sites.every(({ report }) => report.state === 'offline'))
    : await runner.run()
  if (halted) throw haltError(halted, all)
  if (options.dryRun && hasDrift) context.end(EXIT.drift)
  const changed = options.dryRun ? hasDrift : sites.some((site) => site.changed)
  if (options.json) return context.printJson({ ok: true, changed, sites })
  const offline = inState(all, 'offline').map(({ name }) => name)
  context.print(`${countsText(sites)}${changed ? '' : '; nothing to change'}`)
  if (offline.length > 0) context.print(`Run the command again later for ${joinNames(offline)}.`)
}

/** Returns a context that addresses one site, and that labels its output with the site's name. */
function siteContext({ name, client, key }: RemoteCluster, progress: Progress, context: Context): Context {
  const note = (text: string): void => progress.note(name, text.trimEnd())
  return {
    ...context,
    io: { ...context.io, stdout: { write: note }, stderr: { write: note } },
    print: note,
    printNote: note,
    connect: () => client,
    connectForStatus: () => client,
    keyFor: () => key,
    cluster: () => name,
  }
}

const previewLines = ({ name, sites }: Wave<SiteRun>): string[] => [
  `wave ${name}: ${countsText(sites.map(({ report }) => report))}`,
  ...sites.flatMap(({ report: { name: site, state, reason, differences } }) =>
    (reason === null ? differences : [`${state}: ${reason}`]).map((line) => `  ${site}: ${line}`),
  ),
]

const failureLines = (sites: readonly SiteRun[]): string[] =>
  inState(sites, 'failed').map(({ report }) => `${report.name}: ${report.reason} (${report.hint})`)

function haltError({ name, sites }: Wave<SiteRun>, all: readonly SiteRun[]): Error {
  const failures = failureLines(sites)
  const data = { sites: all.map(({ report }) => report) }
  return failures.length === 0
    ? new NoDaemonError(
        `no site of the first wave (${name}) is reachable, so nothing was changed`,
        'try again later, or move a reachable site into that wave',
      )
    : new CliError(
        'MUSTER_E_REFUSED',
        [`the wave ${name} does not pass, so the run halts`, ...failures].join('\n'),
        'to go back, revert the folder and run `muster sites apply` again. A site that keeps failing halts all later waves: fix it, or move it to a last wave of its own',
        data,
      )
}
