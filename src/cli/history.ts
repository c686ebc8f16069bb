/** Implements `muster history`. */

import type { Command } from 'commander'
import { HISTORY_MAX } from '../core/plan/plan.ts'
import type { HistoryEntry } from '../core/status/status.ts'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from './framework/context.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'
import { sanitizeDeep } from './terminal/sanitize.ts'
import { tableText } from './terminal/table.ts'

const HELP = `
The history contains the last ${HISTORY_MAX} changes, and the volume failovers between them. \`muster events\` keeps
important changes for longer. Times are in UTC, and come from the clock of the leader that made the change.

JSON output: {"apiVersion", "history": [{"index", "term", "at", "cause", "node", "text"}]}.

Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable.`

export function addHistory(program: Command, context: Context): void {
  withSocket(withJson(program.command('history')))
    .helpGroup(HELP_GROUPS.monitoring)
    .summary('show recent changes to the cluster')
    .description('Shows what changed in the cluster, and who changed it, oldest first.')
    .addHelpText('after', HELP)
    .action((options: JsonOption & SocketOption) => printHistory(options, context))
}

async function printHistory(options: JsonOption & SocketOption, context: Context): Promise<void> {
  const entries = await context.connect(options).history()
  if (options.json) return context.printJson({ apiVersion: 'muster/v1', history: entries })
  if (entries.length === 0) return context.print('no cluster yet')
  context.printData(
    tableText(['plan', 'term', 'when', 'what'], sanitizeDeep(entries).map(historyRow), context.terminal),
  )
}

const historyRow = ({ index, term, at, text }: HistoryEntry): string[] => [
  String(index),
  String(term),
  at === null ? '-' : at.replace('T', ' ').replace(/\.\d+Z$/, 'Z'),
  text,
]
