/** Implements `muster events heartbeat`, and gives fleet folders the same functions. */
import type { Command } from 'commander'
import { withCommandOptions, withYesOption } from '../../../cli/framework/cluster-command.ts'
import { type Context, withJson, withSocket } from '../../../cli/framework/context.ts'
import { UsageError } from '../../../cli/framework/errors.ts'
import { webhookError } from '../../../config/local/event-keys.ts'
import { changeSetting, SETTING_CHANGE_HELP } from '../../sealed-settings/cli/change.ts'
import { SETTING_SHOW_HELP, showSetting } from '../../sealed-settings/cli/show.ts'
import type { HeartbeatSetting } from '../api.ts'
import { readOrPromptUrl, readSecretUrl, withUrlOption } from './secret-url.ts'

export type { HeartbeatSetting }

const SET_HELP = `
The leader requests the URL every 50 seconds, so a service such as Healthchecks or Uptime Kuma can report a site that
has lost its power, its uplink or its quorum. A server first sends a test ping. If that fails, the previous URL stays.

The URL is a secret, so it cannot be an argument. Without --url-file and $MUSTER_HEARTBEAT_URL, the command asks for it.
${SETTING_CHANGE_HELP}`

export function addEventsHeartbeat(events: Command, context: Context): void {
  const heartbeat = events
    .command('heartbeat')
    .usage('<command> [options]')
    .helpCommand(false)
    .summary('ping a monitoring service, which notices an offline site')
    .description('Manages the URL that the cluster pings while it has a leader.')

  withUrlOption('heartbeat', withYesOption(withCommandOptions(heartbeat.command('set'))))
    .summary('test a heartbeat URL, and ping it regularly')
    .description('Sets or changes the cluster’s heartbeat URL.')
    .addHelpText('after', SET_HELP)
    .action(async (_: unknown, command: Command) => {
      const value = parseHeartbeatUrl(await readOrPromptUrl('heartbeat', command, context))
      await changeSetting({ name: 'heartbeat', value }, command.optsWithGlobals(), context)
    })

  withSocket(withJson(heartbeat.command('show')))
    .summary('show the host of the heartbeat URL')
    .description('Shows the host that each server pings while it is the leader.')
    .addHelpText('after', SETTING_SHOW_HELP)
    .action((_: unknown, command: Command) => showSetting('heartbeat', command.optsWithGlobals(), context))

  withYesOption(withCommandOptions(heartbeat.command('remove')))
    .summary('stop the pings')
    .description('Removes the cluster’s heartbeat URL from all servers.')
    .addHelpText('after', SETTING_CHANGE_HELP)
    .action((_: unknown, command: Command) =>
      changeSetting({ name: 'heartbeat', value: null }, command.optsWithGlobals(), context),
    )
}

export const readHeartbeat = async (
  urlFile: string | undefined,
  context: Context,
): Promise<HeartbeatSetting> => parseHeartbeatUrl(await readSecretUrl('heartbeat', urlFile, context))

function parseHeartbeatUrl(url: string): HeartbeatSetting {
  const error = webhookError(url)
  if (error === null) return { url }

  throw new UsageError(
    `the heartbeat’s URL ${error}`,
    'copy the ping URL from the monitoring service, such as https://hc-ping.com/UUID',
  )
}
