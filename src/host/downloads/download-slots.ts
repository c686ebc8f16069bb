/** Limits how many downloads run at once, and queues the others in order of arrival. */

/** The maximum number of concurrent downloads. More would only compete for bandwidth. */
const CONCURRENT_DOWNLOADS_MAX = 2

export class DownloadSlots {
  readonly #waiters = new Set<() => void>()
  #activeCount = 0

  /** Waits until a download may start. A cancelled download leaves the queue at once, and then ends by itself. */
  acquire(signal: AbortSignal): Promise<void> {
    return new Promise((resolve) => {
      const start = (): void => {
        signal.removeEventListener('abort', start)
        this.#waiters.delete(start)
        this.#activeCount += 1
        resolve()
      }

      if (this.#activeCount < CONCURRENT_DOWNLOADS_MAX) return start()
      this.#waiters.add(start)
      signal.addEventListener('abort', start)
    })
  }

  release(): void {
    this.#activeCount -= 1
    const [startNext] = this.#waiters
    if (this.#activeCount < CONCURRENT_DOWNLOADS_MAX) startNext?.()
  }
}
