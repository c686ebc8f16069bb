/** Polls frequently while there is work and rarely otherwise, to avoid needless CPU wakeups. */
import { pollEvery } from '../../../base/shared-timer.ts'

export interface AdaptivePolling {
  wake(): void
  stop(): void
}

/** Calls `poll` repeatedly: after the busy interval if it returned true (more work is due), else after the idle one. */
export function startAdaptivePolling(
  poll: () => boolean,
  busyIntervalMs: number,
  idleIntervalMs: number,
): AdaptivePolling {
  let isStopped = false
  let isBusy = true
  let cancelTimer = (): void => undefined

  const scheduleNext = (hasWork: boolean): void => {
    cancelTimer()
    if (isStopped) return

    isBusy = hasWork
    const runPoll = (): void => scheduleNext(poll())
    if (hasWork) {
      const timer = setTimeout(runPoll, busyIntervalMs)
      cancelTimer = () => clearTimeout(timer)
    } else {
      cancelTimer = pollEvery(idleIntervalMs, runPoll)
    }
  }

  scheduleNext(true)
  return {
    wake: () => {
      // Switch from the idle to the short polling interval. If the short interval is already in use, do not restart its
      // timer, because frequent calls would then postpone the poll forever.
      if (!isBusy) scheduleNext(true)
    },
    stop: () => {
      isStopped = true
      cancelTimer()
    },
  }
}
