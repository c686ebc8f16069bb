/**
 * Runs all periodic polls from one timer, because a CPU wakeup costs more than most polls. Polls that are nearly due
 * run early if the daemon is already awake.
 */
import { setTimeout as sleep } from 'node:timers/promises'

const TICK_INTERVAL_MS = 1_000
/** Periodic polls may run early, this soon after their last run, if the daemon is awake anyway. That saves a wakeup. */
const EARLY_TICK_AFTER_MS = 700

interface Poll {
  readonly intervalMs: number
  readonly callback: () => void
  dueAt: number
}

const polls = new Set<Poll>()
let timer: NodeJS.Timeout | undefined
let lastTickAt = Number.NEGATIVE_INFINITY

function tick(): void {
  clearTimeout(timer)
  timer = undefined
  if (polls.size === 0) return

  lastTickAt = performance.now()
  timer = setTimeout(tick, TICK_INTERVAL_MS).unref()

  for (const poll of [...polls]) {
    // Run a poll up to half a tick early. Skip it if an earlier callback has cancelled it.
    if (lastTickAt < poll.dueAt - TICK_INTERVAL_MS / 2 || !polls.has(poll)) continue
    poll.dueAt = nextDueAt(lastTickAt, poll.intervalMs)
    poll.callback()
  }
}

/** Aligns the next due time to a multiple of the interval, so that polls with equal intervals run together. */
const nextDueAt = (now: number, intervalMs: number): number =>
  intervalMs <= TICK_INTERVAL_MS ? now : Math.round(now / intervalMs + 1) * intervalMs

/** Calls `callback` roughly every `intervalMs` (at least a second). Returns a function that cancels the poll. */
export const pollEvery = (intervalMs: number, callback: () => void): (() => void) =>
  addPoll({ intervalMs, callback, dueAt: nextDueAt(performance.now(), intervalMs) })

function addPoll(poll: Poll): () => void {
  polls.add(poll)
  // The timer need not keep the process alive, because the daemon's sockets do.
  timer ??= setTimeout(tick, TICK_INTERVAL_MS).unref()

  return () => {
    polls.delete(poll)
    if (polls.size > 0) return
    clearTimeout(timer)
    timer = undefined
  }
}

/** Sleeps on the shared timer, with an accuracy of about half a second. Resolves early on abort. */
export async function coalescedSleep(ms: number, signal: AbortSignal): Promise<void> {
  if (signal.aborted) return
  if (ms < TICK_INTERVAL_MS) {
    await sleep(ms, null, { signal }).catch(() => undefined)
    return
  }

  const { promise, resolve } = Promise.withResolvers<void>()
  const wake = (): void => resolve()
  const cancelPoll = addPoll({ intervalMs: ms, callback: wake, dueAt: performance.now() + ms })
  signal.addEventListener('abort', wake)

  await promise
  signal.removeEventListener('abort', wake)
  cancelPoll()
}

/** Runs the polls that are nearly due. Call it when the daemon is awake anyway. */
export function runDuePolls(): void {
  if (performance.now() - lastTickAt < EARLY_TICK_AFTER_MS) return
  lastTickAt = performance.now()
  // Run the periodic poll callbacks in a microtask, so that an exception in one of them is not thrown at this
  // function's caller.
  queueMicrotask(tick)
}
