/** Polls often only while there is work: each poll wakes the machine. */
import { pollEvery } from '../../../base/shared-timer.ts'

export interface AdaptivePolling {
  wake(): void
  stop(): void
}

/** @param round returns whether more is due soon */
export function startAdaptivePolling(
  round: () => boolean,
  oftenMs: number,
  seldomMs: number,
): AdaptivePolling {
  let isStopped = false
  let isOften = true
  let stopWaiting = (): void => undefined
  const next = (hasWork: boolean): void => {
    stopWaiting()
    if (isStopped) return
    isOften = hasWork
    const take = (): void => next(round())
    if (hasWork) {
      const timer = setTimeout(take, oftenMs)
      stopWaiting = () => clearTimeout(timer)
    } else stopWaiting = pollEvery(seldomMs, take)
  }
  next(true)
  return {
    wake: () => {
      // Repeated calls must not put the poll off.
      if (!isOften) next(true)
    },
    stop: () => {
      isStopped = true
      stopWaiting()
    },
  }
}
