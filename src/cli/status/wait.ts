/** Implements `muster status --wait`, which also waits for the daemon to start. */

import { stageSchema } from '../../core/plan/vocabulary.ts'
import type { NodeStage, StatusDocument } from '../../core/status/status.ts'
import { NoDaemonError } from '../../host/api/errors.ts'
import type { StatusClient } from '../../host/api/status-client.ts'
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
  client: StatusClient,
  stage: NodeStage,
  timeoutMs: number,
  io: Pick<Io, 'timeout' | 'now'>,
): Promise<StatusDocument> {
  const over = io.timeout(timeoutMs)
  let last: StatusDocument | null = null
  let failure: RequestError | null = null
  for await (const reply of pollDaemon(() => client.status(over), { intervalMs: POLL_MS, until: over })) {
    if (reply.kind === 'too-old') throw tooOldError('report its status')
    if (reply.kind === 'cannot-tell') {
      failure = reply.error
      continue
    }
    last = reply.value
    failure = null
    const isRestoring = stage === 'ready' && last.restore !== undefined
    if (isReached(last.self.stage, stage) && !isRestoring) return last
  }
  throw notReached(stage, timeoutMs, last, failure, io.now())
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
  const { self, restore, waitingFor, problems } = last
  const state =
    stage === 'ready' && restore !== undefined
      ? `the restore is still under way after ${time}: ${restore.waitsFor.join(', ')} must still load the restored datastore`
      : `${self.name} is ${self.stage}, not ${stage}, after ${time}`
  const reasons = [
    ...(failure === null ? [] : [`the daemon no longer answers: ${failure.message}`]),
    ...waitingFor.map((item) => `waiting for ${waitingText(item, now)}`),
    ...problems
      .filter(({ severity }) => severity !== 'info')
      .map(({ severity, message, hint }) => `${severity}: ${message} (${hint})`),
  ]
  return new CliError(
    'MUSTER_E_NOT_REACHED',
    [state, ...reasons].map(plain).join('\n'),
    'see `muster status`; allow more time with --timeout',
    { status: last },
  )
}
