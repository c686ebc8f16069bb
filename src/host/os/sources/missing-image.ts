/** Waits before reporting an OS image as missing, because the only machine that has the image may be rebooting. */
import type { Progress } from '../../downloads/content.ts'
import type { FetchProgress } from '../slot-controller.ts'

/**
 * How long to wait before reporting that no machine has an OS image. The only machine with the image may be rebooting,
 * so the wait is longer than a slow reboot.
 */
const GRACE_PERIOD_MS = 10 * 60_000

export interface DelayedProgress extends Disposable {
  onProgress(progress: Progress): void
}

export function delayMissingImage(
  report: (fetchProgress: FetchProgress) => void,
  graceMs = GRACE_PERIOD_MS,
): DelayedProgress {
  let timer: NodeJS.Timeout | null = null

  const cancelTimer = (): void => {
    if (timer !== null) clearTimeout(timer)
    timer = null
  }

  return {
    onProgress: ({ bytes, size, problem }) => {
      const fetchProgress = { bytes, size, problem: problem?.message ?? null }
      if (problem?.code !== 'MUSTER_E_CONTENT_NOBODY') {
        cancelTimer()
        report(fetchProgress)
        return
      }

      report({ ...fetchProgress, problem: null })
      timer ??= setTimeout(() => report(fetchProgress), graceMs)
    },
    [Symbol.dispose]: cancelTimer,
  }
}
