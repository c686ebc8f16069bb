/** Registers `muster rollout`, and implements its `status` and `limit` subcommands. */

import type { Command as CliCommand } from 'commander'
import type { z } from 'zod'
import { OS_ROLLOUT_STEP_TIMEOUT_MS } from '../../core/base/timing.ts'
import { rolloutLimitsSchema } from '../../core/plan/os.ts'
import { rolloutKind, type StatusDocument } from '../../core/status/status.ts'
import {
  COMMAND_HELP,
  type CommandOptions,
  confirmSendAndPrint,
  withCommandOptions,
  withYesOption,
} from '../framework/cluster-command.ts'
import { addClusterCommand } from '../framework/command-spec.ts'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../framework/context.ts'
import { CliError, UsageError } from '../framework/errors.ts'
import { HELP_GROUPS } from '../framework/help-groups.ts'
import { type WatchView, watch } from '../status/watch.ts'
import { parseDuration } from '../terminal/duration.ts'
import { sanitizeDeep } from '../terminal/sanitize.ts'
import { addRunOutput } from './output.ts'
import { DOWNTIME_HELP, OS_HELP, ROLLOUT_COMMANDS } from './rollout-commands.ts'
import { rolloutText } from './rollout-text.ts'
import {
  DEADLINE_HELP,
  MAX_UNAVAILABLE_HELP,
  outOfRangeError,
  parseWholeNumber,
  WINDOW_HELP,
} from './upgrade-options.ts'

interface StatusOptions extends JsonOption, SocketOption {
  readonly watch?: true
  readonly os?: true
}

interface LimitOptions extends CommandOptions {
  readonly os?: true
  readonly maxUnavailable?: number
  readonly healthDeadline?: string
  /** The maintenance window, or false (--no-window) to allow reboots at any time. */
  readonly window?: string | false
  readonly acceptDowntime?: true
}

const STATUS_HELP = `
With --watch, the command prints every change until the rollout ends or you press Ctrl-C. It exits with 0 if all
machines are done, and with 1 if the rollout halted or was aborted.

JSON output: {"apiVersion", "rollout": …}, in the same format as \`muster status --json\`. "rollout" is null if there
has never been a rollout.

Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable.`

export function addRollout(program: CliCommand, context: Context): CliCommand {
  const rollout = program
    .command('rollout')
    .usage('<command> [options]')
    .helpCommand(false)
    .helpGroup(HELP_GROUPS.upgrades)
    .summary('show, pause or roll back a change to all machines')
    .description('Manages rollouts, which apply a change to one machine after another.')
  withSocket(withJson(rollout.command('status')))
    .summary('show the progress of the rollout')
    .description(
      'Shows the state of each machine in the latest rollout, and what the rollout is waiting for.',
    )
    .option('--watch', 'print every change until the rollout ends')
    .option('--os', OS_HELP)
    .addHelpText('after', STATUS_HELP)
    .action((options: StatusOptions) => printRolloutStatus(options, context))
  for (const [name, spec] of Object.entries(ROLLOUT_COMMANDS)) addClusterCommand(rollout, name, spec, context)
  withYesOption(withCommandOptions(rollout.command('limit')))
    .summary('change the limits of the current rollout')
    .description(
      'Changes the limits of the current rollout, such as its maintenance window. A settings rollout supports only --accept-downtime.',
    )
    .option('--max-unavailable <n>', MAX_UNAVAILABLE_HELP, parseWholeNumber)
    .option('--health-deadline <time>', DEADLINE_HELP)
    .option('--window <hours>', WINDOW_HELP)
    .option('--no-window', 'remove the maintenance window')
    .option('--accept-downtime', DOWNTIME_HELP)
    .option('--os', OS_HELP)
    .addHelpText('after', COMMAND_HELP)
    .action((options: LimitOptions) => {
      const limits = parseLimits(options)
      return confirmSendAndPrint(
        { verb: 'rollout', to: 'limit', ...rolloutKindOption(options), limits },
        null,
        options,
        context,
      )
    })
  addRunOutput(rollout, context)
  return rollout
}

const rolloutKindOption = ({ os }: Pick<LimitOptions, 'os'>): { readonly kind?: 'os' } =>
  os ? { kind: 'os' } : {}

