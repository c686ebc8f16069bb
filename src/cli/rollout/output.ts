/** Implements `muster rollout output`, which shows the output of `muster run --all`. */

import { stripVTControlCharacters } from 'node:util'
import type { Command as CliCommand } from 'commander'
import type { DaemonClient } from '../../host/api/client.ts'
import { DaemonApiError } from '../../host/api/errors.ts'
import { durationText } from '../../host/api/status-text.ts'
import type { GuardedCommandOutput } from '../../host/os/guarded-commands/output.ts'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../framework/context.ts'
import { EXIT } from '../framework/errors.ts'
import { sanitizeText } from '../terminal/sanitize.ts'

const HELP = `
Each machine keeps the output of its last command. The last 1,000 lines or 64 KiB are shown, with recognized secrets
redacted. Because the command ran as root, only operators and root on a server can read the output.

Exit codes: 0 success, 1 a machine was unreachable, 2 usage error, 3 daemon unreachable. JSON output: {"machines":
[{"name", "command", "exitCode", "ageMs", "isCut", "lines"}]}. A machine that has run no command has only "name". An
unreachable machine has "name" and "error".

Example:
  muster run --all -- df -h /usr/local
  muster rollout output`

export function addRunOutput(rollout: CliCommand, context: Context): void {
  withSocket(withJson(rollout.command('output')))
    .summary('show the output of the last `run --all` on each machine')
    .description(
      'Shows what the last command of `muster run --all` printed on each machine, and its exit code.',
    )
    .argument('[machine...]', 'names or IDs (default: all)')
    .addHelpText('after', HELP)
    .action((names: string[], options: JsonOption & SocketOption) => printRunOutput(names, options, context))
}

type CommandRun = Omit<Extract<GuardedCommandOutput, { kind: 'run' }>, 'kind'> & { readonly lines: string[] }
type MachineOutput = { readonly name: string } & (
  | CommandRun
  | { readonly error?: { message: string; hint: string } }
)

async function printRunOutput(
  names: readonly string[],
  options: JsonOption & SocketOption,
  context: Context,
): Promise<void> {
  const client = context.connect(options)
  const { nodes } = await client.status()
  const memberNames = nodes.filter(({ role }) => role !== 'pending').map(({ name }) => name)

  const machines: MachineOutput[] = []
  for (const name of names.length > 0 ? names : memberNames) {
    const machine = await fetchOutput(name, client)
    machines.push(machine)
    if ('error' in machine) context.setExitCode(EXIT.failed)
    if (!options.json) context.printData(formatOutput(machine, context).join('\n'))
  }

  if (options.json) context.printJson({ machines })
}

/**
 * Matches the error codes for a failure to fetch one machine's output. Such a failure does not abort the whole command.
 */
const PER_MACHINE_ERROR_CODES = /^MUSTER_E_(SILENT|OLDER|BROKE_OFF|BUSY|PEER_CALLS|NOT_SERVER)$/

async function fetchOutput(name: string, client: DaemonClient): Promise<MachineOutput> {
  let run: CommandRun | null = null
  try {
    for await (const item of client.guardedCommandOutput({ node: name })) {
      if (item.kind === 'line') {
        run?.lines.push(item.text)
      } else {
        run = {
          command: item.command,
          exitCode: item.exitCode,
          ageMs: item.ageMs,
          isCut: item.isCut,
          lines: [],
        }
      }
    }
    return { name, ...run }
  } catch (error) {
    if (!(error instanceof DaemonApiError && PER_MACHINE_ERROR_CODES.test(error.code))) throw error
    return { name, error: { message: error.message, hint: error.hint } }
  }
}

function formatOutput(machine: MachineOutput, { terminal }: Context): string[] {
  const heading = (text: string): string =>
    `${terminal.strong(sanitizeText(machine.name))}: ${sanitizeText(text)}`

  if (!('lines' in machine)) {
    return [heading(machine.error ? `${machine.error.message}; ${machine.error.hint}` : 'has run no command')]
  }

  const { command, exitCode, ageMs, isCut, lines } = machine
  const exitText = exitCode === null ? 'has not ended' : `exit code ${exitCode}`
  return [
    heading(`${command ?? 'a command'} (${exitText}, ${durationText(ageMs)} ago)`),
    ...(isCut ? ['  …'] : []),
    ...lines.map((line) => `  ${sanitizeOutputLine(line)}`),
  ]
}

/** Removes escape sequences from a line of command output, and any text that a carriage return overwrote. */
const sanitizeOutputLine = (line: string): string =>
  (stripVTControlCharacters(line).replace(/\r+$/, '').split('\r').at(-1) ?? '').replace(
    /[^ \t]+/g,
    sanitizeText,
  )
