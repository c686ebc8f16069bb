/** Implements `muster logs`. */

import type { Command } from 'commander'
import type { DaemonClient } from '../host/api/client.ts'
import type { LogLine } from '../host/observe/journal/log-line.ts'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from './framework/context.ts'
import { throwIfInterrupted, UsageError } from './framework/errors.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'
import { parseDuration } from './terminal/duration.ts'
import { jsonText, sanitizeText } from './terminal/sanitize.ts'
import type { Terminal } from './terminal/terminal.ts'

const DEFAULT_LINES = 200
const LINES_MAX = 10_000

const HELP = `
NODE is a name or an ID prefix from \`muster node list\`. The log is read from that machine, so it must be reachable.
Tokens, keys and passwords are redacted. Times are in UTC, and come from that machine's clock.

JSON output: {"apiVersion", "lines": [{"at", "source", "level", "text", "fields"}]}. With --follow, each log line is a
separate JSON document.

Exit codes: 0 success, 1 machine unreachable, 2 usage error, 3 daemon unreachable.

Examples:
  muster logs                                 the last ${DEFAULT_LINES} lines of muster on this machine
  muster logs rack-3 --since 1h --all
  muster logs rack-3 --k3s --follow`

interface LogsOptions extends JsonOption, SocketOption {
  readonly follow?: true
  readonly since?: string
  readonly lines?: string
  readonly k3s?: true
  readonly all?: true
}

export function addLogs(program: Command, context: Context): void {
  withSocket(withJson(program.command('logs')))
    .argument('[node]', 'the machine (default: this one)')
    .helpGroup(HELP_GROUPS.monitoring)
    .summary('show the log of any machine')
    .description('Shows the log of muster on a machine, or that of k3s, k0s or etcd.')
    .option('-f, --follow', 'keep printing new lines, until Ctrl-C')
    .option('--since <duration>', 'only lines newer than this: 90s, 5m, 1h')
    .option('--lines <number>', `only the last lines (default: ${DEFAULT_LINES}, with --since ${LINES_MAX})`)
    .option('--k3s', 'show the log of k3s, k0s or etcd, whichever the cluster runs')
    .option('--all', 'show both logs, merged by time')
    .addHelpText('after', HELP)
    .action((node: string | undefined, options: LogsOptions) => printLogs(node, options, context))
}

async function printLogs(node: string | undefined, options: LogsOptions, context: Context): Promise<void> {
  const { io, terminal, printData, printJson } = context
  const query = buildLogQuery(node, options)
  const stopSignal = io.stopSignal()
  const lines = context.connect(options).logs(query, stopSignal)

  if (options.json && !options.follow) {
    const allLines: LogLine[] = []
    for await (const line of lines) allLines.push(line)
    throwIfInterrupted(stopSignal)
    return printJson({ apiVersion: 'muster/v1', lines: allLines })
  }

  for await (const line of lines) {
    if (options.json) printData(jsonText(line, 0))
    else printData(formatLogLine(line, options.all === true, terminal))
  }
  if (!options.follow) throwIfInterrupted(stopSignal)
}

function buildLogQuery(
  node: string | undefined,
  { follow, since, lines, k3s, all }: LogsOptions,
): Parameters<DaemonClient['logs']>[0] {
  if (k3s && all) {
    throw new UsageError(
      '--k3s and --all cannot be used together',
      'use --k3s for only the k3s log, or --all for the logs of both muster and k3s',
    )
  }
  if (lines !== undefined && !(/^\d{1,5}$/.test(lines) && Number(lines) <= LINES_MAX)) {
    throw new UsageError(
      `--lines ${lines}: must be a number up to ${LINES_MAX}`,
      `for example, use --lines ${DEFAULT_LINES}`,
    )
  }

  const singleSource = k3s ? 'program' : 'muster'
  return {
    node,
    of: all ? 'all' : singleSource,
    age: since === undefined ? null : parseDuration(since),
    lines: Number(lines ?? (since === undefined ? DEFAULT_LINES : LINES_MAX)),
    follow: follow ? '1' : undefined,
  }
}

export function formatLogLine(
  { at, source, level, text, fields }: LogLine,
  hasSources: boolean,
  terminal: Terminal,
): string {
  const paint = styleForLevel(level, terminal)
  const fieldTexts = Object.entries(fields).map(([name, value]) => ` ${name}=${fieldText(value)}`)
  return [
    terminal.faint(
      (at ?? '-')
        .replace('T', ' ')
        .replace(/\.\d+Z$/, 'Z')
        .padEnd(20),
    ),
    ...(hasSources ? [source.padEnd(6)] : []),
    // Print the log level only for muster's own lines, because the lines of k3s, k0s and etcd already contain it.
    source === 'muster'
      ? `${(level ?? '').padEnd(5)} ${paint(sanitizeText(text))}${sanitizeText(fieldTexts.join(''))}`
      : sanitizeText(text),
  ].join(' ')
}

function styleForLevel(level: LogLine['level'], terminal: Terminal): (text: string) => string {
  if (level === 'error') return terminal.bad
  return level === 'warn' ? terminal.warn : terminal.strong
}

const fieldText = (value: LogLine['fields'][string]): string =>
  typeof value === 'string' && /[\s"]|^$/.test(value) ? JSON.stringify(value) : String(value)
