/** Wakes a controller when a Kubernetes collection changes, so that the controller need not poll. */
import * as z from 'zod'
import type { Clock } from '../../../host/base/clock.ts'
import type { ControllerLoop } from '../../../host/base/controller-loop.ts'
import type { KubernetesApi } from '../../../host/distribution/kubernetes/api.ts'
import { listWithVersion } from '../../../host/distribution/kubernetes/objects.ts'

/** The longest time between two passes. A change, or the end of the watch, starts one at once. */
export const WATCH_TIMEOUT_MS = 5 * 60_000
const RETRY_DELAY_MS = 1_000
const NO_FIELDS = z.object({})

export class ChangeWatch {
  readonly #path: string
  #isActive = false

  constructor(path: string) {
    this.#path = path
  }

  get isActive(): boolean {
    return this.#isActive
  }

  /** Wakes the loop at the next change. Call it before a pass reads the collection, so that no change is missed. */
  async start(api: KubernetesApi, clock: Clock, loop: ControllerLoop): Promise<void> {
    if (this.#isActive) return
    const { version } = await listWithVersion(api, this.#path, NO_FIELDS)
    if (version === null) return

    const watch = async (): Promise<void> => {
      for await (const _ of api.watch(this.#path, version, loop.stopped, WATCH_TIMEOUT_MS)) return
      // Wait before the next attempt, in case the API refuses watches.
      await clock.sleep(RETRY_DELAY_MS, loop.stopped).catch(() => undefined)
    }

    this.#isActive = true
    void watch().finally(() => {
      this.#isActive = false
      loop.wake()
    })
  }
}
