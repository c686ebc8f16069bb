/** Implements `muster events webhook`, and gives fleet folders the same functions. */
import { type Command, Option } from 'commander'
import {
  type CommandOptions,
  withCommandOptions,
  withYesOption,
} from '../../../cli/framework/cluster-command.ts'
import { type Context, withJson, withSocket } from '../../../cli/framework/context.ts'
import { UsageError } from '../../../cli/framework/errors.ts'
import { ask } from '../../../cli/terminal/confirm.ts'
import { EVENT_FORMATS, KEY_MIN, webhookError } from '../../../config/local/event-keys.ts'
import { type EventFormat, formatAt, lacksTopic } from '../../../config/local/events.ts'
import { bareValue, secretOf } from '../../../config/reading/pasted-text.ts'
import {
  CHANGE_HELP,
  changeSetting,
  compareSetting,
  type SettingDifference,
} from '../../sealed-settings/cli/change.ts'
import { readSecretFile } from '../../sealed-settings/cli/secret-file.ts'
import { SHOW_HELP, showSetting } from '../../sealed-settings/cli/show.ts'
import type { WebhookSetting } from '../api.ts'

export type { WebhookSetting }

interface GivenWebhook {
  /** Without a file, the URL or the key comes from the environment. */
  readonly urlFile?: string | undefined
  readonly keyFile?: string | undefined
  readonly format?: EventFormat | undefined
}

const SET_HELP = `
The URL is a secret, so it cannot be an argument. Without --url-file and $MUSTER_WEBHOOK_URL, the command asks for it.
The files may be encrypted with SOPS.

A server first sends a test event. If the receiver does not accept it, the previous setting stays. Nothing restarts.
${CHANGE_HELP}

Examples:
  muster events webhook set
  muster --cluster shop-12 events webhook set --url-file webhook-url --key-file webhook-key --yes`

export function addEventsWebhook(events: Command, context: Context): void {
  const webhook = events
    .command('webhook')
    .usage('<command> [options]')
    .helpCommand(false)
    .summary('set where the cluster sends its alerts')
    .description('Manages the webhook to which all machines send their events.')
  // `muster events` has --json and --socket too, and receives them wherever they stand in the command line.
  withYesOption(withCommandOptions(webhook.command('set')))
    .summary('test a webhook, and use it for the whole cluster')
    .description('Sets or changes the cluster’s webhook.')
    .option(
      '--url-file <file>',
      'a file with the URL, or - for standard input (default: $MUSTER_WEBHOOK_URL)',
    )
    .option('--key-file <file>', 'a file with the key that signs the events (default: $MUSTER_WEBHOOK_KEY)')
    .addOption(
      new Option('--format <format>', 'what the receiver expects (default: detected from the URL)').choices(
        EVENT_FORMATS,
      ),
    )
    .addHelpText('after', SET_HELP)
    .allowExcessArguments()
    .action(async (_: unknown, command: Command) => {
      if (command.args.length > 0)
        throw new UsageError(
          'the webhook’s URL cannot be an argument, because other users can see arguments',
          'run the command without the URL, and paste it when asked. In a script, use --url-file or MUSTER_WEBHOOK_URL',
        )
      const options: CommandOptions & GivenWebhook = command.optsWithGlobals()
      const { stdin, env } = context.io
      const isAsked = options.urlFile === undefined && !env.MUSTER_WEBHOOK_URL && stdin.isTTY === true
      const url = isAsked ? await ask('Webhook URL:', context.io) : await readUrl(options, context)
      await changeSetting(
        { name: 'webhook', value: await webhookAt(url, options, context) },
        options,
        context,
      )
    })
  withSocket(withJson(webhook.command('show')))
    .summary('show the webhook that each machine uses')
    .description(
      'Shows the host of the cluster’s webhook, and whether a machine uses that webhook or the one in its own configuration.',
    )
    .addHelpText('after', SHOW_HELP)
    .action((_: unknown, command: Command) => showSetting('webhook', command.optsWithGlobals(), context))
  withYesOption(withCommandOptions(webhook.command('remove')))
    .summary('stop sending alerts')
    .description('Removes the cluster’s webhook from all machines.')
    .addHelpText('after', CHANGE_HELP)
    .action((_: unknown, command: Command) =>
      changeSetting({ name: 'webhook', value: null }, command.optsWithGlobals(), context),
    )
}

export const readWebhook = async (given: GivenWebhook, context: Context): Promise<WebhookSetting> =>
  webhookAt(await readUrl(given, context), given, context)

export const compareWebhook = (
  value: WebhookSetting | null,
  options: CommandOptions,
  context: Context,
): Promise<SettingDifference | null> => compareSetting({ name: 'webhook', value }, options, context)

async function readUrl({ urlFile }: GivenWebhook, context: Context): Promise<string> {
  if (urlFile !== undefined) return bareValue(await lineIn(urlFile, 'the webhook’s URL', context))
  const url = context.io.env.MUSTER_WEBHOOK_URL?.trim()
  if (url) return url
  throw new UsageError(
    'the webhook has no URL: no file is given, and MUSTER_WEBHOOK_URL is not set',
    'name a file that contains the URL, or set MUSTER_WEBHOOK_URL',
  )
}

async function lineIn(file: string, what: string, context: Context): Promise<string> {
  const { label, text, wasEncrypted } = await readSecretFile(file, what, context)
  const line = secretOf(text)
  if (line === null) throw new UsageError(`${label} has several lines`, `keep only ${what} in the file`)
  // SOPS encrypts values that have a name, such as `key: …`.
  return wasEncrypted && /^[\w-]+(: |=[^=])/.test(line) ? bareValue(line) : line
}

async function webhookAt(url: string, given: GivenWebhook, context: Context): Promise<WebhookSetting> {
  const error = webhookError(url)
  if (error !== null)
    throw new UsageError(
      `the webhook’s URL ${error}`,
      'copy the URL from the receiver, such as https://ntfy.sh/TOPIC',
    )
  const key =
    given.keyFile === undefined
      ? context.io.env.MUSTER_WEBHOOK_KEY?.trim() || null
      : await lineIn(given.keyFile, 'the webhook’s key', context)
  const format = given.format ?? formatAt(url, key !== null)
  if (lacksTopic(url, format))
    throw new UsageError(
      'the webhook’s URL has no ntfy topic after the host name',
      'write the URL as in the ntfy app on your phone: https://ntfy.sh/TOPIC',
    )
  if (key === null && format === 'json')
    throw new UsageError(
      'a webhook in the format json needs a key that signs the events',
      'generate a key with `openssl rand -hex 32`, and name its file or set MUSTER_WEBHOOK_KEY. The formats ntfy and slack need no key',
    )
  if (key !== null && key.length < KEY_MIN)
    throw new UsageError(
      `the webhook’s key has fewer than ${KEY_MIN} characters`,
      '`openssl rand -hex 32` generates a suitable key',
    )
  return { url, key, format }
}
