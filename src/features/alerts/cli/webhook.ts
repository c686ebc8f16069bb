/** Implements `muster events webhook`, and gives fleet folders the same functions. */
import { type Command, Option } from 'commander'
import {
  type CommandOptions,
  withCommandOptions,
  withYesOption,
} from '../../../cli/framework/cluster-command.ts'
import { type Context, withJson, withSocket } from '../../../cli/framework/context.ts'
import { UsageError } from '../../../cli/framework/errors.ts'
import { EVENT_FORMATS, SIGNING_KEY_LENGTH_MIN, webhookError } from '../../../config/local/event-keys.ts'
import {
  type EventFormat,
  inferWebhookFormat,
  isNtfyTopicMissing,
  unsupportedServiceHint,
  webhookEndpoint,
} from '../../../config/local/events.ts'
import { percentDecoded } from '../../../host/base/percent-decoded.ts'
import { changeSetting, SETTING_CHANGE_HELP } from '../../sealed-settings/cli/change.ts'
import { SETTING_SHOW_HELP, showSetting } from '../../sealed-settings/cli/show.ts'
import type { WebhookSetting } from '../api.ts'
import { readOrPromptUrl, readSecretLine, readSecretUrl, withUrlOption } from './secret-url.ts'

export type { WebhookSetting }

interface WebhookInput {
  /** Without a file, the URL or the key comes from the environment. */
  readonly urlFile?: string | undefined
  readonly keyFile?: string | undefined
  readonly format?: EventFormat | undefined
}

const SET_HELP = `
The URL is a secret, so it cannot be an argument. Without --url-file and $MUSTER_WEBHOOK_URL, the command asks for it.
The files may be encrypted with SOPS.

A server first sends a test event. If the receiver does not accept it, the previous setting stays. Nothing restarts.
${SETTING_CHANGE_HELP}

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
  withUrlOption('webhook', withYesOption(withCommandOptions(webhook.command('set'))))
    .summary('test a webhook, and use it for the whole cluster')
    .description('Sets or changes the cluster’s webhook.')
    .option('--key-file <file>', 'a file with the key that signs the events (default: $MUSTER_WEBHOOK_KEY)')
    .addOption(
      new Option('--format <format>', 'what the receiver expects (default: detected from the URL)').choices(
        EVENT_FORMATS,
      ),
    )
    .addHelpText('after', SET_HELP)
    .action(async (_: unknown, command: Command) => {
      const options: CommandOptions & WebhookInput = command.optsWithGlobals()
      const url = await readOrPromptUrl('webhook', command, context)
      await changeSetting(
        { name: 'webhook', value: await buildWebhookSetting(url, options, context) },
        options,
        context,
      )
    })

  withSocket(withJson(webhook.command('show')))
    .summary('show the webhook that each machine uses')
    .description(
      'Shows the host of the cluster’s webhook, and whether a machine uses that webhook or the one in its own configuration.',
    )
    .addHelpText('after', SETTING_SHOW_HELP)
    .action((_: unknown, command: Command) => showSetting('webhook', command.optsWithGlobals(), context))

  withYesOption(withCommandOptions(webhook.command('remove')))
    .summary('stop sending alerts')
    .description('Removes the cluster’s webhook from all machines.')
    .addHelpText('after', SETTING_CHANGE_HELP)
    .action((_: unknown, command: Command) =>
      changeSetting({ name: 'webhook', value: null }, command.optsWithGlobals(), context),
    )
}

export const readWebhook = async (input: WebhookInput, context: Context): Promise<WebhookSetting> =>
  buildWebhookSetting(await readSecretUrl('webhook', input.urlFile, context), input, context)

/** Moves the user name and password of an ntfy URL into `?auth=`, which is the Authorization header in base64url. */
function withNtfyAuth(pastedUrl: string, format: EventFormat | undefined): string {
  const url = URL.parse(pastedUrl)
  if (url === null || url.password === '' || (format ?? inferWebhookFormat(pastedUrl, false)) !== 'ntfy') {
    return pastedUrl
  }

  const login = Buffer.from(`${percentDecoded(url.username)}:${percentDecoded(url.password)}`)
  url.searchParams.set('auth', Buffer.from(`Basic ${login.toString('base64')}`).toString('base64url'))
  url.username = ''
  url.password = ''
  return url.href
}

async function buildWebhookSetting(
  pastedUrl: string,
  input: WebhookInput,
  context: Context,
): Promise<WebhookSetting> {
  const url = withNtfyAuth(pastedUrl, input.format)
  const error = webhookError(url)
  if (error !== null) {
    throw new UsageError(
      `the webhook’s URL ${error}`,
      'copy the URL from the receiver, such as https://ntfy.sh/TOPIC',
    )
  }

  const key =
    input.keyFile === undefined
      ? context.io.env.MUSTER_WEBHOOK_KEY?.trim() || null
      : await readSecretLine(input.keyFile, 'the webhook’s key', context)
  const format = input.format ?? inferWebhookFormat(url, key !== null)
  if (isNtfyTopicMissing(url, format)) {
    throw new UsageError(
      'the webhook’s URL has no ntfy topic after the host name',
      'write the URL as in the ntfy app on your phone: https://ntfy.sh/TOPIC',
    )
  }

  const unsupportedReason = unsupportedServiceHint(url)
  if (key === null && format === 'json') {
    throw new UsageError(
      'a webhook in the format json needs a key that signs the events',
      unsupportedReason ??
        'for a self-hosted ntfy or a Slack-compatible receiver, add `--format ntfy` or `--format slack` (`format` in a fleet folder). Otherwise generate a key with `openssl rand -hex 32`, and name its file or set MUSTER_WEBHOOK_KEY',
    )
  }
  if (key !== null && key.length < SIGNING_KEY_LENGTH_MIN) {
    throw new UsageError(
      `the webhook’s key has fewer than ${SIGNING_KEY_LENGTH_MIN} characters`,
      '`openssl rand -hex 32` generates a suitable key',
    )
  }

  if (unsupportedReason !== null) context.printNote(`warning: ${unsupportedReason}`)
  return { url: webhookEndpoint(url, format), key, format }
}
