import type { Command } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { CliError, UsageError } from '../../../cli/framework/errors.ts'
import { jsonText, plain } from '../../../cli/terminal/plain.ts'
import { type Terminal, wrapped } from '../../../cli/terminal/terminal.ts'
import { type ClusterEvent, idsOfSame } from '../../../core/status/cluster-events.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { DaemonApiError, NoDaemonError } from '../../../host/api/errors.ts'
import { EVENT_ROUTES } from '../api.ts'

const HELP = `
There are few events: a rollout halted or finished, the quorum was lost or is back, a machine is silent or back, a server
was replaced, an app is down or up again (only servers record that), or an error has kept a machine from its work for
minutes. \`muster.events\` in the configuration also sends them to a phone, a chat or a program. \`muster logs\` shows
everything else.

Each machine keeps its last 256 events. With --json {"apiVersion", "events": [{"id", "at", "event", "severity",
"message", "hint"}]}, and with --follow each event is a document of its own, on one line.

Exit codes: 0 fine, 1 the machine does not answer, 2 wrong usage, 3 no daemon answers here.

Examples:
  muster events
  muster events --all --follow
  muster events test`

interface Options extends JsonOption, SocketOption {
  readonly node?: string
  readonly all?: true
  readonly follow?: true
}

export function addEvents(program: Command, context: Context): void {
  const verb = withSocket(withJson(program.command('events')))
  verb
    .summary('show the few events that you should know about')
    .description('Shows the few events of the cluster that you should know about, oldest first.')
    .option('--node <node>', 'the events that another machine recorded')
    .option('--all', 'the events of all machines, each once')
    .option('-f, --follow', 'keep printing new events, until Ctrl-C')
    .addHelpText('after', HELP)
    .action((options: Options) => events(options, context))
  addTest(verb, context)
}

const TEST_HELP = `
It uses \`muster.events\` in this machine's configuration: try it on each machine.

Exit codes: 0 the receiver accepted it, 1 it did not, 2 wrong usage, 3 no daemon answers here.`

function addTest(events: Command, context: Context): void {
  withSocket(withJson(events.command('test')))
    .summary('send a test event')
    .description('Sends one event to the address of `muster.events`, and shows the answer.')
    .addHelpText('after', TEST_HELP)
    .action(async (_: JsonOption & SocketOption, command: Command) => {
      const options: JsonOption & SocketOption = command.optsWithGlobals()
      const { ok, message, hint } = await context.connect(options).routes(EVENT_ROUTES).testEvent()
      if (!ok) throw new CliError('MUSTER_E_REFUSED', message, hint ?? '')
      if (options.json) context.printJson({ message })
      else context.print(plain(message))
    })
}

async function events(options: Options, context: Context): Promise<void> {
  const { io, terminal, print, printJson } = context
  const { node, all, follow, json } = options
  if (node !== undefined && all)
    throw new UsageError('--node and --all contradict each other', 'use one of them')
  const client = context.connect(options)
  const leaving = io.leaving()
  const show = (notice: ClusterEvent): void => print(json ? jsonText(notice, 0) : textOf(notice, terminal))
  const known = new Map<string, ClusterEvent>()
  const take = (notice: ClusterEvent): void => {
    if (idsOfSame(notice.id).some((id) => known.has(id))) return
    known.set(notice.id, notice)
    if (follow) show(notice)
  }
  if (all) await eventsOfAllMachines(client, follow === true, leaving, take, context)
  else for await (const notice of clusterEventsOf(client, node, follow === true, leaving)) take(notice)
  if (follow) return
  const kept = [...known.values()].sort((a, b) => (a.at < b.at ? -1 : 1))
  if (json) printJson({ apiVersion: 'muster/v1', events: kept })
  else if (kept.length === 0) print('no events')
  else kept.forEach(show)
}

function clusterEventsOf(
  client: DaemonClient,
  node: string | undefined,
  follow: boolean,
  leaving: AbortSignal,
): AsyncGenerator<ClusterEvent> {
  return client
    .routes(EVENT_ROUTES)
    .clusterEvents({ node, follow: follow ? '1' : undefined, apps: '1' }, leaving)
}

/** Machines that do not answer are named on stderr. */
async function eventsOfAllMachines(
  client: DaemonClient,
  follow: boolean,
  leaving: AbortSignal,
  take: (notice: ClusterEvent) => void,
  { remark, cluster }: Context,
): Promise<void> {
  // From elsewhere each request has its own connection, and one may break.
  const isElsewhere = cluster() !== null
  const { nodes } = await client.status()
  await Promise.all(
    nodes
      .filter(({ role, path }) => role !== 'pending' || path === 'self')
      .map(async ({ id }) => {
        try {
          for await (const notice of clusterEventsOf(client, id, follow, leaving)) take(notice)
        } catch (error) {
          if (!(error instanceof DaemonApiError || (isElsewhere && error instanceof NoDaemonError)))
            throw error
          remark(`${error.message}; ${error.hint}`)
        }
      }),
  )
}

function textOf({ at, severity, message, hint }: ClusterEvent, terminal: Terminal): string {
  const paint = { error: terminal.bad, warning: terminal.warn, info: terminal.good }[severity]
  const when = terminal.faint(at.replace('T', ' ').replace(/\.\d+Z$/, 'Z'))
  return [
    ...wrapped(`${when} ${paint(severity)}: `, plain(message), terminal.width),
    ...(hint === '' ? [] : wrapped('  hint: ', plain(hint), terminal.width)),
  ].join('\n')
}
