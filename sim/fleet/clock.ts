/** Virtual time for asynchronous code. */
import { setImmediate as settle } from 'node:timers/promises'

export class VirtualClock {
  #now = 0
  readonly #timers = new Map<number, (() => void)[]>()

  monotonic(): number {
    return this.#now
  }

  /** Returns early if the signal aborts. */
  sleep(ms: number, signal?: AbortSignal): Promise<void> {
    const at = this.#now + ms
    return new Promise((wake) => {
      if (signal?.aborted) return wake()
      const due = this.#timers.get(at) ?? []
      this.#timers.set(at, due)
      due.push(wake)
      if (signal !== undefined) this.#wakeOnAbort(signal, wake)
    })
  }

  /** One listener per signal is much faster than one per timer. */
  readonly #sleepers = new WeakMap<AbortSignal, (() => void)[]>()

  #wakeOnAbort(signal: AbortSignal, wake: () => void): void {
    const known = this.#sleepers.get(signal)
    if (known !== undefined) return void known.push(wake)
    const sleepers = [wake]
    this.#sleepers.set(signal, sleepers)
    signal.addEventListener('abort', () => {
      for (const each of sleepers) each()
    })
  }

  skip(ms: number): void {
    this.#now += ms
  }

  /** Advances the time until `work` ends. After `limitMs`, it abandons the work like a killed process, and returns null. */
  async run<T>(work: Promise<T>, limitMs: number): Promise<T | null> {
    const deadline = this.#now + limitMs
    let hasEnded = false
    const end = (): void => {
      hasEnded = true
    }
    work.then(end, end)
    await settle()
    while (!hasEnded) {
      const next = Math.min(...this.#timers.keys())
      if (next > deadline) break
      this.#now = next
      const due = this.#timers.get(next) ?? []
      this.#timers.delete(next)
      for (const wake of due) wake()
      await settle()
    }
    this.#timers.clear()
    return hasEnded ? await work : null
  }
}
