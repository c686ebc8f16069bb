/** Watches the status. On a terminal it redraws the screen; otherwise it prints a block for each change. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { ClusterHealth } from '../../core/status/health.ts'
import { buildOverview } from '../../core/status/overview/overview.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import type { StatusClient } from '../../host/api/status-client.ts'
import { withClusterOption } from '../framework/cluster-hints.ts'
import type { Context } from '../framework/context.ts'
import { CLEAR_SCREEN, redrawSequence } from '../terminal/redraw.ts'
import { sanitizeDeep, sanitizeText } from '../terminal/sanitize.ts'
import { type DaemonUnavailableError, statusOrUnavailable } from './daemon-unavailable.ts'
import { statusText } from './status-text.ts'

const POLL_INTERVAL_MS = 500

export interface WatchView {
  /** Renders the status, which is already sanitized. */
  text(status: StatusDocument, context: Context): string
  /**
   * Returns the data to compare between polls to detect a change. It must exclude elapsed times, which always change.
   */
  comparableState(status: StatusDocument): unknown
  shouldStop(status: StatusDocument): boolean
}

/** Displays the full status until Ctrl-C, and keeps polling while the daemon restarts. */
export async function watchStatus(client: StatusClient, context: Context): Promise<void> {
  let health: ClusterHealth | null = null
  const readStatus: StatusClient['status'] = async (signal) => {
    const status = await client.status(signal)
    health = sanitizeDeep(await client.health(signal).catch(() => null))
    return status
  }

  await watch({ status: readStatus }, context, {
    text: (status, { io, terminal, cluster }) =>
      statusText(status, io.now(), terminal, { health, isRemote: cluster() !== null }),
    comparableState: (status) => comparableOverview(status, health),
    shouldStop: () => false,
  })
}

/** Displays the status until `view.shouldStop` is true. Returns the final status, or null after Ctrl-C. */
export async function watch(
  client: Pick<StatusClient, 'status'>,
  context: Context,
  view: WatchView,
): Promise<StatusDocument | null> {
  const stopSignal = context.io.stopSignal()
  const show = context.io.stdout.isTTY === true ? redraw(context, view) : printChanges(context, view)
  let lastError: DaemonUnavailableError | null = null
  let hasAnswered = false

  while (!stopSignal.aborted) {
    const result = await statusOrUnavailable(client, stopSignal)
    if (result === null) break
    if (result instanceof Error) lastError = result
    else hasAnswered = true
    show(result)
    if (!(result instanceof Error) && view.shouldStop(result)) return result
    await sleep(POLL_INTERVAL_MS, undefined, { signal: stopSignal }).catch(() => undefined)
  }

  if (!hasAnswered && lastError !== null) throw lastError
  return null
}

type PollResult = StatusDocument | DaemonUnavailableError
type ResultPrinter = (result: PollResult) => void

function formatResult(result: PollResult, context: Context, view: WatchView): string {
  if (result instanceof Error) return context.terminal.bad(sanitizeText(`${result.message}; ${result.hint}`))
  return view.text(sanitizeDeep(result), context)
}

function redraw(context: Context, view: WatchView): ResultPrinter {
  const draw = createScreenRedrawer(context)
  return (result) => draw(formatResult(result, context, view))
}

export function createScreenRedrawer(context: Context): (text: string) => void {
  const { stdout, now } = context.io
  let isFirst = true
  return (text) => {
    const heading = context.terminal.faint(`${timeText(now())}, Ctrl-C to quit`)
    const lines = [heading, '', ...withClusterOption(text, context.cluster()).split('\n')]
    // A terminal that does not know its size reports 0 rows.
    const availableRows = stdout.rows ? Math.max(2, stdout.rows - 1) : Number.POSITIVE_INFINITY
    const visibleLines =
      lines.length <= availableRows
        ? lines
        : [...lines.slice(0, availableRows - 1), `… ${lines.length - availableRows + 1} more lines`]
    stdout.write(`${isFirst ? CLEAR_SCREEN : ''}${redrawSequence([...visibleLines, ''])}`)
    isFirst = false
  }
}

function printChanges(context: Context, view: WatchView): ResultPrinter {
  let lastState: string | null = null
  return (result) => {
    // Compare errors by their hints, because a message can contain an age.
    const state = result instanceof Error ? result.hint : JSON.stringify(view.comparableState(result))
    if (state === lastState) return
    const separator = lastState === null ? '' : '\n'
    lastState = state
    context.print(`${separator}-- ${timeText(context.io.now())}\n${formatResult(result, context, view)}`)
  }
}

/** Removes the elapsed times from a status, so that two polls can be compared. */
const withoutAges = (status: StatusDocument): unknown => ({
  ...status,
  nodes: status.nodes.map(({ lastSeenMs, ...node }) => node),
  act: status.act === null ? null : { ...status.act, ageMs: 0 },
})

/** Returns what must change in the status or the health reports before a view is printed again. */
export function comparableOverview(status: StatusDocument, health: ClusterHealth | null): unknown {
  const { verdict, problems } = buildOverview(status, health, new Date(0))
  return [withoutAges(status), verdict.tone, problems.map(({ code }) => code)]
}

export const timeText = (time: Date): string => `${time.toISOString().slice(0, 19).replace('T', ' ')}Z`
