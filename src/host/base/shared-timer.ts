/**
 * One timer for all polls, because waking the CPU costs more than most of them. Those nearly due run early
 * when the daemon is awake anyway.
 */
import { setTimeout as sleep } from 'node:timers/promises'

const ROUND_MS = 1_000
/** Earliest time after a round for the next. */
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

/** Polls with the same interval run together. */
const nextAt = (now: number, everyMs: number): number =>
  everyMs <= ROUND_MS ? now : Math.round(now / everyMs + 1) * everyMs

/** @param everyMs a second or more, kept roughly */
export const pollEvery = (everyMs: number, take: () => void): (() => void) =>
  add({ everyMs, take, dueAt: nextAt(performance.now(), everyMs) })

function add(poll: Poll): () => void {
  polls.add(poll)
  // unref: the daemon's sockets keep the process alive.
  timer ??= setTimeout(round, ROUND_MS).unref()
  return () => {
    polls.delete(poll)
    if (polls.size > 0) return
    clearTimeout(timer)
    timer = undefined
  }
}

/** Give or take half a second. */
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
  // A failing poll must not break the caller.
  queueMicrotask(round)
}
