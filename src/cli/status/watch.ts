/** Watches the status. On a terminal it redraws the screen; otherwise it prints a block for each change. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { StatusDocument } from '../../core/status/status.ts'
import type { StatusClient } from '../../host/api/status-client.ts'
import { withClusterOption } from '../framework/cluster-hints.ts'
import type { Context } from '../framework/context.ts'
import { plain, plainly } from '../terminal/plain.ts'
import { CLEAR_SCREEN, redrawn } from '../terminal/redraw.ts'
import { type DaemonAway, statusOrAway } from './daemon-away.ts'
import { statusText } from './status-text.ts'

const POLL_MS = 500

export interface WatchedPart {
  /** Renders the status, which is already sanitized. */
  text(status: StatusDocument, context: Context): string
  /**
   * Returns the data to compare between polls to detect a change. It must exclude elapsed times, which always change.
   */
  lasting(status: StatusDocument): unknown
  isOver(status: StatusDocument): boolean
}

/** Displays the full status until Ctrl-C, and keeps polling while the daemon restarts. */
export async function watchStatus(client: StatusClient, context: Context): Promise<void> {
  await watch(client, context, WHOLE)
}

/** Displays the status until `shown.isOver` is true. Returns the final status, or null after Ctrl-C. */
export async function watch(
  client: StatusClient,
  context: Context,
  shown: WatchedPart,
): Promise<StatusDocument | null> {
  const leaving = context.io.leaving()
  const show = context.io.stdout.isTTY === true ? redraw(context, shown) : printChanges(context, shown)
  let absence: DaemonAway | null = null
  let hasAnswered = false
  while (!leaving.aborted) {
    const seen = await statusOrAway(client, leaving)
    if (seen === null) break
    if (seen instanceof Error) absence = seen
    else hasAnswered = true
    show(seen)
    if (!(seen instanceof Error) && shown.isOver(seen)) return seen
    await sleep(POLL_MS, undefined, { signal: leaving }).catch(() => undefined)
  }
  if (!hasAnswered && absence !== null) throw absence
  return null
}

type Seen = StatusDocument | DaemonAway
type Show = (seen: Seen) => void

function textOf(seen: Seen, context: Context, shown: WatchedPart): string {
  if (seen instanceof Error) return context.terminal.bad(plain(`${seen.message}; ${seen.hint}`))
  return shown.text(plainly(seen), context)
}

function redraw(context: Context, what: WatchedPart): Show {
  const draw = redrawing(context)
  return (seen) => draw(textOf(seen, context, what))
}

export function redrawing(context: Context): (text: string) => void {
  const { stdout, now } = context.io
  let isFirst = true
  return (text) => {
    const heading = context.terminal.faint(`${timeText(now())}, Ctrl-C to quit`)
    const lines = [heading, '', ...withClusterOption(text, context.cluster()).split('\n')]
    // A terminal that does not know its size reports 0 rows.
    const room = stdout.rows ? Math.max(2, stdout.rows - 1) : Number.POSITIVE_INFINITY
    const shown =
      lines.length <= room ? lines : [...lines.slice(0, room - 1), `… ${lines.length - room + 1} more lines`]
    stdout.write(`${isFirst ? CLEAR_SCREEN : ''}${redrawn([...shown, ''])}`)
    isFirst = false
  }
}

function printChanges(context: Context, shown: WatchedPart): Show {
  let last: string | null = null
  return (seen) => {
    // Compare errors by their hints, because a message can contain an age.
    const state = seen instanceof Error ? seen.hint : JSON.stringify(shown.lasting(seen))
    if (state === last) return
    const separator = last === null ? '' : '\n'
    last = state
    context.print(`${separator}-- ${timeText(context.io.now())}\n${textOf(seen, context, shown)}`)
  }
}

/** Removes the elapsed times from a status, so that two polls can be compared. */
export const withoutAges = (status: StatusDocument): unknown => ({
  ...status,
  nodes: status.nodes.map(({ lastSeenMs, ...node }) => node),
  act: status.act === null ? null : { ...status.act, ageMs: 0 },
})

const WHOLE: WatchedPart = {
  text: (status, { io, terminal, cluster }) =>
    statusText(status, io.now(), terminal, { health: null, isElsewhere: cluster() !== null }),
  lasting: withoutAges,
  isOver: () => false,
}

export const timeText = (at: Date): string => `${at.toISOString().slice(0, 19).replace('T', ' ')}Z`
