/** Runs jobs one at a time, in the order in which they came. A job that fails does not hold up the next. */
export class SerialQueue {
  #last: Promise<void> = Promise.resolve()

  /** The job never begins within this call, so the caller's own code runs to its end first. */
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
