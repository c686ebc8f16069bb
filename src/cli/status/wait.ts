/** Implements `muster status --wait`, which also waits for the daemon to start. */

import { ADDRESS_PROMISE_MS } from '../../core/base/timing.ts'
import { stageSchema } from '../../core/plan/vocabulary.ts'
import type { NodeStage, StatusDocument } from '../../core/status/status.ts'
import { NoDaemonError } from '../../host/api/errors.ts'
import { durationText, waitingText } from '../../host/api/status-text.ts'
import { pollDaemon, type RequestError, tooOldError } from '../framework/ask-daemon.ts'
import { CliError } from '../framework/errors.ts'
import type { Io } from '../terminal/io.ts'
import { plain } from '../terminal/plain.ts'

export const STAGES: readonly NodeStage[] = stageSchema.options
const READY = STAGES.indexOf('ready')

/** The status polling interval. It can be short, because the daemon answers in less than a millisecond. */
const POLL_MS = 250

export async function waitForStage(
  client: { status(signal: AbortSignal): Promise<StatusDocument> },
  stage: NodeStage,
  timeoutMs: number,
  io: Pick<Io, 'timeout' | 'now'>,
): Promise<StatusDocument> {
  const over = io.timeout(timeoutMs)
  let last: StatusDocument | null = null
  let failure: RequestError | null = null
  let reachedPolls = 0
  for await (const reply of pollDaemon(() => client.status(over), { intervalMs: POLL_MS, until: over })) {
    if (reply.kind === 'too-old') throw tooOldError('report its status')
    if (reply.kind === 'cannot-tell') {
      failure = reply.error
      reachedPolls = 0
      continue
    }
    last = reply.value
    failure = null
    if (!isReached(last.self.stage, stage)) {
      reachedPolls = 0
      continue
    }
    if (stage !== 'ready') return last
    if (last.restore === undefined && addressWait(last, reachedPolls * POLL_MS) === null) return last
    reachedPolls += 1
  }
  throw notReached(stage, timeoutMs, last, failure, io.now())
}

/** Returns what must happen before the next daemon may restart without interrupting the shared address, or null. */
function addressWait(
  { addressWaitsFor, cluster, self, nodes }: StatusDocument,
  readyMs: number,
): string | null {
  if (addressWaitsFor !== undefined) return addressWaitsFor
  const hasOtherServers = nodes.some(({ id, role }) => role === 'server' && id !== self.id)
  if (cluster.address === undefined || self.role !== 'server' || !hasOtherServers) return null

  // A daemon of 0.8.0 or earlier does not report the wait. It may have just started, or a package update may be about
  // to stop it, so it must stay ready for as long as a new daemon cannot vote.
  return readyMs >= ADDRESS_PROMISE_MS
    ? null
    : `the daemon to stay ready for ${durationText(ADDRESS_PROMISE_MS)}`
}

function isReached(now: NodeStage, wanted: NodeStage): boolean {
  const at = STAGES.indexOf(now)
  const goal = STAGES.indexOf(wanted)
  return goal > READY ? at === goal : at >= goal && at <= READY
}

function notReached(
  stage: NodeStage,
  timeoutMs: number,
  last: StatusDocument | null,
  failure: RequestError | null,
  now: Date,
): Error {
  const time = durationText(timeoutMs)
  if (last === null) {
    return new NoDaemonError(
      failure === null ? `the daemon did not answer within ${time}` : `${failure.message}, for ${time}`,
      failure?.hint ?? "check the daemon's log, and whether the machine is overloaded",
    )
  }
  const { waitingFor, problems } = last
  const reasons = [
    ...(failure === null ? [] : [`the daemon no longer answers: ${failure.message}`]),
    ...waitingFor.map((item) => `waiting for ${waitingText(item, now)}`),
    ...problems
      .filter(({ severity }) => severity !== 'info')
      .map(({ severity, message, hint }) => `${severity}: ${message} (${hint})`),
  ]
  return new CliError(
    'MUSTER_E_NOT_REACHED',
    [unreachedText(last, stage, time), ...reasons].map(plain).join('\n'),
    'see `muster status`; allow more time with --timeout',
    { status: last },
  )
}

function unreachedText(status: StatusDocument, stage: NodeStage, time: string): string {
  const { self, restore } = status
  if (stage === 'ready' && restore !== undefined) {
    return `the restore is still under way after ${time}: ${restore.waitsFor.join(', ')} must still load the restored datastore`
  }
  const wait = stage === 'ready' && self.stage === 'ready' ? addressWait(status, 0) : null
  if (wait !== null) {
    return `${self.name} is ready, but still waits for ${wait} after ${time}: restarting another server’s daemon could interrupt the shared address`
  }
  return `${self.name} is ${self.stage}, not ${stage}, after ${time}`
}
