import PQueue from 'p-queue'

/** Runs jobs one at a time in FIFO order. A failed job does not block the next. */
export class SerialQueue {
  readonly #queue = new PQueue({ concurrency: 1 })

  /** Queues a job. Unlike in p-queue, the job never starts synchronously, even if the queue is empty. */
  run<T>(job: () => T | Promise<T>): Promise<T> {
    return this.#queue.add(() => Promise.resolve().then(job))
  }

  /** Resolves when all jobs that are queued now have ended. p-queue's `onIdle` would also wait for later jobs. */
  idle(): Promise<void> {
    return this.run(() => undefined)
  }
}
