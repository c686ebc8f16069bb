/** Defines how a feature module, such as backups or volumes, extends the CLI. features/cli.ts lists these modules. */

import type { Command } from 'commander'
import type { LocalManifest } from '../../config/cluster/manifests.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import type { Context, SocketOption } from './context.ts'
import type { CommandLoaders } from './program.ts'

export interface VolumeBackupOption extends SocketOption {
  readonly skipVolumeBackup?: true
}

export const withVolumeBackupOption = (command: Command): Command =>
  command.option('--skip-volume-backup', 'delete an app’s volumes without backing them up first')

export interface SettingsEffects {
  /** What the user must confirm. */
  readonly warnings: readonly string[]
  /** Saves what the settings destroy, and calls `send` to apply them. */
  protect(send: () => Promise<void>): Promise<void>
}

export interface CliFeature {
  /**
   * Functions that load the feature's CLI commands, keyed by top-level command name. A loader can also add subcommands
   * to an existing command.
   */
  readonly commands: CommandLoaders
  /** Determines what new cluster settings would destroy. It changes nothing. */
  settingsEffects?(
    current: ClusterSettings,
    wanted: ClusterSettings,
    manifests: readonly LocalManifest[],
    options: VolumeBackupOption,
    context: Context,
  ): Promise<SettingsEffects>
  /** A hook that runs in interactive sessions before the user confirms a machine's removal or reset. It may prompt. */
  beforeDeparture?(client: DaemonClient, machine: string, context: Context): Promise<void>
}

export const settingsEffects: Required<CliFeature>['settingsEffects'] = async (
  current,
  wanted,
  manifests,
  options,
  context,
) => {
  const all = (
    await Promise.all(
      context.features.map(
        (each) => each.settingsEffects?.(current, wanted, manifests, options, context) ?? [],
      ),
    )
  ).flat()
  return {
    warnings: all.flatMap(({ warnings }) => warnings),
    protect: (send) =>
      all.reduce(
        (next, { protect }) =>
          () =>
            protect(next),
        send,
      )(),
  }
}

export async function beforeDeparture(
  client: DaemonClient,
  machine: string,
  context: Context,
): Promise<void> {
  for (const feature of context.features) await feature.beforeDeparture?.(client, machine, context)
}
