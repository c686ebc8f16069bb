/** Builds the command that changes the cluster settings. */

import { FIRST_LEVEL, levelOf } from '../../core/base/levels.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { toOldSettings } from '../../core/old-formats/settings.ts'
import { type Command, settingsChange } from '../../core/plan/commands.ts'
import type { Context } from '../framework/context.ts'
import type { ChangeOptions } from './change-settings.ts'

/**
 * Builds the command that changes the cluster settings. A cluster at the first format level needs the old settings
 * layout. The daemon cannot convert the layout itself, because that would invalidate the command's signature.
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
