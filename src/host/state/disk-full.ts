/**
 * Handles a state disk that cannot be written. The daemon must not act on state that it could lose, so it sends
 * nothing, drops messages, refuses commands and keeps retrying the save.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { errorText } from '../../core/base/error-text.ts'
import { HintedError } from '../../core/base/hinted-error.ts'
import type { Explanation, HostProblem } from '../../core/base/problem.ts'
import type { Event } from '../../core/events.ts'
import { type CommandAnswer, refusedAnswer } from '../../core/plan/commands.ts'

/** The retry interval for saving the state, so that the daemon resumes soon after an operator frees space. */
const SAVE_RETRY_DELAY_MS = 1_000

/** Saves the node's state, retrying until the save succeeds or the daemon stops. */
export async function saveUntilDone(
  save: () => Promise<void>,
  isRunning: () => boolean,
  onError: (problem: HostProblem) => void,
): Promise<void> {
  while (isRunning()) {
    try {
      return await save()
    } catch (error) {
      const hint = error instanceof HintedError ? error.hint : 'check `dmesg` for disk errors'
      onError({ code: 'store.failed', message: errorText(error), hint })
      await sleep(SAVE_RETRY_DELAY_MS)
    }
  }
}

/**
 * Builds the error that refuses a command while the disk cannot be written. Commands are not queued, because they could
 * then run unexpectedly weeks later.
 */
export const refusalWhileDiskFull = ({ message, hint }: HostProblem): Explanation => ({
  message: `this node cannot process commands because it cannot write to its disk: ${message}`,
  hint: `${hint}. Then run the command again, or run it on another server now`,
})

/** Answers a command that was accepted before the save failed. It cannot be withdrawn from the state in memory. */
export const unsavedCommand = ({ message, hint }: HostProblem): CommandAnswer =>
  refusedAnswer(
    `the command has not finished, because this node cannot write to its disk: ${message}`,
    `${hint}. The command may still be carried out: see \`muster history\` afterwards`,
  )

/**
 * Removes the queued event that `newer` makes obsolete. The state machine processes no events while the disk is full,
 * so its queue would otherwise grow without limit.
 */
export function dropSuperseded(queue: Event[], newer: Event): void {
  const key = deduplicationKeyOf(newer)
  const index = key === null ? -1 : queue.findIndex((queuedEvent) => deduplicationKeyOf(queuedEvent) === key)
  if (index >= 0) queue.splice(index, 1)
}

/** Returns a deduplication key: an event supersedes queued events with the same key. Null means never supersede. */
function deduplicationKeyOf(event: Event): string | null {
  switch (event.kind) {
    case 'connected':
    case 'disconnected':
      return event.peer
    case 'addresses':
    case 'latencies':
    case 'mesh':
    case 'distribution':
    case 'address':
    case 'os':
    case 'preflight':
    case 'clone':
      return event.kind
    default:
      return null
  }
}
