/**
 * How a daemon ends: in bounded time and with the right code, even if its start hangs, or a part hangs or
 * throws while it closes. Every part survives a power cut, so giving up on one loses nothing.
 */

import { stackOf } from '../base/as-error.ts'
import type { Log } from '../base/log/log.ts'
import { KUBERNETES_END_GRACE_MS } from '../distribution/timing.ts'

export type DaemonExit = 'terminated' | 'interrupted' | 'reset' | 'failed'

export interface Daemon {
  stop(ending: DaemonExit): Promise<void>
}

/** Enough to hand the shared address over and to finish a write. Closing usually takes under a second. */
export const STOP_MS = 6_000
/** After Ctrl-C the datastore has to stop, too. */
const INTERRUPTED_MS = KUBERNETES_END_GRACE_MS + STOP_MS

/**
 * @returns the exit code
 * @throws what the start threw, unless the end came first
 */
export async function runUntilEnded(
  starting: Promise<Daemon>,
  ended: Promise<DaemonExit>,
  log: Log,
  onStarted: () => unknown,
): Promise<number> {
  const started = starting.then(() => {
    onStarted()
    return ended
  })
  const ending = await Promise.race([ended, started])
  log.write('info', 'daemon.ending', { how: ending })
  const limitMs = ending === 'interrupted' ? INTERRUPTED_MS : STOP_MS
  const isClosed = await closeWithin(limitMs, log, async () => (await starting).stop(ending))
  // Only Ctrl-C promises that nothing runs afterwards. After a reset, a failure would have systemd start a new node.
  return ending === 'failed' || (ending === 'interrupted' && !isClosed) ? 1 : 0
}

/** Never throws. @returns whether all was closed */
export async function closeWithin(limitMs: number, log: Log, close: () => Promise<void>): Promise<boolean> {
  const late = Promise.withResolvers<never>()
  const timer = setTimeout(() => late.reject(`a part has not closed after ${limitMs / 1_000} s`), limitMs)
  try {
    await Promise.race([close(), late.promise])
    return true
  } catch (error) {
    for (const cause of causesOf(error)) log.write('error', 'daemon.not-closed', { message: stackOf(cause) })
    return false
  } finally {
    clearTimeout(timer)
  }
}

/** Where several parts throw, a disposable stack nests their errors in one that says nothing itself. */
const causesOf = (error: unknown): unknown[] =>
  error instanceof SuppressedError ? [...causesOf(error.suppressed), ...causesOf(error.error)] : [error]
