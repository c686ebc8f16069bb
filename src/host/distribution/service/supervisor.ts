/** Supervises one detached process, and computes an exponential backoff for its restarts. */

import { backOffMs } from '../../../core/base/back-off.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { RESTART_BACKOFF_MAX_MS, RESTART_BACKOFF_MIN_MS, STABLE_AFTER_MS } from '../timing.ts'
import type { DetachedProcess, OnExit } from './detached.ts'

export interface ExitReport {
  readonly lastMessage: string
  readonly wasRemoved: boolean
  readonly failure: HostProblem | null
}

export interface SupervisedProcess {
  /** Finds a process that a previous daemon left running. */
  find(onExit: OnExit): Promise<DetachedProcess | null>
  start(args: readonly string[], onExit: OnExit): Promise<DetachedProcess>
  /** Determines why the process exited. `failures` is the number of consecutive exits. */
  explainExit(endedProcess: DetachedProcess, failures: number): ExitReport
  onExit(): void
  readonly log: WriteLog
}

export class Supervisor {
  readonly #supervised: SupervisedProcess
  readonly #graceMs: number
  #process: DetachedProcess | null = null
  #failures = 0
  #failure: HostProblem | null = null
  #restartAt = 0
  #wasRemoved = false

  constructor(supervised: SupervisedProcess, graceMs: number) {
    this.#supervised = supervised
    this.#graceMs = graceMs
  }

  /** The running process, as of the last {@link checkExit}. */
  get process(): DetachedProcess | null {
    return this.#process
  }

  get failure(): HostProblem | null {
    return this.#failure
  }

  get wasRemoved(): boolean {
    return this.#wasRemoved
  }

  get restartAt(): number {
    return this.#restartAt
  }

  async adopt(): Promise<boolean> {
    this.#process = await this.#supervised.find(this.#supervised.onExit)
    if (this.#process === null) return false
    this.#supervised.log('info', 'datastore.adopted', { pid: this.#process.pid })
    return true
  }

  async start(args: readonly string[]): Promise<void> {
    this.#process = await this.#supervised.start(args, this.#supervised.onExit)
    this.#supervised.log('info', 'datastore.started', { pid: this.#process.pid, failures: this.#failures })
  }

  /** Returns whether the process has exited since the last check. If so, records why, and sets the restart backoff. */
  checkExit(now: number): boolean {
    const endedProcess = this.#process
    if (endedProcess === null || endedProcess.isRunning()) return false

    this.#process = null
    this.#failures = now - endedProcess.since > STABLE_AFTER_MS ? 1 : this.#failures + 1
    this.#restartAt = now + backOffMs(this.#failures, RESTART_BACKOFF_MIN_MS, RESTART_BACKOFF_MAX_MS)

    const { lastMessage, wasRemoved, failure } = this.#supervised.explainExit(endedProcess, this.#failures)
    this.#wasRemoved = wasRemoved
    this.#failure = failure
    this.#supervised.log('warn', 'datastore.exited', {
      how: endedProcess.exitStatus(),
      said: lastMessage,
      failures: this.#failures,
    })
    return true
  }

  async end(reason: string): Promise<void> {
    if (this.#process === null) return

    this.#supervised.log('info', 'datastore.ending', { pid: this.#process.pid, why: reason })
    await this.#process.end(this.#graceMs)
    this.#process = null
    this.forgetFailures()
  }

  forgetFailures(): void {
    this.#failures = 0
    this.#failure = null
    this.#restartAt = 0
    this.#wasRemoved = false
  }
}
