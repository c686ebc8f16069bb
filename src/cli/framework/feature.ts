/** Calls the hooks by which features, such as backups or volumes, extend the CLI. features/cli.ts lists the features. */

import type { Command } from 'commander'
import type { DaemonClient } from '../../host/api/client.ts'
import type { CliFeature, Context } from './context.ts'

export const withVolumeBackupOption = (command: Command): Command =>
  command.option('--skip-volume-backup', 'delete an app’s volumes without backing them up first')

/** Combines the effects that all features report for a settings change. Their `protect` hooks are nested. */
export const settingsEffects: Required<CliFeature>['settingsEffects'] = async (
  current,
  desired,
  manifests,
  options,
  context,
) => {
  const effects = (
    await Promise.all(
      context.features.map(
        (feature) => feature.settingsEffects?.(current, desired, manifests, options, context) ?? [],
      ),
    )
  ).flat()

  return {
    warnings: effects.flatMap(({ warnings }) => warnings),
    protect: (send) =>
      effects.reduce(
        (sendInner, { protect }) =>
          () =>
            protect(sendInner),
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
