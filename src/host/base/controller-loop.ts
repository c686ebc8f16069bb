/**
 * Runs a controller's reconcile function in a loop, one pass at a time. To trigger a pass early, update the state that
 * the pass reads, and call `wake`.
 *
 *     pass ──returns──▶ sleep ──elapsed, or woken──▶ pass …
 *       └───throws────▶ onError says how long to back off
 */
import { type Clock, SYSTEM_CLOCK } from './clock.ts'
import { coalescedSleep } from './shared-timer.ts'

export interface Controller {
  /**
   * Runs one reconcile pass, and returns the delay until the next pass in milliseconds (never Infinity).
   * @param woken aborts when the loop is woken or stopped, so that a long pass can end early
   */
  reconcile(woken: AbortSignal): Promise<number>
  /**
   * Handles an error from a pass, and returns the retry delay in milliseconds. Errors after a `wake` are ignored,
   * because `wake` aborts the running pass. Without this function, any error ends the loop with a rejection.
   * @param failures the number of consecutive failures since the last `wake`, starting at 1
   */
  onError?(error: unknown, failures: number): number | Promise<number>
  /**
   * If true, the loop sleeps on the daemon's shared timer, which saves CPU wakeups. That timer may be half a second
   * off, and does not keep the process alive.
   */
  readonly isCoalesced?: boolean
  /** The clock on which a loop that is not coalesced sleeps. A simulation replaces it. */
  readonly clock?: Clock
}

export class ControllerLoop {
  readonly #stopController = new AbortController()
  #wakeController = new AbortController()
  #consecutiveFailures = 0
  readonly #ended: Promise<void>

  /** Starts the loop. The first reconcile pass runs asynchronously, once `controller` has resolved. */
  constructor(controller: Controller | Promise<Controller>) {
    this.#ended = this.#run(controller)
  }

  get stopped(): AbortSignal {
    return this.#stopController.signal
  }

  /** Starts the next reconcile pass now. If a pass is running, any number of calls cause exactly one more pass. */
  wake(): void {
    this.#consecutiveFailures = 0
    this.#wakeController.abort()
  }

  /** Stops the loop. Resolves when the running pass has ended. */
  stop(): Promise<void> {
    this.#stopController.abort()
    this.wake()
    return this.#ended
  }

  async #run(pendingController: Controller | Promise<Controller>): Promise<void> {
    const controller = await pendingController
    while (!this.stopped.aborted) {
      this.#wakeController = new AbortController()
      const { signal } = this.#wakeController
      const delayMs = await this.#runPass(controller, signal)

      if (controller.isCoalesced) await coalescedSleep(delayMs, signal)
      else await (controller.clock ?? SYSTEM_CLOCK).sleep(delayMs, signal).catch(() => undefined)
    }
  }

  async #runPass(controller: Controller, woken: AbortSignal): Promise<number> {
    try {
      const delayMs = await controller.reconcile(woken)
      this.#consecutiveFailures = 0
      return delayMs
    } catch (error) {
      if (controller.onError === undefined) throw error
      if (woken.aborted) return 0
      this.#consecutiveFailures += 1
      return await controller.onError(error, this.#consecutiveFailures)
    }
  }
}
