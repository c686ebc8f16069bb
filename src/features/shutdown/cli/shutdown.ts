/** Implements `muster shutdown`, which powers off the cluster and shows progress until the server goes down. */

import type { Command as CliCommand } from 'commander'
import {
  type CommandOptions,
  currentUserAtHost,
  readReasonAndKey,
  withYesOption,
} from '../../../cli/framework/cluster-command.ts'
import { type Context, withJson, withSocket } from '../../../cli/framework/context.ts'
import { CliError, UsageError } from '../../../cli/framework/errors.ts'
import { HELP_GROUPS } from '../../../cli/framework/help-groups.ts'
import { confirm, requireTerminalOrYes } from '../../../cli/terminal/confirm.ts'
import { parseDuration } from '../../../cli/terminal/duration.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import {
  hasReachedStage,
  SHUTDOWN_TIMEOUT_MAX_MS,
  SHUTDOWN_TIMEOUT_MIN_MS,
} from '../../../core/shutdown/request.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import { NoDaemonError } from '../../../host/api/errors.ts'
import { SHUTDOWN_ROUTES } from '../api.ts'
import type { ShutdownProgress } from '../core/stages.ts'

interface Options extends CommandOptions {
  readonly timeout: string
}

const HELP = `
The command stops the apps, powers off the agents, takes a backup if there is time, and powers off the servers. It needs
neither a leader nor quorum. Run it on a server, or with --cluster and an operator key.

A shutdown cannot be cancelled once it has started, even with Ctrl-C. Afterwards, power on the machines in any order.
The apps start automatically.

Exit codes: 0 all machines are powering off, 1 rejected, cancelled or some machines may stay on, 2 usage error,
3 daemon unreachable. JSON output: {"ok", "stage", "remarks", "machines"}.

Examples:
  muster shutdown
  muster shutdown --yes --timeout 2m --why "UPS battery low"
  muster --cluster shop-12 shutdown`

/**
 * How long the CLI waits beyond --timeout before giving up on a server that lost power without closing the connection.
 */
const RESPONSE_GRACE_MS = 5_000

export function addShutdown(program: CliCommand, context: Context): void {
  withYesOption(withSocket(withJson(program.command('shutdown'))))
    .helpGroup(HELP_GROUPS.cluster)
    .summary('power off the whole cluster gracefully')
    .description(
      'Powers off all machines gracefully, for example when a UPS runs low or before you move them.',
    )
    .option('--timeout <duration>', 'the time within which all machines must be off, from 10s to 1h', '5m')
    .option('--why <text>', 'the reason, for the status and the logs')
    .addHelpText('after', HELP)
    .action((options: Options) => shutDown(options, context))
}

async function shutDown(options: Options, context: Context): Promise<void> {
  const timeoutMs = Math.round(parseDuration(options.timeout))
  if (timeoutMs < SHUTDOWN_TIMEOUT_MIN_MS || timeoutMs > SHUTDOWN_TIMEOUT_MAX_MS) {
    throw new UsageError(
      `--timeout ${options.timeout} is out of range: it must be from 10s to 1h`,
      'specify the time within which all machines must be off, such as the runtime of the UPS battery',
    )
  }

  const { why: reason } = readReasonAndKey(options, context)
  if (options.yes !== true) requireTerminalOrYes(context.io)
  const client = context.connect(options)
  if (options.yes !== true) {
    await confirm(confirmationText(await client.status(), options.timeout), context.io)
  }

  const printed = new Set<string>()
  let lastProgress: ShutdownProgress | null = null
  try {
    const deadline = context.io.timeout(timeoutMs + RESPONSE_GRACE_MS)
    for await (lastProgress of client
      .routes(SHUTDOWN_ROUTES)
      .shutdown({ timeoutMs, who: currentUserAtHost(), why: reason }, deadline)) {
      for (const line of options.json ? [] : progressLines(lastProgress)) {
        if (!printed.has(line)) context.print(sanitizeText(line))
        printed.add(line)
      }
    }
  } catch (error) {
    if (lastProgress === null || !(error instanceof NoDaemonError)) throw error
  }

  if (lastProgress === null || !hasReachedStage(lastProgress.stage, 'servers')) {
    throw new CliError(
      'MUSTER_E_NOT_REACHED',
      'the server stopped responding before the shutdown was complete',
      'machines that received the request continue to shut down; to be sure, run the command again on another server',
    )
  }

  const staying = [...stayingLines(lastProgress), ...unreachableLines(lastProgress)]
  if (options.json) {
    context.printJson({ ok: staying.length === 0, ...lastProgress })
  } else {
    context.print([...staying, POWER_ON_HINT].map(sanitizeText).join('\n'))
  }
  if (staying.length > 0) context.setExitCode(1)
}

const POWER_ON_HINT = 'to start the cluster again, power its machines on in any order'

function confirmationText(
  { cluster, nodes, act: clusterLock, turns: rolloutSteps }: StatusDocument,
  timeout: string,
): string {
  const members = nodes.filter(({ role }) => role !== 'pending')
  const unreachable = members.flatMap(({ name, alive }) => (alive ? [] : name))
  const busyMachines = [clusterLock, ...rolloutSteps].flatMap((lock) => lock?.node ?? [])
  return [
    `This stops all apps of ${cluster.network}, and powers off ${joinNames(members.map(({ name }) => name))} within ${timeout}.`,
    'muster cannot power them on again: that takes the power button or a power cycle.',
    ...(unreachable.length > 0
      ? [`These machines are unreachable and may stay on: ${joinNames(unreachable)}.`]
      : []),
    ...(busyMachines.length > 0
      ? [`An operation is in progress on ${joinNames(busyMachines)}, and will be interrupted.`]
      : []),
  ].join('\n')
}

/** Returns a line for each shutdown step that has happened so far. */
function progressLines({ stage, remarks: notes, machines }: ShutdownProgress): string[] {
  const powerOffLines = (role: string): string[] => {
    const names = machines.flatMap((machine) =>
      machine.role === role && ['going', 'off'].includes(machine.state) ? machine.name : [],
    )
    return names.length === 0 ? [] : [`powering off the ${role}s: ${joinNames(names)}`]
  }

  return [
    'shutting down; this continues even if you disconnect',
    ...(notes.apps === null ? [] : [notes.apps]),
    ...(hasReachedStage(stage, 'agents') ? powerOffLines('agent') : []),
    ...(notes.backup === null ? [] : [notes.backup]),
    ...(stage === 'off' ? powerOffLines('server') : []),
  ]
}

const stayingLines = ({ machines }: ShutdownProgress): string[] =>
  machines.flatMap(({ name, state, why: reason }) => {
    const reasons: Partial<Record<typeof state, string | null>> = {
      on: 'it did not accept the request in time',
      stays: reason,
    }
    return state in reasons ? `${name} stays on (${reasons[state]}): power it off yourself` : []
  })

const unreachableLines = ({ machines }: ShutdownProgress): string[] =>
  machines.flatMap(({ name, state }) =>
    state === 'silent' ? `${name} did not answer: if it is on, power it off yourself` : [],
  )
