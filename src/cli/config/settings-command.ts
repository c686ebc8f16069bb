/** Builds the command that changes the cluster settings. */

import { FIRST_LEVEL, levelOf } from '../../core/base/levels.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { toOldSettings } from '../../core/old-formats/settings.ts'
import { type Command, settingsChange } from '../../core/plan/commands.ts'
import type { Context } from '../framework/context.ts'
import type { ChangeOptions } from './change-settings.ts'

/**
 * Builds the command that changes the cluster settings, in the format that the cluster's format level requires. The CLI
 * must choose the format, because the daemon cannot modify a signed command.
 */
export async function settingsCommand(
  current: ClusterSettings,
  wanted: ClusterSettings,
  options: ChangeOptions,
  context: Context,
): Promise<Extract<Command, { verb: 'config' }>> {
  const isOld = levelOf((await context.connect(options).status()).cluster) === FIRST_LEVEL
  const settings = isOld
    ? settingsChange(toOldSettings(current), toOldSettings(wanted))
    : settingsChange(current, wanted)
  return {
    verb: 'config',
    settings,
    acceptDowntime: options.acceptDowntime === true,
    ...(options.allowDowngrade === true && { allowDowngrade: true }),
  }
}
