/** Checks continuously that the Ingress answers through this server. Each round opens two TCP connections. */
import type { Outcome } from '../../core/serving/verdict.ts'
import type { EntryPoint } from './survey.ts'

export interface EntryPointWatchOptions {
  /** Returns null if there is nothing to probe. Throws if Kubernetes cannot be asked. */
  find(): Promise<EntryPoint | null>
  probe(entryPoint: EntryPoint): Promise<Outcome>
  onChange(failure: string | null): void
}

const ROUND_MS = 5_000
const CONFIRM_MS = 1_000
const REFRESH_MS = 30_000
/** The state changes after this many consecutive rounds disagree with it, so the shared address does not flap. */
const ROUNDS = 3
/** The load balancer's pod needs time to start after a boot, and to pull its image on a new machine. */
const STARTING_ROUNDS = 12

/** @returns a function that runs one round, and returns the time until the next one */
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
