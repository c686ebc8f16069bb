/** The interface between the CLI and the features. features/cli.ts lists the features. */

import type { LocalManifest } from '../../config/cluster/manifests.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import type { Context } from './context.ts'
import type { CommandLoaders } from './program.ts'

export interface CliFeature {
  /** Keyed by top-level command. If the base has that command, the feature adds subcommands to it. */
  readonly commands: CommandLoaders
  /** Returns warnings to show before the user confirms new cluster settings. */
  settingsWarnings?(
    current: ClusterSettings,
    wanted: ClusterSettings,
    manifests: readonly LocalManifest[],
    client: DaemonClient,
  ): Promise<string[]>
  /** Runs at a terminal before the user confirms that a machine leaves. It may ask questions. */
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
