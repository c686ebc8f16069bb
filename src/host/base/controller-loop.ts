/**
 * The loop of a controller: it reconciles, rests, and reconciles again, one pass at a time. Whoever has news
 * stores it where the pass reads it, and calls `wake`.
 *
 *     pass ──returns──▶ rest ──over, or woken──▶ pass …
 *       └───throws────▶ onError says how long to back off
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { coalescedSleep } from './shared-timer.ts'

export interface Controller {
  /**
   * @param woken is aborted by `wake` and by `stop`, so that a long pass can end early
   * @returns how long nothing is due, in milliseconds; finite
   */
  reconcile(woken: AbortSignal): Promise<number>
  /**
   * Gets what a pass threw, unless the pass was woken, which may be why it threw. Without this function an
   * error is a bug, and ends the loop with a rejection.
   *
   * @param failures in a row and since the last `wake`, from 1
   * @returns how long to wait before the retry, in milliseconds
   */
  onError?(error: unknown, failures: number): number | Promise<number>
  /** Rests use the shared timer: they cost less, may be half a second off, and keep no process alive. */
  readonly isCoalesced?: boolean
}

export class ControllerLoop {
  readonly #stopping = new AbortController()
  #waking = new AbortController()
  #failures = 0
  readonly #ended: Promise<void>

  /** The first pass begins once the caller's own code has run, and a promised controller is there. */
  constructor(controller: Controller | Promise<Controller>) {
    this.#ended = this.#run(controller)
  }

  get stopped(): AbortSignal {
    return this.#stopping.signal
  }

  /** Ends the rest. Any number of calls during a pass cause one more pass right after it. */
  wake(): void {
    this.#failures = 0
    this.#waking.abort()
  }

  /** Resolves when the pass that is running has ended. No other begins. */
  stop(): Promise<void> {
    this.#stopping.abort()
    this.wake()
    return this.#ended
  }

  async #run(promised: Controller | Promise<Controller>): Promise<void> {
    const controller = await promised
    while (!this.stopped.aborted) {
      this.#waking = new AbortController()
      const { signal } = this.#waking
      const restMs = await this.#pass(controller, signal)
      if (controller.isCoalesced) await coalescedSleep(restMs, signal)
      else await sleep(restMs, null, { signal }).catch(() => undefined)
    }
  }

  async #pass(controller: Controller, woken: AbortSignal): Promise<number> {
    try {
      const restMs = await controller.reconcile(woken)
      this.#failures = 0
      return restMs
    } catch (error) {
      if (controller.onError === undefined) throw error
      if (woken.aborted) return 0
      this.#failures += 1
      return await controller.onError(error, this.#failures)
    }
  }
}

/** Exponential back-off: `minMs` after the first failure, twice as long after each further one, up to `maxMs`. */
export const backOffMs = (failures: number, minMs: number, maxMs: number): number =>
  Math.min(minMs * 2 ** (failures - 1), maxMs)
