/** Follows the drain that precedes a machine's removal, demotion or reset. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { DrainMode } from '../../core/membership/drain-mode.ts'
import {
  acceptedAnswer,
  type Command,
  type CommandAnswer,
  isTemporaryRefusal,
} from '../../core/plan/commands.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import { NoDaemonError } from '../../host/api/errors.ts'
import { sanitizeText } from '../terminal/sanitize.ts'
import type { Context } from './context.ts'
import { KEEP_WAITING, waitFor } from './query-daemon.ts'

export const SKIP_DRAIN_HELP = 'do not wait for the machine’s pods to move; requests to them may fail'

/** How long to retry a command while the cluster is busy. This is long enough for a new machine to start Kubernetes. */
export const BUSY_TIMEOUT_MINUTES = 5
export const BUSY_RETRY_INTERVAL_MS = 500
/** How long to try to reconnect during a drain. Another server needs a few seconds to take the shared address. */
const RECONNECT_TIMEOUT_MS = 60_000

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

/**
 * Wraps a departure request so that it is repeated if its connection is lost. That is normal for a remote client,
 * because a drain begins by handing over the shared address.
 * @param request must identify machines by ID if `isRepeat` is set, because the lost request may have freed their names
 * @param findCompleted returns an answer if a lost request has had its effect, which makes the cluster refuse the repeat
 */
export function repeatIfDisconnected(
  request: (drain: DrainMode, isRepeat: boolean) => Promise<CommandAnswer>,
  findCompleted: () => Promise<CommandAnswer | null>,
  context: Context,
): (drain: DrainMode) => Promise<CommandAnswer> {
  let isRepeat = false

  const send = async (drain: DrainMode): Promise<CommandAnswer> => {
    const answer = await request(drain, isRepeat)
    return isRepeat && !answer.ok && !answer.draining ? ((await findCompleted()) ?? answer) : answer
  }

  return (drain) => {
    let deadline: AbortSignal | null = null
    return waitFor({
      request: () => send(drain),
      intervalMs: BUSY_RETRY_INTERVAL_MS,
      check: (answer) => answer,
      onFailure(error) {
        if (!(error instanceof NoDaemonError)) throw error
        if (deadline === null) context.printNote(sanitizeText(`Reconnecting: ${error.message}`))
        deadline ??= context.io.timeout(RECONNECT_TIMEOUT_MS)
        if (deadline.aborted) throw error

        isRepeat = true
        return KEEP_WAITING
      },
    })
  }
}

/** Returns an accepted answer if the machine that `command` names by its ID has left or been demoted since `before`. */
export function completedDeparture(
  command: Command,
  before: StatusDocument,
  after: StatusDocument,
): CommandAnswer | null {
  const target = command.verb === 'replace' ? command.old : 'node' in command && command.node
  const [former, current] = [before, after].map(({ nodes }) =>
    nodes.find(({ id, role }) => id === target && role !== 'pending'),
  )
  // Without a leader, the member that answers may have an outdated list of machines, or none.
  if (former === undefined || after.cluster.leader === null) return null

  if (command.verb !== 'demote') {
    return current === undefined ? acceptedAnswer(`${former.name} has left the cluster`) : null
  }
  const isDemoted = former.role === 'server' && current?.role === 'agent'
  return isDemoted ? acceptedAnswer(`${former.name} is an agent now`) : null
}
