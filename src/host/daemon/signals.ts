/** Handles the daemon's signals and uncaught errors. */
import { stackOf } from '../base/as-error.ts'
import type { Log } from '../base/log/log.ts'
import type { Metrics } from '../observe/metrics/metrics.ts'
import type { DaemonExit } from './exit.ts'

/**
 * Repeated SIGINTs within this time count as one, because npx and shells forward duplicates. A second SIGINT after this
 * time makes the daemon exit immediately.
 */
const DUPLICATE_SIGINT_WINDOW_MS = 1_000

/**
 * Installs the signal handlers. SIGINT also stops the mesh and the datastore. SIGTERM leaves them running, so that
 * updating muster takes no server down. As PID 1 of a container, the daemon treats SIGTERM like SIGINT.
 */
export function handleSignals(log: Log, metrics: Metrics, requestExit: (exit: DaemonExit) => void): void {
  let isTerminated = false
  let interruptedAt: number | null = null

  // Keep the listener installed. Without one, execa re-raises the signal and kills the daemon if a child is running.
  process.on('SIGINT', () => {
    interruptedAt ??= performance.now()
    if (performance.now() - interruptedAt > DUPLICATE_SIGINT_WINDOW_MS) process.exit(1)
    requestExit('interrupted')
  })

  process.on('SIGTERM', () => {
    isTerminated = process.pid !== 1
    requestExit(isTerminated ? 'terminated' : 'interrupted')
  })
  process.on('SIGHUP', () => undefined)

  // Only log unhandled rejections. They come from libraries, and do not justify taking the node down.
  process.on('unhandledRejection', (reason) => {
    metrics.count('daemon.rejection')
    log.write('error', 'daemon.rejection', { message: stackOf(reason) })
  })
  process.on('uncaughtException', (error) => {
    log.write('error', 'daemon.failed', { message: stackOf(error) })
    process.exit(isTerminated ? 0 : 1)
  })
}
