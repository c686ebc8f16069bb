/** Waits for the end of a rollout, also while its reboots make the cluster unreachable. */

import type { Command } from 'commander'
import { type RolloutOutcome, rolloutOutcome } from '../../core/status/rollout-outcome.ts'
import type { StatusDocument, StatusRollout } from '../../core/status/status.ts'
import { durationText } from '../../host/api/status-text.ts'
import { pollDaemon, tooOldError } from '../framework/ask-daemon.ts'
import type { Context, SocketOption } from '../framework/context.ts'
import { CliError } from '../framework/errors.ts'
import { parseDuration } from '../terminal/duration.ts'

export interface WaitOptions extends SocketOption {
  readonly wait?: true
  /** In milliseconds. */
  readonly timeout?: number
  readonly signal?: AbortSignal
}

export const ROLLOUT_TIMEOUT_MS = 30 * 60_000

export const withWaitOptions = (command: Command): Command =>
  command
    .option('--wait', 'wait until the rollout is done, and fail if it halts or pauses')
    .option(
      '--timeout <duration>',
      'with --wait, fail after this time without progress (default: 30m)',
      parseDuration,
    )

/** Polls the status until `outcomeOf` reports `done`. A closed maintenance window does not count as a lack of progress. */
export async function untilDone(
  outcomeOf: (status: StatusDocument) => RolloutOutcome,
  options: WaitOptions,
  context: Context,
): Promise<StatusDocument> {
  const { timeout = ROLLOUT_TIMEOUT_MS, signal } = options
  const client = context.connect(options)
  const printed = new Set<string>()
  let progressAt = performance.now()
  let wasScheduled = false
  for await (const reply of pollDaemon(() => client.status(), { intervalMs: 1_000, until: signal })) {
    if (reply.kind === 'too-old') throw tooOldError('report its status')
    if (reply.kind === 'cannot-tell' && performance.now() - progressAt > timeout) throw reply.error
    const { state, text } = reply.kind === 'answered' ? outcomeOf(reply.value) : NO_ANSWER
    if (reply.kind === 'answered' && state === 'done') return reply.value
    if (state === 'stopped') throw notDone(text)
    // The text of a scheduled rollout has the machine's local time, which is not news every minute.
    const isNew = !printed.has(text) && !(state === 'scheduled' && wasScheduled)
    wasScheduled = state === 'scheduled'
    if (isNew || state === 'scheduled') progressAt = performance.now()
    if (performance.now() - progressAt > timeout)
      throw notDone(`no progress for ${durationText(timeout)}: ${text}`)
    if (isNew) context.printNote(`waiting: ${text}`)
    printed.add(text)
  }
  throw signal?.reason
}

const NO_ANSWER: RolloutOutcome = { state: 'running', text: 'the cluster does not answer' }

const notDone = (message: string): CliError =>
  new CliError(
    'MUSTER_E_NOT_REACHED',
    message,
    '`muster rollout status` shows the details, and how to continue or go back',
  )

/** @param planIndex the lowest plan index that can contain the rollout. A member that lags behind shows an earlier one. */
export const untilRolledOut = (
  kind: StatusRollout['kind'],
  planIndex: number,
  options: WaitOptions,
  context: Context,
): Promise<StatusDocument> =>
  untilDone(
    (status) =>
      (status.cluster.planIndex ?? 0) < planIndex
        ? { state: 'running', text: 'the change has not reached this member' }
        : rolloutOutcome(status, kind),
    options,
    context,
  )
