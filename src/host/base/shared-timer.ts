/**
 * Runs all periodic polls from one timer, because a CPU wakeup costs more than most polls. Polls that are nearly due
 * run early if the daemon is already awake.
 */
import { setTimeout as sleep } from 'node:timers/promises'

const ROUND_MS = 1_000
/** Periodic polls may run early, this soon after their last run, if the daemon is awake anyway. That saves a wakeup. */
const EARLY_MS = 700

interface Poll {
  readonly everyMs: number
  readonly take: () => void
  dueAt: number
}

const polls = new Set<Poll>()
let timer: NodeJS.Timeout | undefined
let roundAt = Number.NEGATIVE_INFINITY

function round(): void {
  clearTimeout(timer)
  timer = undefined
  if (polls.size === 0) return
  roundAt = performance.now()
  timer = setTimeout(round, ROUND_MS).unref()
  for (const poll of [...polls]) {
    if (roundAt < poll.dueAt - ROUND_MS / 2 || !polls.has(poll)) continue
    poll.dueAt = nextAt(roundAt, poll.everyMs)
    poll.take()
  }
}

/** Aligns the next due time to a multiple of the interval, so that polls with equal intervals run together. */
const nextAt = (now: number, everyMs: number): number =>
  everyMs <= ROUND_MS ? now : Math.round(now / everyMs + 1) * everyMs

/** Calls `take` roughly every `everyMs` (at least a second). Returns a function that cancels the poll. */
export const pollEvery = (everyMs: number, take: () => void): (() => void) =>
  add({ everyMs, take, dueAt: nextAt(performance.now(), everyMs) })

function add(poll: Poll): () => void {
  polls.add(poll)
  // The timer need not keep the process alive, because the daemon's sockets do.
  timer ??= setTimeout(round, ROUND_MS).unref()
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
  if (ms < ROUND_MS) {
    await sleep(ms, null, { signal }).catch(() => undefined)
    return
  }
  const { promise, resolve } = Promise.withResolvers<void>()
  const wake = (): void => resolve()
  const end = add({ everyMs: ms, take: wake, dueAt: performance.now() + ms })
  signal.addEventListener('abort', wake)
  await promise
  signal.removeEventListener('abort', wake)
  end()
}

export function runDuePolls(): void {
  if (performance.now() - roundAt < EARLY_MS) return
  roundAt = performance.now()
  // Run the periodic poll callbacks in a microtask, so that an exception in one of them is not thrown at this
  // function's caller.
  queueMicrotask(round)
}
