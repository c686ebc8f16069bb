/** Defines how a feature module, such as backups or volumes, extends the CLI. features/cli.ts lists these modules. */

import type { LocalManifest } from '../../config/cluster/manifests.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import type { Context } from './context.ts'
import type { CommandLoaders } from './program.ts'

export interface CliFeature {
  /**
   * Functions that load the feature's CLI commands, keyed by top-level command name. A loader can also add subcommands
   * to an existing command.
   */
  readonly commands: CommandLoaders
  /** Returns warnings to show before the user confirms new cluster settings. */
  settingsWarnings?(
    current: ClusterSettings,
    wanted: ClusterSettings,
    manifests: readonly LocalManifest[],
    client: DaemonClient,
  ): Promise<string[]>
  /** A hook that runs in interactive sessions before the user confirms a machine's removal or reset. It may prompt. */
  beforeDeparture?(client: DaemonClient, machine: string, context: Context): Promise<void>
}

export const settingsWarnings = async (
  { features }: Context,
  ...change: Parameters<Required<CliFeature>['settingsWarnings']>
): Promise<string[]> =>
  (await Promise.all(features.map((each) => each.settingsWarnings?.(...change) ?? []))).flat()

export async function beforeDeparture(
  client: DaemonClient,
  machine: string,
  context: Context,
): Promise<void> {
  for (const feature of context.features) await feature.beforeDeparture?.(client, machine, context)
}
