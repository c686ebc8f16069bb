/** Shows the progress of a backup, restore or move. The job runs on the servers, and outlives this command. */

import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { pollDaemon, type RequestError, tooOldError } from '../../../cli/framework/query-daemon.ts'
import { errorText } from '../../../core/base/error-text.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { VOLUME_ROUTES } from '../api.ts'
import type { ListedVolume } from '../core/listing.ts'

const POLL_INTERVAL_MS = 1_000
/**
 * How long the CLI keeps polling a volume job while no response lists the volume. The time is long enough for a leader
 * election or a restart of Kubernetes.
 */
const RESPONSE_TIMEOUT_MS = 120_000
/** The minimum interval between progress lines that differ only in their byte count. */
const PROGRESS_INTERVAL_MS = 5_000

const withoutNumbers = (text: string): string => text.replaceAll(/[\d.,]+/g, '')

export function requireOk<T extends { ok: true }>(
  answer: T | { ok: false; message: string; hint: string },
): T {
  if (answer.ok) return answer
  throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint)
}

export async function followRequest(
  client: DaemonClient,
  claim: string,
  id: string,
  { printNote }: Context,
): Promise<{ message: string; volume: ListedVolume }> {
  let lastSeenAt = performance.now()
  let displayed = { text: 'beginning', at: 0 }
  let lastError: RequestError | null = null
  const listVolumes = () => client.routes(VOLUME_ROUTES).localVolumes({ brief: '1' })

  for await (const reply of pollDaemon(listVolumes, { intervalMs: POLL_INTERVAL_MS })) {
    if (reply.kind === 'too-old') throw tooOldError('list volumes')
    lastError = reply.kind === 'cannot-tell' ? reply.error : null
    const volumes = reply.kind === 'answered' && reply.value.ok ? reply.value.volumes : []
    const volume = volumes.find((listed) => listed.claim === claim)
    if (volume === undefined) {
      if (performance.now() - lastSeenAt >= RESPONSE_TIMEOUT_MS) break
      continue
    }

    lastSeenAt = performance.now()
    const { order: request, outcome } = volume
    if (outcome?.id === id) {
      if (!outcome.ok) throw new CliError('MUSTER_E_REFUSED', outcome.message, outcome.hint)
      return { message: outcome.message, volume }
    }
    if (request?.id !== id) break

    const isSameStep = withoutNumbers(request.progress) === withoutNumbers(displayed.text)
    if (
      request.progress === displayed.text ||
      (isSameStep && lastSeenAt - displayed.at < PROGRESS_INTERVAL_MS)
    ) {
      continue
    }
    displayed = { text: request.progress, at: lastSeenAt }
    printNote(`${claim}: ${request.progress}`)
  }

  throw new CliError(
    'MUSTER_E_NOT_REACHED',
    `the result of the backup, restore or move of the volume ${claim} is unknown${lastError ? `: ${errorText(lastError)}` : ''}`,
    'the servers finish or undo the job automatically: see `muster volume list`',
    {},
    lastError,
  )
}
