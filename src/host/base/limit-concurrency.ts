import PQueue from 'p-queue'

/** Returns a function that runs at most `concurrency` jobs at once. Further jobs wait in FIFO order. */
export function limitConcurrency(concurrency: number): <T>(work: () => Promise<T>) => Promise<T> {
  const queue = new PQueue({ concurrency })
  return (work) => queue.add(work)
}