function parseLimits(options: LimitOptions): z.infer<typeof rolloutLimitsSchema> {
  const { maxUnavailable, healthDeadline, window, acceptDowntime } = options
  const providedLimits = {
    ...(maxUnavailable !== undefined && { maxUnavailable }),
    ...(healthDeadline !== undefined && { healthDeadlineMs: parseDuration(healthDeadline) }),
    ...(window !== undefined && { window: window === false ? null : window }),
    ...(acceptDowntime !== undefined && { acceptDowntime }),
  }

  if (Object.keys(providedLimits).length === 0) {
    throw new UsageError(
      'no rollout limit was given',
      'pass an option such as --no-window or --max-unavailable 3',
    )
  }

  const limits = rolloutLimitsSchema.safeParse(providedLimits)
  if (limits.success) return limits.data
  throw outOfRangeError(limits.error)
}

async function printRolloutStatus(options: StatusOptions, context: Context): Promise<void> {
  const { json, watch: isWatching, os = false } = options
  if (isWatching && json) {
    throw new UsageError(
      '--json cannot be combined with --watch',
      'to monitor from a script, run the command repeatedly with only --json',
    )
  }

  const client = context.connect(options)
  if (isWatching) {
    return throwUnlessDone(await watch(client, context, os ? OS_ROLLOUT_VIEW : ROLLOUT_VIEW), os)
  }

  const document = withOsRollout(await client.status(), os)
  if (json) return context.printJson({ apiVersion: 'muster/v1', rollout: document.rollout })
  context.print(rolloutText(sanitizeDeep(document), context.terminal))
}

const ROLLOUT_VIEW: WatchView = {
  text: (document, { terminal }) => rolloutText(document, terminal),
  comparableState: ({ rollout, act: lock }) => ({ rollout, act: lock?.attempt }),
  shouldStop: isOver,
}

/** For --os, shows the OS rollout. It is in `beside` while `rollout` holds a rollout of another kind. */
const withOsRollout = (document: StatusDocument, isOs: boolean): StatusDocument =>
  isOs && document.rollout !== null && rolloutKind(document.rollout) !== 'os'
    ? { ...document, rollout: document.beside }
    : document

const OS_ROLLOUT_VIEW: WatchView = {
  text: (document, context) => ROLLOUT_VIEW.text(withOsRollout(document, true), context),
  comparableState: (document) => ROLLOUT_VIEW.comparableState(withOsRollout(document, true)),
  shouldStop: (document) => isOver(withOsRollout(document, true)),
}

/** Whether watching should stop, because the rollout has ended or needs an operator. */
function isOver({ rollout, act: lock, turns, nodes }: StatusDocument): boolean {
  switch (rollout?.state) {
    case 'running':
    case 'paused':
      return false
    case 'aborted': {
      // Aborting a rollout does not interrupt the machines that are already upgrading. Keep watching until each of them
      // has finished or has been unreachable for a long time.
      const lockHolders = [lock, ...turns].map((heldLock) => heldLock?.node)

      const isLost = (lastSeenMs: number | null): boolean =>
        lastSeenMs === null || lastSeenMs > OS_ROLLOUT_STEP_TIMEOUT_MS

      return nodes.every(({ name, lastSeenMs }) => !lockHolders.includes(name) || isLost(lastSeenMs))
    }
    // A halted rollout waits for an operator and makes no progress on its own, so stop watching immediately.
    case 'halted':
    case 'done':
    case undefined:
      return true
  }
}

function throwUnlessDone(lastStatus: StatusDocument | null, isOs: boolean): void {
  const { rollout } = lastStatus === null ? { rollout: null } : withOsRollout(lastStatus, isOs)
  if (rollout?.state !== 'halted' && rollout?.state !== 'aborted') return

  if (rollout.state === 'aborted' && rollout.command !== undefined) {
    throw new CliError(
      'MUSTER_E_NOT_REACHED',
      'the rollout is aborted, so the command will not run on the remaining machines',
      '`muster run --all` starts a new rollout',
    )
  }
  if (rollout.kind === 'distribution') {
    throw new CliError(
      'MUSTER_E_NOT_REACHED',
      'the rollout is halted, and has not finished',
      lastStatus?.problems.find(({ code }) => code === 'rollout.halted')?.hint ??
        'to continue, fix the cause and run `muster rollout resume`',
    )
  }

  const isAmbiguous = rollout.command === undefined && lastStatus?.otherRollouts !== undefined
  const osFlag = isOs || isAmbiguous ? ' --os' : ''
  // `isBack` marks a rollout that is itself a rollback.
  const rollbackCommand = rollout.isBack ? 'upgrade' : `rollout rollback${osFlag}`
  const giveUpCommand = rollout.command === undefined ? rollbackCommand : 'rollout abort'
  throw new CliError(
    'MUSTER_E_NOT_REACHED',
    `the rollout is ${rollout.state}, and has not finished`,
    `to continue, fix the cause and run \`muster rollout resume${osFlag}\`. Otherwise, run \`muster ${giveUpCommand}\``,
  )
}
