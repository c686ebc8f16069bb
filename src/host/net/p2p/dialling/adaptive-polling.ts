/** Polls frequently while there is work and rarely otherwise, to avoid needless CPU wakeups. */
import { pollEvery } from '../../../base/shared-timer.ts'

export interface AdaptivePolling {
  wake(): void
  stop(): void
}

/** Calls `round` repeatedly: after `busyMs` if it returned true (more work is due), and otherwise after `idleMs`. */
export function startAdaptivePolling(round: () => boolean, busyMs: number, idleMs: number): AdaptivePolling {
  let isStopped = false
  let isBusy = true
  let stopWaiting = (): void => undefined
  const next = (hasWork: boolean): void => {
    stopWaiting()
    if (isStopped) return
    isBusy = hasWork
    const take = (): void => next(round())
    if (hasWork) {
      const timer = setTimeout(take, busyMs)
      stopWaiting = () => clearTimeout(timer)
    } else stopWaiting = pollEvery(idleMs, take)
  }
  next(true)
  return {
    wake: () => {
      // Leave a running fast timer alone, so that repeated wakeups cannot postpone the poll.
      if (!isBusy) next(true)
    },
    stop: () => {
      isStopped = true
      stopWaiting()
    },
  }
}
