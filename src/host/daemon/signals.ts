import { stackOf } from '../base/as-error.ts'
import type { Log } from '../base/log/log.ts'
import type { Metrics } from '../observe/metrics/metrics.ts'
import type { DaemonExit } from './ending.ts'

/** A second Ctrl-C ends the daemon at once, but npx and shells repeat the first within this time. */
const ECHO_MS = 1_000

/**
 * Ctrl-C stops mesh and datastore too. After SIGTERM they run on, so that updating muster takes no server
 * down. But nothing outlives process 1 of a container.
 */
export function handleSignals(log: Log, metrics: Metrics, end: (ending: DaemonExit) => void): void {
  let isTerminated = false
  let interruptedAt: number | null = null
  // Not `once`: without another listener execa ends the process by the signal, if it has a child just then.
  process.on('SIGINT', () => {
    interruptedAt ??= performance.now()
    if (performance.now() - interruptedAt > ECHO_MS) process.exit(1)
    end('interrupted')
  })
  process.on('SIGTERM', () => {
    isTerminated = process.pid !== 1
    end(isTerminated ? 'terminated' : 'interrupted')
  })
  process.on('SIGHUP', () => undefined)
  // These come from libraries, and are no reason to leave the cluster.
  process.on('unhandledRejection', (reason) => {
    metrics.count('daemon.rejection')
    log.write('error', 'daemon.rejection', { message: stackOf(reason) })
  })
  process.on('uncaughtException', (error) => {
    log.write('error', 'daemon.failed', { message: stackOf(error) })
    process.exit(isTerminated ? 0 : 1)
  })
}
