/** Periodically checks that the Ingress controller is reachable through this server, using two TCP connections. */
import type { CheckOutcome } from '../../core/serving/verdict.ts'
import type { EntryPoint } from './node-scan.ts'

export interface EntryPointWatchOptions {
  /** Returns the Ingress address to probe, or null if there is none. Throws if the Kubernetes API is unavailable. */
  find(): Promise<EntryPoint | null>
  probe(entryPoint: EntryPoint): Promise<CheckOutcome>
  onChange(failure: string | null): void
}

const PROBE_INTERVAL_MS = 5_000
const CONFIRM_INTERVAL_MS = 1_000
const REFRESH_INTERVAL_MS = 30_000
/** The consecutive probe results needed to mark the Ingress as up or down, so that the virtual IP does not flap. */
const CONFIRMING_PROBES = 3
/**
 * How many consecutive failed probes mark the Ingress as down while its load balancer pod is not ready yet. The number
 * is higher than usual, to give the pod time to pull its image and start.
 */
const CONFIRMING_PROBES_WHILE_STARTING = 12

/** Returns a function that probes the Ingress once, and returns the delay before the next probe in milliseconds. */
export function watchEntryPoint({ find, probe, onChange }: EntryPointWatchOptions): () => Promise<number> {
  let entryPoint: EntryPoint | null = null
  let refreshAt = 0
  let isDown = false
  let contraryResults = 0

  return async () => {
    if (isDown || contraryResults > 0 || performance.now() >= refreshAt) {
      entryPoint = await find()
      refreshAt = performance.now() + REFRESH_INTERVAL_MS
    }

    const outcome = entryPoint && (await probe(entryPoint))
    const failure = outcome?.state === 'failed' ? outcome.reason : null
    // Count the consecutive results that contradict the current state.
    contraryResults = (failure !== null) === isDown ? 0 : contraryResults + 1

    // The load balancer pod exists, but is not ready.
    const isStarting = entryPoint?.balancer?.host === null
    if (contraryResults >= (isStarting ? CONFIRMING_PROBES_WHILE_STARTING : CONFIRMING_PROBES)) {
      isDown = !isDown
      contraryResults = 0
      onChange(failure)
    }

    return contraryResults === 0 || isStarting ? PROBE_INTERVAL_MS : CONFIRM_INTERVAL_MS
  }
}
