/** Runs jobs one at a time in FIFO order. A failed job does not block the next. */
export class SerialQueue {
  #last: Promise<void> = Promise.resolve()

  /** Queues a job. The job never starts synchronously, even if the queue is empty. */
  run<T>(job: () => T | Promise<T>): Promise<T> {
    const result = this.#last.then(() => job())
    this.#last = result.then(
      () => undefined,
      () => undefined,
    )
    return result
  }

  /** Resolves when all jobs that are queued now have ended, even if they failed. */
  idle(): Promise<void> {
    return this.#last
  }
}
