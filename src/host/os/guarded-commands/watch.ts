/**
 * Watches a command under an act, also across the daemon's restarts. Silent during a shutdown, when the
 * command is only half done.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { runProgram } from '../../base/run-program.ts'
import { isProcessAlive } from './process-identity.ts'

export interface GuardedCommandWatch {
  watch(process: string): void
  ended(process: string, code: number): void
  stop(): void
}

export interface GuardedCommandWatchOptions {
  readonly onOver: (process: string, code: number | null) => void
  readonly root?: string
  readonly pollMs?: number
  readonly isGoingDown?: () => Promise<boolean>
}

const POLL_MS = 500
const ASK_MS = 5_000

export function startGuardedCommandWatch(options: GuardedCommandWatchOptions): GuardedCommandWatch {
  const { onOver, root = '/', pollMs = POLL_MS, isGoingDown = () => isShuttingDown(root) } = options
  const stopped = new AbortController()
  const codes = new Map<string, number>()
  let watched: string | null = null

  const look = async (process: string): Promise<void> => {
    while (watched === process && !stopped.signal.aborted) {
      if (!isProcessAlive(process, root) && !(await isGoingDown())) {
        if (stopped.signal.aborted || watched !== process) return
        watched = null
        onOver(process, codes.get(process) ?? null)
        return
      }
      await sleep(pollMs, undefined, { signal: stopped.signal }).catch(() => undefined)
    }
  }

  return {
    watch: (process) => {
      if (watched === process) return
      watched = process
      void look(process)
    },
    ended: (process, code) => {
      codes.set(process, code)
      // The end was seen before the exit code arrived.
      if (watched === process || isProcessAlive(process, root)) return
      watched = process
      void look(process)
    },
    stop: () => {
      watched = null
      stopped.abort()
    },
  }
}

const LOGIND = ['org.freedesktop.login1', '/org/freedesktop/login1', 'org.freedesktop.login1.Manager']

/** Or about to: asks logind, systemd, OpenRC and scheduled shutdowns. */
export async function isShuttingDown(root = '/'): Promise<boolean> {
  if (existsSync(join(root, 'run/systemd/shutdown/scheduled'))) return true
  if (existsSync(join(root, 'run/openrc/rc.stopping'))) return true
  if (!existsSync(join(root, 'run/systemd/system'))) return false
  const asking = { timeoutMs: ASK_MS } as const
  // `reboot` returns once logind has the order. logind hands it to systemd only when programs have released
  // their delay locks, which may take half a minute or more. So logind is asked first.
  const ordered = await runProgram('busctl', ['get-property', ...LOGIND, 'PreparingForShutdown'], asking)
  if (ordered.stdout.trim() === 'b true') return true
  // Exits with 0 only for `running`. Without an answer it may well be shutting down, and is asked again.
  const said = await runProgram('systemctl', ['is-system-running'], asking)
  return said.isTimedOut || said.stdout.trim() === 'stopping'
}
