/** Implements `muster config apply`, which sets the cluster settings from files. */

import type { Command as CliCommand } from 'commander'
import { withDecryption } from '../../config/reading/decrypting.ts'
import { type ClusterFiles, readClusterFiles } from '../../config.ts'
import { COMMAND_HELP } from '../framework/cluster-command.ts'
import type { Context } from '../framework/context.ts'
import { CliError } from '../framework/errors.ts'
import { withVolumeBackupOption } from '../framework/feature.ts'
import { describeForeignCluster, type FileToken } from '../framework/foreign-token.ts'
import { retryIfOutdated } from '../framework/outdated.ts'
import { withOwnKeyOption } from '../operator/allowed-keys.ts'
import { findRestoredAccess } from '../operator/restored-access.ts'
import { type WaitOptions, withWaitOptions } from '../rollout/wait.ts'
import {
  type ChangeOptions,
  changeSettings,
  printConfigWarnings,
  withChangeOptions,
  withDowngradeOption,
} from './change-settings.ts'
import { type PruneOption, RESET_NOTE, settingsFromFiles } from './from-files.ts'

const HELP = `${COMMAND_HELP} "changed" says whether any setting differs, also with --dry-run.
Settings that the files omit keep their values, and apps that distribution.manifests omits stay. The command lists both.
Any other list in a file replaces the cluster's whole list. To change a single setting, use \`muster config set KEY VALUE\`.

--prune resets the omitted settings to their defaults, except operators, admission, failover_after, volume_backups, vpn,
distribution.version and distribution.download. If the files set distribution.manifests, it also removes all other apps.

The command refuses files that would restore a removed key, make a read-only key an operator, or relax admission or
promote. Use \`muster operator add\` or \`muster config set\` for those changes.

JSON output with --dry-run: {"settings": [{"key", "from", "to"}]}. Secrets are redacted.

Examples:
  muster config apply --dry-run /etc/muster/muster.yaml
  muster config apply --yes my-cluster.yaml
  muster config apply /etc/muster/muster.yaml --why "k3s v1.34"`

export function addConfigApply(config: CliCommand, context: Context): void {
  const command = withOwnKeyOption(withChangeOptions(config.command('apply')))
  withWaitOptions(withDowngradeOption(withVolumeBackupOption(command)))
    .option('--prune', 'reset the settings and remove the apps that the files omit')
    .summary('apply a configuration file to the whole cluster')
    .description(
      'Applies the cluster settings in the files to all machines, and names the keys that it ignores. Changes to the k3s settings or version are rolled out one machine at a time.',
    )
    .argument('<file...>', 'configuration files in the format that `muster up` reads')
    .addHelpText('after', HELP)
    .action((files: string[], options: ApplyOptions) => {
      // Read the files only once, because they may be pipes.
      const { result: clusterFiles, secrets } = withDecryption(context.io.env, () =>
        readClusterFiles(files, context.io.env),
      )
      for (const warning of clusterFiles.ignoredKeyNotes) context.printNote(`warning: ${warning}`)
      return retryIfOutdated(context, () => applyFiles(clusterFiles, { ...options, secrets }, context))
    })
}

type ApplyOptions = ChangeOptions & WaitOptions & PruneOption

async function applyFiles(files: ClusterFiles, options: ApplyOptions, context: Context): Promise<void> {
  const { token, manifests, advice } = files
  if (token !== null) await refuseForeignToken(token, options, context)

  const client = context.connect(options)
  const { settings: current } = await client.settings()
  const { desired, keptKeys, keptApps, resetKeys } = settingsFromFiles(current, files, options)
  printConfigWarnings(advice, context)

  const restoredAccess = await findRestoredAccess(current, desired, client)
  if (restoredAccess.length > 0) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      [
        'the configuration may be outdated, so nothing was changed',
        ...restoredAccess.map(({ message }) => `it ${message}`),
      ].join('\n'),
      restoredAccess.map(({ hint }) => hint).join('; '),
    )
  }

  if (keptKeys.length > 0) context.printNote(`Kept, because no file sets them: ${keptKeys.join(', ')}`)
  if (keptApps.length > 0) {
    context.printNote(`Apps that stay, although distribution.manifests omits them: ${keptApps.join(', ')}`)
  }

  await changeSettings(current, desired, options, context, {
    annotateChange: ({ key }) => (resetKeys.includes(key) ? RESET_NOTE : ''),
    manifests,
  })
}

export async function refuseForeignToken(
  token: FileToken,
  options: ApplyOptions,
  context: Context,
): Promise<void> {
  const { cluster } = await context.connect(options).status()
  const foreignClusterName = describeForeignCluster(token, cluster)
  if (foreignClusterName !== null) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      `the configuration has the token of ${foreignClusterName}, but this cluster is ${cluster.network}; nothing was changed`,
      'check the file name and --cluster; to apply the same settings to several clusters, use a file without a token',
    )
  }
}
