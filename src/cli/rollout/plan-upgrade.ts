/** Plans `muster upgrade` from its arguments and the cluster's status, without changing anything. */

import type { OsRelease, RolloutPolicy } from '../../core/plan/os.ts'
import { osRolloutOf, type StatusRollout } from '../../core/status/status.ts'
import type { Context } from '../framework/context.ts'
import { UsageError } from '../framework/errors.ts'
import { withConfig } from '../image/with-config.ts'
import { configChangesLines, previewConfigChanges } from './config-changes.ts'
import { type ImageArguments, parseImageArguments } from './image-arguments.ts'
import { parseRolloutPolicy, type UpgradeOptions } from './upgrade-options.ts'
import { predictUpgradeOrder, type UpgradeStep } from './upgrade-order.ts'

export interface PlannedUpgrade extends Omit<ImageArguments, 'images'> {
  readonly order: readonly UpgradeStep[]
  /** The OS release to install. `images` is empty if the OS image must first be uploaded, or prepared by the daemon. */
  readonly target: Pick<OsRelease, 'version' | 'images'>
  readonly policy: RolloutPolicy
  /** The latest OS rollout when the upgrade was planned. */
  readonly latestRollout: StatusRollout | null
}

export async function planUpgrade(
  args: readonly string[],
  options: UpgradeOptions,
  context: Context,
): Promise<PlannedUpgrade> {
  const policy = parseRolloutPolicy(options)
  const { images, source, signature, files } = await parseImageArguments(args, options)

  const status = await context.connect(options).status()
  const order = predictUpgradeOrder(status, policy)
  const target = { version: options.named ?? source ?? files[0]?.file.name ?? null, images }
  return { order, target, policy, latestRollout: osRolloutOf(status), source, signature, files }
}

/** For --with-config, attaches the cloud-config to each file and prints the changes before the upload. */
export async function attachCloudConfigs(planned: PlannedUpgrade, options: UpgradeOptions, context: Context) {
  if (options.withConfig !== true) return { planned }
  if (planned.files.length === 0) {
    throw new UsageError(
      '--with-config requires a disk image on this computer',
      'pass the path of a disk image created by `muster image build`',
    )
  }

  const files = await Promise.all(
    planned.files.map(async (fileToSend) => ({ ...fileToSend, file: await withConfig(fileToSend.file) })),
  )
  const config = await previewConfigChanges(
    files.map(({ file }) => file),
    context.connect(options),
  )
  for (const line of configChangesLines(config)) context.printNote(line)
  return { planned: { ...planned, files }, config }
}
