/** Implements `muster status --wait`, which also waits for the daemon to start. */

import { stageSchema } from '../../core/plan/vocabulary.ts'
import type { NodeStage, StatusDocument } from '../../core/status/status.ts'
import { NoDaemonError } from '../../host/api/errors.ts'
import { durationText, waitingText } from '../../host/api/status-text.ts'
import { CliError } from '../framework/errors.ts'
import { KEEP_WAITING, type RequestError, waitFor } from '../framework/query-daemon.ts'
import type { Io } from '../terminal/io.ts'
import { sanitizeText } from '../terminal/sanitize.ts'

export const STAGES: readonly NodeStage[] = stageSchema.options
const READY_INDEX = STAGES.indexOf('ready')

/** The status polling interval. It can be short, because the daemon answers in less than a millisecond. */
const POLL_INTERVAL_MS = 250

export function waitForStage(
  client: { status(signal: AbortSignal): Promise<StatusDocument> },
  stage: NodeStage,
  timeoutMs: number,
  io: Pick<Io, 'timeout' | 'now'>,
): Promise<StatusDocument> {
  const deadline = io.timeout(timeoutMs)
  let lastStatus: StatusDocument | null = null

  return waitFor({
    request: () => client.status(deadline),
    intervalMs: POLL_INTERVAL_MS,
    check(status) {
      lastStatus = status
      const isDone = isReached(status.self.stage, stage) && (stage !== 'ready' || isSettled(status))
      return isDone ? status : KEEP_WAITING
    },
    stopSignal: deadline,
    onStop(lastError) {
      throw notReachedError(stage, timeoutMs, lastStatus, lastError, io.now())
    },
  })
}

/** Whether no restore is under way, and the next daemon may restart without interrupting the shared address. */
const isSettled = ({ restore, addressWaitsFor }: StatusDocument): boolean =>
  restore === undefined && addressWaitsFor == null

/** A stage up to `ready` is also reached by a later stage up to `ready`. The stages after it must match exactly. */
function isReached(currentStage: NodeStage, targetStage: NodeStage): boolean {
  const currentIndex = STAGES.indexOf(currentStage)
  const targetIndex = STAGES.indexOf(targetStage)
  return targetIndex > READY_INDEX
    ? currentIndex === targetIndex
    : currentIndex >= targetIndex && currentIndex <= READY_INDEX
}

function notReachedError(
  stage: NodeStage,
  timeoutMs: number,
  lastStatus: StatusDocument | null,
  failure: RequestError | null,
  now: Date,
): Error {
  const timeoutText = durationText(timeoutMs)
  if (lastStatus === null) {
    return new NoDaemonError(
      failure === null
        ? `the daemon did not answer within ${timeoutText}`
        : `${failure.message}, for ${timeoutText}`,
      failure?.hint ?? "check the daemon's log, and whether the machine is overloaded",
    )
  }

  const { waitingFor, problems } = lastStatus
  const lines = [unreachedText(lastStatus, stage, timeoutText)]
  if (failure !== null) lines.push(`the daemon no longer answers: ${failure.message}`)
  for (const item of waitingFor) lines.push(`waiting for ${waitingText(item, now)}`)
  for (const { severity, message, hint } of problems) {
    if (severity !== 'info') lines.push(`${severity}: ${message} (${hint})`)
  }

  return new CliError(
    'MUSTER_E_NOT_REACHED',
    lines.map(sanitizeText).join('\n'),
    'see `muster status`; allow more time with --timeout',
    { status: lastStatus },
  )
}

function unreachedText(status: StatusDocument, stage: NodeStage, timeoutText: string): string {
  const { self, restore, addressWaitsFor } = status
  if (stage === 'ready' && restore !== undefined) {
    return `the restore is still under way after ${timeoutText}: ${restore.waitsFor.join(', ')} must still load the restored datastore`
  }
  if (stage === 'ready' && self.stage === 'ready' && addressWaitsFor != null) {
    return `${self.name} is ready, but still waits for ${addressWaitsFor} after ${timeoutText}: restarting another server’s daemon could interrupt the shared address`
  }
  return `${self.name} is ${self.stage}, not ${stage}, after ${timeoutText}`
}
