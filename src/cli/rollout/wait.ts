/** Waits for the end of a rollout, also while its reboots make the cluster unreachable. */

import type { Command } from 'commander'
import { type RolloutOutcome, rolloutOutcome } from '../../core/status/rollout-outcome.ts'
import type { StatusDocument, StatusRollout } from '../../core/status/status.ts'
import { durationText } from '../../host/api/status-text.ts'
import type { Context, SocketOption } from '../framework/context.ts'
import { CliError } from '../framework/errors.ts'
import { KEEP_WAITING, waitFor } from '../framework/query-daemon.ts'
import { parseDuration } from '../terminal/duration.ts'

export interface WaitOptions extends SocketOption {
  readonly wait?: true
  /** In milliseconds. */
  readonly timeout?: number
  readonly signal?: AbortSignal
}

export const ROLLOUT_TIMEOUT_MS = 30 * 60_000
/** Long enough for an election, or for one request to time out on a server that went down. */
const LEADERLESS_GRACE_MS = 15_000

export const withWaitOptions = (command: Command): Command =>
  command
    .option('--wait', 'wait until the rollout is done, and fail if it halts or pauses')
    .option(
      '--timeout <duration>',
      'with --wait, fail after this time without progress (default: 30m)',
      parseDuration,
    )

/**
 * Polls the status until `outcomeOf` reports `done`. A closed maintenance window does not count as missing progress.
 */
export function waitUntilDone(
  outcomeOf: (status: StatusDocument) => RolloutOutcome,
  options: WaitOptions,
  context: Context,
): Promise<StatusDocument> {
  const { timeout = ROLLOUT_TIMEOUT_MS, signal } = options
  const client = context.connect(options)
  const seenTexts = new Set<string>()
  let lastPrinted: RolloutOutcome | null = null
  let lastProgressAt = performance.now()
  let leaderSeenAt = performance.now()

  /** Prints the progress of an unfinished rollout, and throws if there has been none for too long. */
  const track = (outcome: RolloutOutcome, hasLeader: boolean): void => {
    const { state, text } = outcome
    const now = performance.now()

    // Only a new text counts as progress, so a rollout that alternates between known states still times out.
    if (!seenTexts.has(text) || state === 'scheduled') lastProgressAt = now
    seenTexts.add(text)
    if (now - lastProgressAt > timeout) {
      throw notDoneError(`no progress for ${durationText(timeout)}: ${text}`)
    }

    // Every rollout transfers the leadership and interrupts connections, so a short gap is not reported.
    if (hasLeader) leaderSeenAt = now
    else if (now - leaderSeenAt < LEADERLESS_GRACE_MS) return
    if (isWorthPrinting(outcome, lastPrinted)) context.printNote(`waiting: ${text}`)
    lastPrinted = outcome
  }

  return waitFor({
    request: () => client.status(),
    intervalMs: 1_000,
    check(status) {
      const outcome = outcomeOf(status)
      if (outcome.state === 'done') return status
      if (outcome.state === 'stopped') throw notDoneError(outcome.text)
      track(outcome, status.cluster.leader !== null)
      return KEEP_WAITING
    },
    onFailure(error) {
      if (performance.now() - lastProgressAt > timeout) throw error
      track({ state: 'running', text: error.message }, false)
      return KEEP_WAITING
    },
    stopSignal: signal,
  })
}

/** The text of a scheduled rollout contains the machine's local time, so a change of that text is not printed. */
const isWorthPrinting = ({ state, text }: RolloutOutcome, lastPrinted: RolloutOutcome | null): boolean =>
  state === 'scheduled' ? lastPrinted?.state !== 'scheduled' : text !== lastPrinted?.text

const notDoneError = (message: string): CliError =>
  new CliError(
    'MUSTER_E_NOT_REACHED',
    message,
    '`muster rollout status` shows the details, and how to continue or go back',
  )

/**
 * Waits for the rollout of a change that was just sent.
 * @param planIndex the lowest plan index that can contain the rollout. A member that lags behind shows an earlier one.
 */
export const waitUntilRolledOut = (
  kind: StatusRollout['kind'],
  planIndex: number,
  options: WaitOptions,
  context: Context,
): Promise<StatusDocument> =>
  waitUntilDone(
    (status) =>
      (status.cluster.planIndex ?? 0) < planIndex
        ? { state: 'running', text: 'the change has not reached this member' }
        : rolloutOutcome(status, kind),
    options,
    context,
  )
