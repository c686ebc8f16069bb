/** Shows the progress of a backup, restore or move. The job runs on the servers, and outlives this command. */

import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { KEEP_WAITING, type RequestError, waitFor } from '../../../cli/framework/query-daemon.ts'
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

export function followRequest(
  client: DaemonClient,
  claim: string,
  id: string,
  { printNote }: Context,
): Promise<{ message: string; volume: ListedVolume }> {
  let lastSeenAt = performance.now()
  let displayed = { text: 'beginning', at: 0 }

  const printProgress = (text: string): void => {
    const isSameStep = withoutNumbers(text) === withoutNumbers(displayed.text)
    if (text === displayed.text || (isSameStep && lastSeenAt - displayed.at < PROGRESS_INTERVAL_MS)) return
    displayed = { text, at: lastSeenAt }
    printNote(`${claim}: ${text}`)
  }

  const onMissing = (error: RequestError | null): typeof KEEP_WAITING => {
    if (performance.now() - lastSeenAt >= RESPONSE_TIMEOUT_MS) throw unknownResultError(claim, error)
    return KEEP_WAITING
  }

  return waitFor({
    request: () => client.routes(VOLUME_ROUTES).localVolumes({ brief: '1' }),
    intervalMs: POLL_INTERVAL_MS,
    check(listing) {
      const volume = listing.ok ? listing.volumes.find((listed) => listed.claim === claim) : undefined
      if (!listing.ok || volume === undefined) return onMissing(null)

      lastSeenAt = performance.now()
      const { order, outcome } = volume
      if (outcome?.id === id) {
        if (!outcome.ok) throw new CliError('MUSTER_E_REFUSED', outcome.message, outcome.hint)
        // The job ends in the records of the pod's other claims a moment later.
        if (listing.volumes.some((other) => other.order?.id === id)) return KEEP_WAITING
        return { message: outcome.message, volume }
      }
      if (order?.id !== id) throw unknownResultError(claim, null)

      printProgress(order.progress)
      return KEEP_WAITING
    },
    onFailure: onMissing,
  })
}

function unknownResultError(claim: string, cause: RequestError | null): CliError {
  const message = `the result of the backup, restore or move of the volume ${claim} is unknown`
  return new CliError(
    'MUSTER_E_NOT_REACHED',
    cause === null ? message : `${message}: ${errorText(cause)}`,
    'the servers finish or undo the job automatically: see `muster volume list`',
    {},
    cause,
  )
}
