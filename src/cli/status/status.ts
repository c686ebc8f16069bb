/** Implements `muster status`. */

import type { Command } from 'commander'
import type { NodeStage } from '../../core/status/status.ts'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../framework/context.ts'
import { didYouMeanHint } from '../framework/did-you-mean.ts'
import { UsageError } from '../framework/errors.ts'
import { HELP_GROUPS } from '../framework/help-groups.ts'
import { parseDuration } from '../terminal/duration.ts'
import { sanitizeDeep } from '../terminal/sanitize.ts'
import { statusText } from './status-text.ts'
import { STAGES, waitForStage } from './wait.ts'
import { watchStatus } from './watch.ts'

interface StatusOptions extends JsonOption, SocketOption {
  readonly watch?: true
  readonly wait?: NodeStage
  readonly timeout?: number
}

const DEFAULT_TIMEOUT_MS = 60_000

const HELP = `
Stages: ${STAGES.join(', ')}.

--wait returns when the node reaches the given stage, or a later stage up to ready. During a restore, --wait ready also
waits until every running server has the restored datastore. In a cluster with a shared address, it also waits until
another server's daemon can restart without interrupting that address.

Exit codes: 0 success, 1 the stage was not reached in time, 2 usage error, 3 daemon unreachable. With --json, errors are
printed on stdout as {"error": {"code", "message", "hint"}}. If --wait failed, "status" contains the last status.

Examples:
  muster status
  muster status --watch
  muster status --wait ready --timeout 5m && echo formed
  muster status --json | jq -r .cluster.state`

export function addStatus(program: Command, context: Context): void {
  withSocket(withJson(program.command('status')))
    .helpGroup(HELP_GROUPS.monitoring)
    .summary('show the state of the cluster and its problems')
    .description('Shows the state of the cluster and of this node, with any problems and how to fix them.')
    .option('--watch', 'print every change, until Ctrl-C')
    .option('--wait <stage>', 'wait until this node reaches the stage', parseStage)
    .option('--timeout <duration>', 'how long --wait waits: 90s, 5m, 1h (default: 60s)', parseDuration)
    .addHelpText('after', HELP)
    .action((options: StatusOptions) => printStatus(options, context))
}

function parseStage(text: string): NodeStage {
  const stage = STAGES.find((candidate) => candidate === text)
  if (stage !== undefined) return stage
  throw new UsageError(
    `${JSON.stringify(text)} is not a stage that --wait supports`,
    didYouMeanHint(text, STAGES, 'stages'),
  )
}

async function printStatus(options: StatusOptions, context: Context): Promise<void> {
  const { json, watch, wait, timeout } = options
  if (timeout !== undefined && wait === undefined) {
    throw new UsageError('--timeout needs --wait', 'add --wait ready')
  }
  if (watch && wait !== undefined) {
    throw new UsageError('--watch and --wait cannot be used together', 'specify only one of these options')
  }
  if (watch && json) {
    throw new UsageError('--json cannot be combined with --watch', 'poll `muster status --json` instead')
  }

  const client = context.connectForStatus(options)
  if (watch) return watchStatus(client, context)

  const document =
    wait === undefined
      ? await client.status()
      : await waitForStage(client, wait, timeout ?? DEFAULT_TIMEOUT_MS, context.io)
  if (json) return context.printJson(document)

  const health = sanitizeDeep(await client.health().catch(() => null))
  const extras = { health, isRemote: context.cluster() !== null }
  context.print(statusText(sanitizeDeep(document), context.io.now(), context.terminal, extras))
}
