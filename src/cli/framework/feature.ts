/** Calls the hooks by which features, such as backups or volumes, extend the CLI. features/cli.ts lists the features. */

import type { Command } from 'commander'
import type { DaemonClient } from '../../host/api/client.ts'
import type { CliFeature, Context } from './context.ts'

export const withVolumeBackupOption = (command: Command): Command =>
  command.option('--skip-volume-backup', 'delete an app’s volumes without backing them up first')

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
