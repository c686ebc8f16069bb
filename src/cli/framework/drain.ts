/** Follows the drain that precedes a machine's removal, demotion or reset. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { DrainMode } from '../../core/membership/drain-mode.ts'
import { type CommandAnswer, isTemporaryRefusal } from '../../core/plan/commands.ts'
import { sanitizeText } from '../terminal/sanitize.ts'
import type { Context } from './context.ts'

export const SKIP_DRAIN_HELP = 'do not wait for the machine’s pods to move; requests to them may fail'

/** How long to retry a command while the cluster is busy. This is long enough for a new machine to start Kubernetes. */
export const BUSY_TIMEOUT_MINUTES = 5
export const BUSY_RETRY_INTERVAL_MS = 500

/**
 * Repeats a request while the daemon answers that the drain is running, or that data is being copied. The daemon limits
 * how long that lasts. The drain holds no lock, so the request then also waits for an operation that has begun in the
 * meantime.
 */
export async function retryUntilDrained(
  request: (drain: DrainMode) => Promise<CommandAnswer>,
  { skipDrain }: { readonly skipDrain?: boolean | undefined },
  context: Context,
): Promise<CommandAnswer> {
  let lastNote: string | null = null
  let deadline: AbortSignal | null = null

  const printIfChanged = (note: string): void => {
    if (note !== lastNote) context.printNote(sanitizeText(note))
    lastNote = note
  }

  // `hasDrained` is true once the daemon has reported a drain. Before that, a temporary refusal is not retried here.
  for (let hasDrained = false; ; hasDrained = true) {
    const answer = await request(skipDrain ? 'skip' : 'poll')
    if (answer.draining) {
      printIfChanged(`Waiting${answer.copying ? '' : ' (--skip-drain skips this)'}: ${answer.message}`)
      continue
    }
    if (!hasDrained || !isTemporaryRefusal(answer)) return answer

    deadline ??= context.io.timeout(BUSY_TIMEOUT_MINUTES * 60_000)
    if (deadline.aborted) return answer
    printIfChanged(`Waiting (at most ${BUSY_TIMEOUT_MINUTES} min): ${answer.message}`)
    await sleep(BUSY_RETRY_INTERVAL_MS)
  }
}
