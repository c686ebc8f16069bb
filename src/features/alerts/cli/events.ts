/** Implements `muster events` and `muster events test`. */

import type { Command } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { CliError, EXIT, throwIfInterrupted, UsageError } from '../../../cli/framework/errors.ts'
import { HELP_GROUPS } from '../../../cli/framework/help-groups.ts'
import { jsonText, sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { type Terminal, wrapText } from '../../../cli/terminal/terminal.ts'
import { type ClusterEvent, equivalentEventIds } from '../../../core/status/cluster-events.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { DaemonApiError, NoDaemonError } from '../../../host/api/errors.ts'
import { EVENT_ROUTES } from '../api.ts'
import { addEventsHeartbeat } from './heartbeat.ts'
import { addEventsWebhook } from './webhook.ts'

const HELP = `
An event is recorded when a rollout halts or finishes, quorum is lost or regained, a machine becomes unreachable or
returns, a server is replaced, or an error blocks a machine for several minutes. Servers also record when an app goes
down or recovers. Each machine keeps its last 256 events. For more detail, use \`muster logs\`.

To send events to a phone, a chat or a program, run \`muster events webhook set\`.

JSON output: {"apiVersion", "events": [{"id", "at", "event", "severity", "message", "hint"}]}. With --follow, each event
is a separate JSON document on one line.

Exit codes: 0 success, 1 machine unreachable, 2 usage error, 3 daemon unreachable.

Examples:
  muster events
  muster events --all --follow
  muster events test`

interface EventsOptions extends JsonOption, SocketOption {
  readonly node?: string
  readonly all?: true
  readonly follow?: true
}

export function addEventsCommand(program: Command, context: Context): void {
  const command = withSocket(withJson(program.command('events')))
  command
    .helpGroup(HELP_GROUPS.monitoring)
    .summary('show important cluster events, and send them as alerts')
    .description('Shows important cluster events, oldest first.')
    .option('--node <node>', 'show the events that another machine recorded')
    .option('--all', 'show the events of all machines, without duplicates')
    .option('-f, --follow', 'keep printing new events, until Ctrl-C')
    .addHelpText('after', HELP)
    .action((options: EventsOptions) => showEvents(options, context))

  addTestCommand(command, context)
  addEventsWebhook(command, context)
  addEventsHeartbeat(command, context)
}

const TEST_HELP = `
The test event comes from this machine. To test the cluster's webhook remotely, set it again.

Exit codes: 0 the receiver accepted the event, 1 delivery failed, 2 usage error, 3 daemon unreachable.`

function addTestCommand(events: Command, context: Context): void {
  withSocket(withJson(events.command('test')))
    .summary('send a test event')
    .description('Sends a test event to the webhook that this machine uses, and shows the response.')
    .addHelpText('after', TEST_HELP)
    .action(async (_: JsonOption & SocketOption, command: Command) => {
      const options: JsonOption & SocketOption = command.optsWithGlobals()
      const { ok, message, hint } = await context.connect(options).routes(EVENT_ROUTES).testEvent()
      if (!ok) throw new CliError('MUSTER_E_REFUSED', message, hint ?? '')
      if (options.json) context.printJson({ message })
      else context.print(sanitizeText(message))
    })
}

async function showEvents(options: EventsOptions, context: Context): Promise<void> {
  const { io, terminal, print, printJson } = context
  const { node, all, follow, json } = options
  if (node !== undefined && all) {
    throw new UsageError('--node and --all cannot be used together', 'use either --node or --all')
  }

  const client = context.connect(options)
  const interruptSignal = io.stopSignal()

  const printEvent = (event: ClusterEvent): void =>
    print(json ? jsonText(event, 0) : formatEvent(event, terminal))

  const eventsById = new Map<string, ClusterEvent>()

  const collectEvent = (event: ClusterEvent): void => {
    if (equivalentEventIds(event.id).some((id) => eventsById.has(id))) return
    eventsById.set(event.id, event)
    if (follow) printEvent(event)
  }

  if (all) {
    await collectEventsOfAllMachines(client, follow === true, interruptSignal, collectEvent, context)
  } else {
    for await (const event of streamClusterEvents(client, node, follow === true, interruptSignal)) {
      collectEvent(event)
    }
  }
  if (follow) return
  throwIfInterrupted(interruptSignal)

  const sortedEvents = [...eventsById.values()].sort((a, b) => (a.at < b.at ? -1 : 1))
  if (json) printJson({ apiVersion: 'muster/v1', events: sortedEvents })
  else if (sortedEvents.length === 0) print('no events')
  else sortedEvents.forEach(printEvent)
}

function streamClusterEvents(
  client: DaemonClient,
  node: string | undefined,
  follow: boolean,
  interruptSignal: AbortSignal,
): AsyncGenerator<ClusterEvent> {
  return client
    .routes(EVENT_ROUTES)
    .clusterEvents({ node, follow: follow ? '1' : undefined }, interruptSignal)
}

/** Collects the events of all machines, and reports unreachable machines on stderr. */
async function collectEventsOfAllMachines(
  client: DaemonClient,
  follow: boolean,
  interruptSignal: AbortSignal,
  onEvent: (event: ClusterEvent) => void,
  { printNote, cluster, setExitCode }: Context,
): Promise<void> {
  // With remote access, each machine's events are requested over a separate connection. If one connection fails, the
  // command can therefore print a warning and continue with the other machines.
  const isRemote = cluster() !== null
  const { nodes } = await client.status()

  await Promise.all(
    nodes
      .filter(({ role, path }) => role !== 'pending' || path === 'self')
      .map(async ({ id }) => {
        try {
          for await (const event of streamClusterEvents(client, id, follow, interruptSignal)) onEvent(event)
        } catch (error) {
          if (!(error instanceof DaemonApiError || (isRemote && error instanceof NoDaemonError))) throw error
          printNote(`${error.message}; ${error.hint}`)
          setExitCode(EXIT.failed)
        }
      }),
  )
}

function formatEvent({ at, severity, message, hint }: ClusterEvent, terminal: Terminal): string {
  const colorize = { error: terminal.bad, warning: terminal.warn, info: terminal.good }[severity]
  const timestamp = terminal.faint(at.replace('T', ' ').replace(/\.\d+Z$/, 'Z'))
  return [
    ...wrapText(`${timestamp} ${colorize(severity)}: `, sanitizeText(message), terminal.width),
    ...(hint === '' ? [] : wrapText('  hint: ', sanitizeText(hint), terminal.width)),
  ].join('\n')
}
