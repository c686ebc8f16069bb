/**
 * Runs the command of `muster run --all` in this machine's rollout step. The command may restart the daemon, so it runs
 * detached and writes to `ATTEMPT.log` and `ATTEMPT.code`. A missing exit code means that it was interrupted.
 */
import { closeSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { stripVTControlCharacters } from 'node:util'
import { errorText } from '../../../core/base/error-text.ts'
import { type GuardedCommandOrder, shownCommand } from '../../../core/plan/command-rollout.ts'
import type { CommandAnswer } from '../../../core/plan/commands.ts'
import { readTextOrNull } from '../../base/files/read.ts'
import { OutputLog } from '../../base/log/output-log.ts'
import { isProcessAlive } from '../../base/processes.ts'
import type { GuardedCommandBegin } from '../../state/core-driver.ts'
import type { HealthChecks } from '../rollout-step/health-checks.ts'
import { type GatedProcess, startGatedProcess } from './gated-process.ts'
import { isShuttingDown } from './watch.ts'

export interface GuardedCommandRunner {
  apply(spec: GuardedCommandOrder | null): void
  /** Stops handling `muster run --all`. A command that is waiting to start is cancelled, but a running one is not. */
  stop(): void
}

export interface GuardedCommandRunnerOptions {
  readonly directory: string
  readonly env: Readonly<Record<string, string | undefined>>
  /**
   * Whether this machine accepts only signed updates (`os.keys`). If so, it refuses the unsigned `muster run --all`.
   */
  readonly takesSignedOnly: boolean
  begin(command: GuardedCommandBegin): Promise<CommandAnswer>
  onVerdict(attempt: number, failure: string | null): void
  withoutSecrets(text: string): string
  drain(over: AbortSignal): Promise<void>
  /** Throws if this machine would not come back from a reboot by itself. `drain` already includes this check. */
  beforeReboot?(over: AbortSignal): Promise<void>
  watchHealth(): HealthChecks
  readonly pollMs?: number
  readonly isGoingDown?: () => Promise<boolean>
  readonly patienceMs?: number
}

const POLL_INTERVAL_MS = 500
const RETRY_DELAY_MS = 1_000
/** How long a machine may take to pass its health checks after a `muster run --all` command has finished on it. */
const HEALTH_TIMEOUT_MS = 10 * 60_000
const OUTPUT_TAIL_LENGTH_MAX = 300
const SIGNAL_EXIT_BASE = 128

/**
 * A shell script that runs the user's command and writes its exit code to the file `$0`. It traps SIGTERM, so that the
 * exit code is saved even during a system shutdown.
 */
const SAVE_EXIT_CODE_SCRIPT = `trap : TERM HUP
"$@"
code=$?
echo "$code" >"$0.new" && mv "$0.new" "$0"
exit "$code"`

export function startGuardedCommandRunner(options: GuardedCommandRunnerOptions): GuardedCommandRunner {
  const {
    directory,
    pollMs = POLL_INTERVAL_MS,
    patienceMs = HEALTH_TIMEOUT_MS,
    isGoingDown = isShuttingDown,
  } = options
  const stopped = new AbortController()
  let current: { readonly attempt: number; readonly over: AbortController } | null = null

  const pathOf = (attempt: number, kind: 'log' | 'code' | 'command'): string =>
    join(directory, `${attempt}.${kind}`)

  const pause = (ms: number, signal: AbortSignal): Promise<void> =>
    sleep(ms, undefined, { signal }).catch(() => undefined)

  const run = async (spec: GuardedCommandOrder, over: AbortSignal): Promise<void> => {
    const process = spec.process ?? (await begin(spec, over))
    if (process !== null) await follow(spec, process)
  }

  const begin = async (
    { attempt, words: argv, reboots, drains }: GuardedCommandOrder,
    over: AbortSignal,
  ): Promise<string | null> => {
    if (options.takesSignedOnly) {
      options.onVerdict(
        attempt,
        'this machine requires signed updates (os.keys), so it refuses commands from `muster run --all`',
      )
      return null
    }

    rmSync(directory, { recursive: true, force: true })
    mkdirSync(directory, { recursive: true, mode: 0o700 })
    if (drains) await options.drain(over)
    else if (reboots) await options.beforeReboot?.(over)

    const gated = await startGated(attempt, argv)
    if (gated === null) throw new Error('the shell that should run the command exited at once')

    while (!over.aborted) {
      const { ok } = await options.begin({ attempt, process: gated.process, reboots })
      if (ok) {
        gated.open()
        return gated.process
      }
      await pause(RETRY_DELAY_MS, over)
    }

    gated.shut()
    return null
  }

  const startGated = async (attempt: number, argv: readonly string[]): Promise<GatedProcess | null> => {
    writeFileSync(pathOf(attempt, 'command'), shownCommand(argv))
    const output = new OutputLog(pathOf(attempt, 'log')).open()
    try {
      return await startGatedProcess(
        ['/bin/sh', '-c', SAVE_EXIT_CODE_SCRIPT, pathOf(attempt, 'code'), ...argv],
        ['ignore', output, output],
        // DEBIAN_FRONTEND disables dpkg's interactive prompts, because the command has no terminal.
        {
          cwd: '/',
          detached: true,
          env: { HOME: '/root', ...options.env, DEBIAN_FRONTEND: 'noninteractive' },
        },
      )
    } finally {
      closeSync(output)
    }
  }

  const follow = async (spec: GuardedCommandOrder, process: string): Promise<void> => {
    const { attempt } = spec
    const log = new OutputLog(pathOf(attempt, 'log'))
    while (!stopped.signal.aborted) {
      // Check the process before reading the exit code file, or a command that exits in between would look killed.
      const isGone = !isProcessAlive(process)
      const code = codeOf(attempt)
      if (code !== null || (isGone && !(await isGoingDown()))) {
        const failure = errorOf(spec, code, log) ?? (await failedCheckAfter())
        if (!stopped.signal.aborted) options.onVerdict(attempt, failure)
        return
      }
      log.rotate()
      await pause(pollMs, stopped.signal)
    }
  }

  const failedCheckAfter = async (): Promise<string | null> => {
    const health = options.watchHealth()
    const deadline = performance.now() + patienceMs
    let failedCheck = health.failure()
    while (failedCheck !== null && performance.now() < deadline && !stopped.signal.aborted) {
      await pause(pollMs, stopped.signal)
      failedCheck = health.failure()
    }
    await health.stop()
    return failedCheck === null
      ? null
      : options.withoutSecrets(`after the command, a health check fails: ${failedCheck}`)
  }

  const codeOf = (attempt: number): number | null => {
    const code = Number.parseInt(readTextOrNull(pathOf(attempt, 'code')) ?? '', 10)
    return Number.isNaN(code) ? null : code
  }

  const errorOf = (
    { hasBooted, reboots }: GuardedCommandOrder,
    code: number | null,
    log: OutputLog,
  ): string | null => {
    if (code === 0) return null
    // Count the user's command as successful if a reboot killed it, because it may have run `reboot` itself.
    if (hasBooted && (code === null ? reboots : code > SIGNAL_EXIT_BASE)) return null
    const summary =
      code === null
        ? 'the command did not finish: the machine lost power or crashed, or something killed the command'
        : `the command exited with code ${code}`
    const tail = options.withoutSecrets(stripVTControlCharacters(log.lastWords())).replace(/\s+/g, ' ').trim()
    return tail === ''
      ? summary
      : `${summary}: ${tail.length > OUTPUT_TAIL_LENGTH_MAX ? '…' : ''}${tail.slice(-OUTPUT_TAIL_LENGTH_MAX)}`
  }

  return {
    apply: (spec) => {
      if (spec !== null && spec.attempt === current?.attempt) return
      current?.over.abort()
      if (spec === null) {
        current = null
        return
      }
      const over = new AbortController()
      current = { attempt: spec.attempt, over }
      void run(spec, AbortSignal.any([over.signal, stopped.signal])).catch((error: unknown) =>
        stopped.signal.aborted
          ? undefined
          : options.onVerdict(spec.attempt, `the command cannot be started: ${errorText(error)}`),
      )
    },
    stop: () => stopped.abort(),
  }
}
