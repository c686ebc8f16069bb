/** Implements `muster status --wait`, which also waits for the daemon to start. */

import { ADDRESS_PROMISE_DURATION_MS } from '../../core/base/timing.ts'
import { stageSchema } from '../../core/plan/vocabulary.ts'
import type { NodeStage, StatusDocument } from '../../core/status/status.ts'
import { NoDaemonError } from '../../host/api/errors.ts'
import { durationText, waitingText } from '../../host/api/status-text.ts'
import { CliError } from '../framework/errors.ts'
import { pollDaemon, type RequestError, tooOldError } from '../framework/query-daemon.ts'
import type { Io } from '../terminal/io.ts'
import { sanitizeText } from '../terminal/sanitize.ts'

export const STAGES: readonly NodeStage[] = stageSchema.options
const READY_INDEX = STAGES.indexOf('ready')

/** The status polling interval. It can be short, because the daemon answers in less than a millisecond. */
const POLL_INTERVAL_MS = 250

export async function waitForStage(
  client: { status(signal: AbortSignal): Promise<StatusDocument> },
  stage: NodeStage,
  timeoutMs: number,
  io: Pick<Io, 'timeout' | 'now'>,
): Promise<StatusDocument> {
  const deadline = io.timeout(timeoutMs)
  let lastStatus: StatusDocument | null = null
  let failure: RequestError | null = null
  let reachedPolls = 0

  for await (const reply of pollDaemon(() => client.status(deadline), {
    intervalMs: POLL_INTERVAL_MS,
    stopSignal: deadline,
  })) {
    if (reply.kind === 'too-old') throw tooOldError('report its status')
    if (reply.kind === 'cannot-tell') {
      failure = reply.error
      reachedPolls = 0
      continue
    }

    lastStatus = reply.value
    failure = null
    if (!isReached(lastStatus.self.stage, stage)) {
      reachedPolls = 0
      continue
    }

    if (stage !== 'ready') return lastStatus
    if (
      lastStatus.restore === undefined &&
      pendingAddressCondition(lastStatus, reachedPolls * POLL_INTERVAL_MS) === null
    ) {
      return lastStatus
    }
    reachedPolls += 1
  }
  throw notReachedError(stage, timeoutMs, lastStatus, failure, io.now())
}

/** Returns what must happen before the next daemon may restart without interrupting the shared address, or null. */
function pendingAddressCondition(
  { addressWaitsFor, cluster, self, nodes }: StatusDocument,
  readyMs: number,
): string | null {
  if (addressWaitsFor !== undefined) return addressWaitsFor
  const hasOtherServers = nodes.some(({ id, role }) => role === 'server' && id !== self.id)
  if (cluster.address === undefined || self.role !== 'server' || !hasOtherServers) return null

  // A daemon of 0.8.0 or earlier does not report the wait. It may have just started, or a package update may be about
  // to stop it, so it must stay ready for as long as a new daemon cannot vote.
  return readyMs >= ADDRESS_PROMISE_DURATION_MS
    ? null
    : `the daemon to stay ready for ${durationText(ADDRESS_PROMISE_DURATION_MS)}`
}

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
  const reasons = [
    ...(failure === null ? [] : [`the daemon no longer answers: ${failure.message}`]),
    ...waitingFor.map((item) => `waiting for ${waitingText(item, now)}`),
    ...problems
      .filter(({ severity }) => severity !== 'info')
      .map(({ severity, message, hint }) => `${severity}: ${message} (${hint})`),
  ]
  return new CliError(
    'MUSTER_E_NOT_REACHED',
    [unreachedText(lastStatus, stage, timeoutText), ...reasons].map(sanitizeText).join('\n'),
    'see `muster status`; allow more time with --timeout',
    { status: lastStatus },
  )
}

function unreachedText(status: StatusDocument, stage: NodeStage, timeoutText: string): string {
  const { self, restore } = status
  if (stage === 'ready' && restore !== undefined) {
    return `the restore is still under way after ${timeoutText}: ${restore.waitsFor.join(', ')} must still load the restored datastore`
  }
  const pendingCondition =
    stage === 'ready' && self.stage === 'ready' ? pendingAddressCondition(status, 0) : null
  if (pendingCondition !== null) {
    return `${self.name} is ready, but still waits for ${pendingCondition} after ${timeoutText}: restarting another server’s daemon could interrupt the shared address`
  }
  return `${self.name} is ${self.stage}, not ${stage}, after ${timeoutText}`
}
