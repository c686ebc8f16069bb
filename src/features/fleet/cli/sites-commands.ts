/** Declares the subcommands of `muster sites`. */
import { type Command, Option } from 'commander'
import { withDowngradeOption } from '../../../cli/config/change-settings.ts'
import { withYesOption } from '../../../cli/framework/cluster-command.ts'
import { type Context, withJson } from '../../../cli/framework/context.ts'
import { withVolumeBackupOption } from '../../../cli/framework/feature.ts'
import { withOwnKeyOption } from '../../../cli/operator/allowed-keys.ts'
import { parseDuration } from '../../../cli/terminal/duration.ts'
import { restrictToOwner } from '../../../cli/terminal/write-secret.ts'
import { withTemporaryOption } from '../../backups/cli/bucket.ts'
import { applyFolder } from './apply.ts'
import { initFolder } from './init.ts'
import { raiseLevels } from './raise-level.ts'

const APPLY_HELP = `
The folder's fleet.yaml lists the waves, the settings, the system image and the apps (docs/fleet.md). A wave has passed
when its rollouts have ended, and its apps have stayed ready without restarts for the soak time. A failure halts all
later waves. Offline sites are skipped, and faults that are older than the release are only reported.

The command keeps no local state. After an interruption, run it again from any computer.

JSON output: {"ok", "changed", "sites": [{"name", "wave", "state", "differences", "notes", "changed", "reason",
"hint"}], "unplaced"}. The error of a failed wave also has "sites".

Exit codes: 0 every selected site has the release, 1 a wave failed, 2 usage error or a mistake in the folder, 3 the
first wave is offline, 4 --dry-run found differences, 5 --exit-if-scheduled left reboots waiting, 6 the key gives no
access to some sites, 7 some sites are offline or have no context, 8 a revoked key may still work at a site, or a site
is blocked or has failed. If several apply, the order is 6, 8, then 4 or 5, then 7.

Examples:
  muster sites apply fleet/ --dry-run --diff
  muster sites apply fleet/ --yes --skip shop-7 --why "release 42"`

const INIT_HELP = `
The folder describes the settings and apps that each reachable site has now, so its dry run shows no change. It names no
system image, bucket, webhook or heartbeat. Apps and settings that may contain a secret are left out, and named in a
warning. They stay unchanged at the sites. Add them to the folder as files that are encrypted with SOPS.

JSON output: {"ok", "sites": […], "warnings": […]}.

Exit codes: 0 the folder has every site, 1 failure, 2 usage error, 3 no site is reachable, 7 the folder lacks sites
that are offline, 8 it lacks a site for another reason.`

const RAISE_HELP = `
Each site gets the highest level that all its machines support, after the checks of \`muster level raise\`. The other
sites are listed with the reason. Raising a level cannot be undone.

JSON output: {"ok", "sites": [{"name", "state", "reason"}]}. "state" is raised, current, refused or offline.

Exit codes: 0 every site was raised or is current, 1 cancelled, 2 usage error, 7 some sites are offline, 8 a site
refused (instead of 7).`

const collectNames = (value: string, names: readonly string[] = []): string[] => [
  ...names,
  ...value.split(',').map((name) => name.trim()),
]

export function addSitesCommands(sites: Command, context: Context): void {
  const apply = withYesOption(withJson(sites.command('apply')))
    .summary('apply a folder to many clusters, wave by wave')
    .description('Applies the settings, system image and apps in a folder to many clusters, wave by wave.')
    .argument('<folder>', 'a folder with a fleet.yaml')
    .option('--dry-run', 'show and validate the differences without applying them')
    .option('--diff', 'also show the changed lines of apps, with secret values hidden')
    .addOption(
      new Option('--show-secrets', 'like --diff, but also print the secret values').implies({ diff: true }),
    )
    .option(
      '--only <sites>',
      'change only these sites, groups or patterns, separated by commas',
      collectNames,
    )
    .option('--skip <sites>', 'leave out these sites, groups or patterns, separated by commas', collectNames)
    .option('--why <text>', 'a reason to record in each site’s history')
    .option(
      '--timeout <duration>',
      'fail a site after this time without progress (default: 30m)',
      parseDuration,
    )
    .option('--exit-if-scheduled', 'exit with 5 instead of waiting for a maintenance window')
    .option('--accept-downtime', 'allow reboots and restarts at sites with fewer than three servers')
    .option('--prune', 'reset the cluster settings that the folder omits')
    .option('--retry', 'roll out the image even where it has already failed')
    .option('--delete-volumes', 'allow changes to an app that may delete its volumes')
  withDowngradeOption(withOwnKeyOption(withVolumeBackupOption(withTemporaryOption(apply))))
    .addHelpText('after', APPLY_HELP)
    // `muster sites` has --json too, and commander gives the option to that parent.
    .action((folder: string) => {
      // The changed lines are part of the result on stdout, and of the preview and the progress on stderr.
      if (apply.opts().showSecrets) [context.io.stdout, context.io.stderr].forEach(restrictToOwner)
      return applyFolder(folder, apply.optsWithGlobals(), context)
    })

  const init = withJson(sites.command('init'))
    .summary('write a first folder from the running clusters')
    .description(
      'Writes a folder for `muster sites apply` that describes all registered clusters as they are.',
    )
    .argument('<folder>', 'a new or empty folder')
    .addHelpText('after', INIT_HELP)
    .action((folder: string) => initFolder(folder, init.optsWithGlobals(), context))

  const raise = withYesOption(withJson(sites.command('raise-level')))
    .summary('raise the format level of many clusters permanently')
    .description('Raises the format level of each registered cluster that is ready for it.')
    .argument('[site...]', 'names or patterns (default: all sites)')
    .option('--why <text>', 'a reason to record in each site’s history')
    .addHelpText('after', RAISE_HELP)
    .action((patterns: string[]) => raiseLevels(patterns, raise.optsWithGlobals(), context))
}
