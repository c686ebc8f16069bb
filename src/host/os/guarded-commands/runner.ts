/**
 * Runs the command of `muster run --all` in this machine's rollout step. The command may restart the daemon, so it runs
 * detached and writes to `ATTEMPT.log` and `ATTEMPT.code`, where the attempt is the ID of the step's disruption lock.
 * A missing exit code means that the command was interrupted.
 */
import { closeSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { stripVTControlCharacters } from 'node:util'
import { errorText } from '../../../core/base/error-text.ts'
import { formatRedactedCommand, type GuardedCommandSpec } from '../../../core/plan/command-rollout.ts'
import type { CommandAnswer } from '../../../core/plan/commands.ts'
import { readTextOrNull } from '../../base/files/read.ts'
import { OutputLog } from '../../base/log/output-log.ts'
import { isProcessAlive } from '../../base/processes.ts'
import type { GuardedCommandBegin } from '../../state/core-driver.ts'
import type { HealthChecks } from '../rollout-step/health-checks.ts'
import { type GatedProcess, startGatedProcess } from './gated-process.ts'
import { isShuttingDown } from './watch.ts'

export interface GuardedCommandRunner {
  apply(spec: GuardedCommandSpec | null): void
  /** Stops handling `muster run --all`. A command that is waiting to start is cancelled, but a running one is not. */
  stop(): void
}

export interface GuardedCommandRunnerOptions {
  readonly directory: string
  readonly env: Readonly<Record<string, string | undefined>>
  /**
   * Whether this machine accepts only signed updates (`os.keys`). If so, it refuses the unsigned `muster run --all`.
   */
  readonly requiresSignatures: boolean
  /** Asks the core for permission to start the command. */
  begin(command: GuardedCommandBegin): Promise<CommandAnswer>
  /** Reports the result of the rollout step. `failure` is null if the step succeeded. */
  onVerdict(attempt: number, failure: string | null): void
  withoutSecrets(text: string): string
  /** Throws if the step needs a datastore backup, and that backup fails (rule 35 of docs/protocol.md). */
  backUp?(signal: AbortSignal): Promise<void>
  drain(signal: AbortSignal): Promise<void>
  /** Throws if this machine would not come back from a reboot by itself. `drain` already includes this check. */
  beforeReboot?(signal: AbortSignal): Promise<void>
  watchHealth(): HealthChecks
  readonly pollMs?: number
  readonly isGoingDown?: () => Promise<boolean>
  readonly healthTimeoutMs?: number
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
  return new DetachedCommandRunner(options)
}

class DetachedCommandRunner implements GuardedCommandRunner {
  readonly #options: GuardedCommandRunnerOptions
  readonly #pollMs: number
  readonly #healthTimeoutMs: number
  readonly #isShuttingDown: () => Promise<boolean>
  readonly #stopController = new AbortController()
  /** The disruption lock of the current rollout step, and the controller that aborts when that step is over. */
  #currentStep: { readonly lockId: number; readonly controller: AbortController } | null = null

  constructor(options: GuardedCommandRunnerOptions) {
    this.#options = options
    this.#pollMs = options.pollMs ?? POLL_INTERVAL_MS
    this.#healthTimeoutMs = options.healthTimeoutMs ?? HEALTH_TIMEOUT_MS
    this.#isShuttingDown = options.isGoingDown ?? isShuttingDown
  }

  readonly apply = (spec: GuardedCommandSpec | null): void => {
    if (spec !== null && spec.attempt === this.#currentStep?.lockId) return

    this.#currentStep?.controller.abort()
    if (spec === null) {
      this.#currentStep = null
      return
    }

    const controller = new AbortController()
    this.#currentStep = { lockId: spec.attempt, controller }
    const signal = AbortSignal.any([controller.signal, this.#stopController.signal])
    void this.#run(spec, signal).catch((error: unknown) => {
      if (this.#isStopped()) return
      this.#options.onVerdict(
        spec.attempt,
        this.#options.withoutSecrets(`the command cannot be started: ${errorText(error)}`),
      )
    })
  }

  readonly stop = (): void => this.#stopController.abort()

  /** Starts the command, unless the spec says that it was started before, and reports its result. */
  async #run(spec: GuardedCommandSpec, signal: AbortSignal): Promise<void> {
    const process = spec.process ?? (await this.#startCommand(spec, signal))
    if (process !== null) await this.#reportResult(spec, process)
  }

  /** Starts the command once the core permits it. Returns the process's identity, or null if nothing was started. */
  async #startCommand(
    { attempt: lockId, words: argv, reboots, drains }: GuardedCommandSpec,
    signal: AbortSignal,
  ): Promise<string | null> {
    const options = this.#options
    if (options.requiresSignatures) {
      options.onVerdict(
        lockId,
        'this machine requires signed updates (os.keys), so it refuses commands from `muster run --all`',
      )
      return null
    }

    rmSync(options.directory, { recursive: true, force: true })
    mkdirSync(options.directory, { recursive: true, mode: 0o700 })

    if (drains) await options.backUp?.(signal)
    if (drains) await options.drain(signal)
    else if (reboots) await options.beforeReboot?.(signal)

    const gated = await this.#spawnGated(lockId, argv)
    if (gated === null) throw new Error('the shell that should run the command exited at once')

    while (!signal.aborted) {
      const { ok } = await options.begin({ attempt: lockId, process: gated.process, reboots })
      if (ok) {
        gated.open()
        return gated.process
      }
      await pause(RETRY_DELAY_MS, signal)
    }

    gated.cancel()
    return null
  }

  async #spawnGated(lockId: number, argv: readonly string[]): Promise<GatedProcess | null> {
    writeFileSync(this.#pathOf(lockId, 'command'), formatRedactedCommand(argv))
    const output = new OutputLog(this.#pathOf(lockId, 'log')).open()

    try {
      return await startGatedProcess(
        ['/bin/sh', '-c', SAVE_EXIT_CODE_SCRIPT, this.#pathOf(lockId, 'code'), ...argv],
        ['ignore', output, output],
        // DEBIAN_FRONTEND disables dpkg's interactive prompts, because the command has no terminal.
        {
          cwd: '/',
          detached: true,
          env: { HOME: '/root', ...this.#options.env, DEBIAN_FRONTEND: 'noninteractive' },
        },
      )
    } finally {
      closeSync(output)
    }
  }

  /** Waits until the command has ended, runs the health checks if it succeeded, and reports the result. */
  async #reportResult(spec: GuardedCommandSpec, process: string): Promise<void> {
    const { attempt: lockId } = spec
    const log = new OutputLog(this.#pathOf(lockId, 'log'))

    while (!this.#isStopped()) {
      // Check the process before reading the exit code file, or a command that exits in between would look killed.
      const isGone = !isProcessAlive(process)
      const exitCode = this.#readExitCode(lockId)
      const hasEnded = exitCode !== null || (isGone && !(await this.#isShuttingDown()))
      if (hasEnded) {
        const failure = this.#commandFailure(spec, exitCode, log) ?? (await this.#waitUntilHealthy())
        if (!this.#isStopped()) this.#options.onVerdict(lockId, failure)
        return
      }

      log.rotate()
      await pause(this.#pollMs, this.#stopController.signal)
    }
  }

  /** Returns null once the health checks pass, or else the check that still fails at the timeout. */
  async #waitUntilHealthy(): Promise<string | null> {
    const health = this.#options.watchHealth()
    const deadline = performance.now() + this.#healthTimeoutMs

    let failedCheck = health.failure()
    while (failedCheck !== null && performance.now() < deadline && !this.#isStopped()) {
      await pause(this.#pollMs, this.#stopController.signal)
      failedCheck = health.failure()
    }
    await health.stop()

    if (failedCheck === null) return null
    return this.#options.withoutSecrets(`after the command, a health check fails: ${failedCheck}`)
  }

  /** Describes why the command failed, with the end of its output. Returns null if it counts as successful. */
  #commandFailure(
    { hasBooted, reboots }: GuardedCommandSpec,
    exitCode: number | null,
    log: OutputLog,
  ): string | null {
    if (exitCode === 0) return null
    // Count the user's command as successful if a reboot killed it, because it may have run `reboot` itself.
    const mayBeKilledByReboot = exitCode === null ? reboots : exitCode > SIGNAL_EXIT_BASE
    if (hasBooted && mayBeKilledByReboot) return null

    const summary =
      exitCode === null
        ? 'the command did not finish: the machine lost power or crashed, or something killed the command'
        : `the command exited with code ${exitCode}`
    const redactedOutput = this.#options.withoutSecrets(stripVTControlCharacters(log.recentOutput()))
    const output = redactedOutput.replace(/\s+/g, ' ').trim()
    if (output === '') return summary

    const ellipsis = output.length > OUTPUT_TAIL_LENGTH_MAX ? '…' : ''
    return `${summary}: ${ellipsis}${output.slice(-OUTPUT_TAIL_LENGTH_MAX)}`
  }

  #readExitCode(lockId: number): number | null {
    const exitCode = Number.parseInt(readTextOrNull(this.#pathOf(lockId, 'code')) ?? '', 10)
    return Number.isNaN(exitCode) ? null : exitCode
  }

  #pathOf(lockId: number, extension: 'log' | 'code' | 'command'): string {
    return join(this.#options.directory, `${lockId}.${extension}`)
  }

  #isStopped(): boolean {
    return this.#stopController.signal.aborted
  }
}

/** Sleeps, and resolves early on abort. */
const pause = (ms: number, signal: AbortSignal): Promise<void> =>
  sleep(ms, undefined, { signal }).catch(() => undefined)
