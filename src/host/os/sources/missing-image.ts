/** Delays the error that no machine has an image, because the only machine with the image may be rebooting. */
import type { Progress } from '../../downloads/content.ts'
import type { FetchProgress } from '../slot-controller.ts'

/** How long to wait before reporting a missing image. This is longer than a reboot, including memory tests. */
const PATIENCE_MS = 10 * 60_000

export interface DelayedProgress extends Disposable {
  onProgress(progress: Progress): void
}

export function delayMissingImage(
  tell: (fetching: FetchProgress) => void,
  patienceMs = PATIENCE_MS,
): DelayedProgress {
  let timer: NodeJS.Timeout | null = null
  const calm = (): void => {
    if (timer !== null) clearTimeout(timer)
    timer = null
  }
  return {
    onProgress: ({ bytes, size, problem }) => {
      const fetching = { bytes, size, problem: problem?.message ?? null }
      if (problem?.code !== 'MUSTER_E_CONTENT_NOBODY') {
        calm()
        tell(fetching)
        return
      }
      tell({ ...fetching, problem: null })
      timer ??= setTimeout(() => tell(fetching), patienceMs)
    },
    [Symbol.dispose]: calm,
  }
}
