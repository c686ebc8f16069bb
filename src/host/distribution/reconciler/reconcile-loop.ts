/**
 * Runs the reconcile loop for etcd, k3s or k0s, and stores the desired state and the problems of the last pass. A
 * change of the desired state aborts a running pass before its next irreversible action.
 */
import { isDeepStrictEqual } from 'node:util'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { DistributionSpec } from '../../../core/plan/specs.ts'
import { type Controller, ControllerLoop } from '../../base/controller-loop.ts'
import { problemFromError } from '../datastore-problems.ts'
import { BLOCKED_POLL_INTERVAL_MS, FAST_PHASE_DURATION_MS, UNHEALTHY_POLL_INTERVAL_MS } from '../timing.ts'
import { isTransient } from './transient-problems.ts'

export interface ReconcileSteps {
  readonly directory: string
  readonly pollFastMs: number
  begin(): Promise<unknown>
  /** Runs one pass, and returns the milliseconds until the next. An exception is reported as a problem and retried. */
  reconcile(spec: DistributionSpec | null): Promise<number>
  report(spec: DistributionSpec | null): void
}

class SupersededError extends Error {}

export class ReconcileLoop {
  readonly #steps: ReconcileSteps
  readonly #loop: ControllerLoop
  #spec: DistributionSpec | null = null
  #problems: readonly HostProblem[] = []
  /** When the process last started or the desired state last changed, in monotonic milliseconds. */
  #changedAt = 0

  constructor(steps: ReconcileSteps) {
    this.#steps = steps
    this.#loop = new ControllerLoop(this.#begin())
  }

  get spec(): DistributionSpec | null {
    return this.#spec
  }

  get problems(): readonly HostProblem[] {
    return this.#problems
  }

  addProblem(problem: HostProblem | null): void {
    if (problem === null || this.#problems.some(({ code }) => code === problem.code)) return
    this.#problems = [...this.#problems, problem]
  }

  /** Stores a new desired state, and returns whether it differs from the previous one. */
  apply(spec: DistributionSpec): boolean {
    if (isDeepStrictEqual(spec, this.#spec)) return false

    this.#spec = spec
    this.markChanged()
    this.wake()
    return true
  }

  get stopped(): AbortSignal {
    return this.#loop.stopped
  }

  wake(): void {
    this.#loop.wake()
  }

  /**
   * Polls faster for a while after a process start or a new desired state, so that the status shows the result soon.
   */
  markChanged(): void {
    this.#changedAt = performance.now()
  }

  /** Returns the poll interval for a process that is not ready yet. It is shorter just after a change. */
  pollMs(): number {
    return performance.now() - this.#changedAt < FAST_PHASE_DURATION_MS
      ? this.#steps.pollFastMs
      : UNHEALTHY_POLL_INTERVAL_MS
  }

  /**
   * Aborts the reconcile pass if the desired state has changed or the loop has stopped. Call this before every
   * irreversible step.
   */
  throwIfSuperseded(spec: DistributionSpec): void {
    if (this.#spec !== spec || this.stopped.aborted) throw new SupersededError()
  }

  stop(): Promise<void> {
    return this.#loop.stop()
  }

  async #begin(): Promise<Controller> {
    // The constructor calls this method. Yield once, so that construction finishes before any callback runs.
    await Promise.resolve()
    await this.#steps.begin().catch((error: unknown) => this.#recordFailure(error))
    return { reconcile: () => this.#runPass() }
  }

  async #runPass(): Promise<number> {
    const spec = this.#spec
    this.#problems = []
    const delayMs = await this.#steps
      .reconcile(spec)
      .catch((error: unknown) => (error instanceof SupersededError ? 0 : this.#recordFailure(error)))

    if (!this.stopped.aborted) this.#steps.report(spec)
    return delayMs
  }

  #recordFailure(error: unknown): number {
    const problem = problemFromError(error, this.#steps.directory)
    this.#problems = [...this.#problems.filter(({ code }) => code !== problem.code), problem]
    return isTransient(problem) ? this.pollMs() : BLOCKED_POLL_INTERVAL_MS
  }
}
