/** Reads the URL of a webhook or a heartbeat, which is a secret: from a file, a variable or a prompt. */
import type { Command } from 'commander'
import type { Context } from '../../../cli/framework/context.ts'
import { UsageError } from '../../../cli/framework/errors.ts'
import { promptUser } from '../../../cli/terminal/confirm.ts'
import { extractSecret, stripAssignmentAndQuotes } from '../../../config/reading/pasted-text.ts'
import { readSecretFile } from '../../sealed-settings/cli/secret-file.ts'

const URL_SOURCES = {
  webhook: { variable: 'MUSTER_WEBHOOK_URL', prompt: 'Webhook URL:' },
  heartbeat: { variable: 'MUSTER_HEARTBEAT_URL', prompt: 'Heartbeat URL:' },
} as const
type SettingName = keyof typeof URL_SOURCES

/** The command accepts arguments only to refuse them without repeating them. */
export const withUrlOption = (name: SettingName, command: Command): Command =>
  command
    .option(
      '--url-file <file>',
      `a file with the URL, or - for standard input (default: $${URL_SOURCES[name].variable})`,
    )
    .allowExcessArguments()

export async function readOrPromptUrl(
  name: SettingName,
  command: Command,
  context: Context,
): Promise<string> {
  const { variable, prompt } = URL_SOURCES[name]
  if (command.args.length > 0) {
    throw new UsageError(
      `the ${name}’s URL cannot be an argument, because other users can see arguments`,
      `run the command without the URL, and paste it when asked. In a script, use --url-file or ${variable}`,
    )
  }

  const { urlFile } = command.opts<{ urlFile?: string }>()
  const { stdin, env } = context.io
  const shouldPrompt = urlFile === undefined && !env[variable] && stdin.isTTY === true
  return shouldPrompt ? await promptUser(prompt, context.io) : await readSecretUrl(name, urlFile, context)
}

export async function readSecretUrl(
  name: SettingName,
  file: string | undefined,
  context: Context,
): Promise<string> {
  if (file !== undefined) {
    return stripAssignmentAndQuotes(await readSecretLine(file, `the ${name}’s URL`, context))
  }

  const { variable } = URL_SOURCES[name]
  const url = context.io.env[variable]?.trim()
  if (url) return url

  throw new UsageError(
    `the ${name} has no URL: no file is given, and ${variable} is not set`,
    `name a file that contains the URL, or set ${variable}`,
  )
}

/** Reads a secret from a file that must contain a single line. `description` names the secret in error messages. */
export async function readSecretLine(file: string, description: string, context: Context): Promise<string> {
  const { label, text, wasEncrypted } = await readSecretFile(file, description, context)
  const line = extractSecret(text)
  if (line === null) {
    throw new UsageError(`${label} has several lines`, `keep only ${description} in the file`)
  }
  // SOPS encrypts values that have a name, such as `key: …`.
  return wasEncrypted && /^[\w-]+(: |=[^=])/.test(line) ? stripAssignmentAndQuotes(line) : line
}
