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
    } else {
      stopWaiting = pollEvery(idleMs, take)
    }
  }

  next(true)
  return {
    wake: () => {
      // Switch from the idle to the short polling interval. If the short interval is already in use, do not restart its
      // timer, because frequent calls would then postpone the poll forever.
      if (!isBusy) next(true)
    },
    stop: () => {
      isStopped = true
      stopWaiting()
    },
  }
}
