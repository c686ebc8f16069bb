/**
 * Stops the daemon within a time limit and picks the exit code, even if startup hangs or a component fails to stop.
 * Abandoning a component loses no data, because every component is designed to survive a power cut.
 */

import { stackOf } from '../base/as-error.ts'
import type { Log } from '../base/log/log.ts'
import { KUBERNETES_STOP_GRACE_MS } from '../distribution/timing.ts'

export type DaemonExit = 'terminated' | 'interrupted' | 'reset' | 'failed' | 'state-replaced'

/** Whether the datastore and the mesh stop too. They must not outlive the state with which they were started. */
export const stopsServices = (exit: DaemonExit): boolean =>
  exit === 'interrupted' || exit === 'state-replaced'

export interface Daemon {
  /** Runs before `stop` if a signal has stopped the daemon, which may then stay away. */
  prepareStop?(): Promise<void>
  stop(exit: DaemonExit): Promise<void>
}

/** The daemon's stop timeout. It allows for handing the virtual IP to another server and finishing a disk write. */
export const DAEMON_STOP_TIMEOUT_MS = 6_000
/** The time for `prepareStop`. With the stop timeout, it stays below the 30 s that the init system allows. */
export const PREPARE_STOP_TIMEOUT_MS = 22_000
/** The stop timeout is longer if the datastore stops too. */
const FULL_STOP_TIMEOUT_MS = KUBERNETES_STOP_GRACE_MS + DAEMON_STOP_TIMEOUT_MS

/**
 * Waits for a stop request, stops the daemon, and returns the exit code.
 * @throws the startup error, unless a stop was requested first
 */
export async function runUntilExit(
  starting: Promise<Daemon>,
  exitRequested: Promise<DaemonExit>,
  log: Log,
  onStarted: () => unknown,
): Promise<number> {
  let started: Daemon | undefined
  const exitAfterStart = starting.then((daemon) => {
    started = daemon
    onStarted()
    return exitRequested
  })
  const exit = await Promise.race([exitRequested, exitAfterStart])
  log.write('info', 'daemon.ending', { how: exit })

  if (exit === 'terminated' || exit === 'interrupted') {
    await closeWithTimeout(PREPARE_STOP_TIMEOUT_MS, log, async () => await started?.prepareStop?.())
  }

  const timeoutMs = stopsServices(exit) ? FULL_STOP_TIMEOUT_MS : DAEMON_STOP_TIMEOUT_MS
  const isClosed = await closeWithTimeout(timeoutMs, log, async () => (await starting).stop(exit))

  // Exit with code 1 if the daemon must restart, or did not stop cleanly after Ctrl-C. Other exits use code 0 even
  // after an unclean stop, because systemd would otherwise restart the daemon after `muster reset`.
  return exit === 'failed' || exit === 'state-replaced' || (exit === 'interrupted' && !isClosed) ? 1 : 0
}

/** Runs `close` with a timeout, and returns whether it succeeded. Errors are logged instead of thrown. */
export async function closeWithTimeout(
  timeoutMs: number,
  log: Log,
  close: () => Promise<void>,
): Promise<boolean> {
  const timeout = Promise.withResolvers<never>()
  const timer = setTimeout(
    () => timeout.reject(`a component has not stopped after ${timeoutMs / 1_000} s`),
    timeoutMs,
  )

  try {
    await Promise.race([close(), timeout.promise])
    return true
  } catch (error) {
    for (const cause of flattenErrors(error)) {
      log.write('error', 'daemon.not-closed', { message: stackOf(cause) })
    }
    return false
  } finally {
    clearTimeout(timer)
  }
}

/** Flattens the nested SuppressedError that an AsyncDisposableStack throws when several components fail to stop. */
const flattenErrors = (error: unknown): unknown[] =>
  error instanceof SuppressedError
    ? [...flattenErrors(error.suppressed), ...flattenErrors(error.error)]
    : [error]
