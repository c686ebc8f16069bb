/** Periodically checks that the Ingress controller is reachable through this server, using two TCP connections. */
import type { Outcome } from '../../core/serving/verdict.ts'
import type { EntryPoint } from './survey.ts'

export interface EntryPointWatchOptions {
  /** Returns the Ingress address to probe, or null if there is none. Throws if the Kubernetes API is unavailable. */
  find(): Promise<EntryPoint | null>
  probe(entryPoint: EntryPoint): Promise<Outcome>
  onChange(failure: string | null): void
}

const ROUND_MS = 5_000
const CONFIRM_MS = 1_000
const REFRESH_MS = 30_000
/** The consecutive probe results needed to mark the Ingress as up or down, so that the virtual IP does not flap. */
const ROUNDS = 3
/**
 * How many consecutive failed probes mark the Ingress as down while its load balancer pod is not ready yet. The number
 * is higher than usual, to give the pod time to pull its image and start.
 */
const STARTING_ROUNDS = 12

/** Returns a function that probes the Ingress once, and returns the delay before the next probe in milliseconds. */
export function watchEntryPoint({ find, probe, onChange }: EntryPointWatchOptions): () => Promise<number> {
  let entryPoint: EntryPoint | null = null
  let refreshAt = 0
  let isDown = false
  let disagreeing = 0
  return async () => {
    if (isDown || disagreeing > 0 || performance.now() >= refreshAt) {
      entryPoint = await find()
      refreshAt = performance.now() + REFRESH_MS
    }
    const outcome = entryPoint && (await probe(entryPoint))
    const failure = outcome?.state === 'failed' ? outcome.reason : null
    disagreeing = (failure !== null) === isDown ? 0 : disagreeing + 1
    const isStarting = entryPoint?.balancer?.host === null
    if (disagreeing >= (isStarting ? STARTING_ROUNDS : ROUNDS)) {
      isDown = !isDown
      disagreeing = 0
      onChange(failure)
    }
    return disagreeing === 0 || isStarting ? ROUND_MS : CONFIRM_MS
  }
}
