import { SerialQueue } from '../../../host/base/serial-queue.ts'

/** Runs the jobs for each path one at a time. */
export class PathQueues {
  readonly #queues = new Map<string, SerialQueue>()

  /** Runs a job while no other job runs for any of the paths. The queues are entered in order, to avoid a deadlock. */
  run<T>(paths: readonly string[], job: () => Promise<T>): Promise<T> {
    const [first, ...others] = [...new Set(paths)].sort()
    if (first === undefined) return job()

    const queue = this.#queues.get(first) ?? new SerialQueue()
    this.#queues.set(first, queue)
    return queue.run(() => this.run(others, job))
  }
}
