/** Provides the options and the prompt of the commands that change an app. */

import type { Command as CliCommand } from 'commander'
import {
  type CommandOptions,
  withCommandOptions,
  withYesOption,
} from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { withVolumeBackupOption } from '../../../cli/framework/feature.ts'
import { confirm, requireTerminalOrYes } from '../../../cli/terminal/confirm.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'

export interface AppOptions extends CommandOptions {
  readonly dryRun?: true
  readonly skipVolumeBackup?: true
  readonly timeout: string
}

export const withAppOptions = (command: CliCommand): CliCommand =>
  withVolumeBackupOption(withYesOption(withCommandOptions(command)))
    .option('--dry-run', 'show and validate the changes without applying them')
    .option('--timeout <duration>', 'how long to wait for Kubernetes', '5m')

/** Makes a line safe to print in a terminal, and keeps its indentation. */
export const sanitizeIndentedLine = (line: string): string =>
  `${/^ */.exec(line)?.[0]}${sanitizeText(line.trimStart())}`

/** Shows the warnings and asks for confirmation. The warnings are printed even with --yes or without a terminal. */
export async function warnAndConfirm(
  warnings: readonly string[],
  options: AppOptions,
  { io }: Context,
): Promise<void> {
  if (warnings.length === 0) return
  if (options.yes !== true && io.stdin.isTTY === true) return await confirm(warnings.join('\n'), io)
  io.stderr.write(`${warnings.map(sanitizeIndentedLine).join('\n')}\n`)
  if (options.yes !== true) requireTerminalOrYes(io)
}
