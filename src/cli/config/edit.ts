/** Implements `muster config edit`. */

import { readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Command as CliCommand } from 'commander'
import { formatClusterSettings, parseClusterSettings } from '../../config/cluster/cluster-edits.ts'
import { withDecryption } from '../../config/reading/decrypting.ts'
import { splitShellWords } from '../../config/reading/shell-words.ts'
import { inTemporaryDirectory, temporaryDirectory } from '../../host/base/files/temporary-directory.ts'
import { runProgram } from '../../host/base/run-program.ts'
import { COMMAND_HELP } from '../framework/cluster-command.ts'
import type { Context } from '../framework/context.ts'
import { CliError, UsageError } from '../framework/errors.ts'
import { withVolumeBackupOption } from '../framework/feature.ts'
import { retryIfOutdated } from '../framework/outdated.ts'
import { withOwnKeyOption } from '../operator/allowed-keys.ts'
import {
  CHANGE_HELP,
  type ChangeOptions,
  changeSettings,
  printConfigWarnings,
  withChangeOptions,
  withDowngradeOption,
} from './change-settings.ts'
import { mergeSettings } from './merge-settings.ts'

const HELP = `${COMMAND_HELP}
The command uses $VISUAL, $EDITOR or vi, in that order. Your changes are applied after you close the editor. If the
edited file has errors or is refused, muster keeps the file and prints its path.
${CHANGE_HELP}

Example:
  EDITOR=nano muster config edit`

export function addConfigEdit(config: CliCommand, context: Context): void {
  withDowngradeOption(withVolumeBackupOption(withOwnKeyOption(withChangeOptions(config.command('edit')))))
    .summary('change the cluster’s settings in your editor')
    .description('Opens the settings of the cluster in your editor, and applies what you changed.')
    .addHelpText('after', HELP)
    .action((options: ChangeOptions) => editSettings(options, context))
}

const FILE_HEADER = `# The settings of the cluster, for all machines. After you leave the editor, your changes are shown again, and applied if
# you say yes. A key that you delete goes back to its default. To change nothing, leave the file as it is.
`

async function editSettings(options: ChangeOptions, context: Context): Promise<void> {
  const { settings: originalSettings } = await context.connect(options).settings()
  const { path: directory } = await temporaryDirectory('muster-')
  const file = join(directory, 'cluster.yaml')

  // Only the owner may read the file, because k3s arguments and environment variables may contain secrets.
  await inTemporaryDirectory(
    writeFile(file, FILE_HEADER + formatClusterSettings(originalSettings), { mode: 0o600 }),
  )
  await openEditor(file, context)

  // Parse the edited file before the `try` block that deletes it, so that a typo does not lose the user's edits.
  const editedText = await readFile(file, 'utf8')
  const { result: desired } = withDecryption(context.io.env, () =>
    parseClusterSettings(editedText, file, originalSettings),
  )
  printConfigWarnings(desired.advice, context)

  let shouldKeepFile = false
  try {
    await retryIfOutdated(context, async () => {
      const { settings: current } = await context.connect(options).settings()
      const merged = mergeSettings(originalSettings, desired.settings, current)
      await changeSettings(current, merged, options, context, { manifests: desired.manifests })
    })
  } catch (error) {
    shouldKeepFile = !(error instanceof CliError && error.code === 'MUSTER_E_DECLINED')
    throw error
  } finally {
    if (shouldKeepFile) context.printNote(`Your edits are saved in ${file}.`)
    else await rm(directory, { recursive: true, force: true })
  }
}

async function openEditor(file: string, { io: { env } }: Context): Promise<void> {
  const editorCommand = env.VISUAL || env.EDITOR || 'vi'
  const [binary = '', ...args] = splitShellWords(editorCommand) ?? []
  const { ok, errno, exitCode } = await runProgram(binary, [...args, file], { stdio: 'inherit' })

  if (errno === 'ENOENT') {
    throw new UsageError(
      `the editor ${editorCommand} is not installed`,
      'set EDITOR to an installed editor, such as `EDITOR=nano muster config edit`',
    )
  }
  if (!ok) {
    throw new CliError(
      'MUSTER_E_DECLINED',
      `${editorCommand} failed (${exitCode ?? errno}): nothing was changed`,
      `your edits are saved in ${file}`,
    )
  }
}
