/** Shows the progress of a backup, restore or move. The job runs on the servers, and outlives this command. */

import { pollDaemon, type RequestError, tooOldError } from '../../../cli/framework/ask-daemon.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { errorText } from '../../../core/base/error-text.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { VOLUME_ROUTES } from '../api.ts'
import type { ListedVolume } from '../core/listing.ts'

const POLL_MS = 1_000
/**
 * How long the CLI keeps polling a volume job without getting a response. The time is long enough for a leader election
 * or a restart of Kubernetes.
 */
const PATIENCE_MS = 120_000
/** The minimum interval between progress lines that differ only in their byte count. */
const REPEAT_MS = 5_000

const withoutNumbers = (text: string): string => text.replaceAll(/[\d.,]+/g, '')

export function accepted<T extends { ok: true }>(
  answer: T | { ok: false; message: string; hint: string },
): T {
  if (answer.ok) return answer
  throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint)
}

export async function followOrder(
  client: DaemonClient,
  claim: string,
  id: string,
  { printNote }: Context,
): Promise<{ message: string; volume: ListedVolume }> {
  let heardAt = performance.now()
  let shown = { text: 'beginning', at: 0 }
  let lastError: RequestError | null = null
  const list = () => client.routes(VOLUME_ROUTES).localVolumes({ brief: '1' })
  for await (const reply of pollDaemon(list, { intervalMs: POLL_MS })) {
    if (reply.kind === 'too-old') throw tooOldError('list volumes')
    lastError = reply.kind === 'cannot-tell' ? reply.error : null
    const volumes = reply.kind === 'answered' && reply.value.ok ? reply.value.volumes : []
    const volume = volumes.find((one) => one.claim === claim)
    if (volume === undefined) {
      if (performance.now() - heardAt >= PATIENCE_MS) break
      continue
    }
    heardAt = performance.now()
    const { order, outcome } = volume
    if (outcome?.id === id) {
      if (!outcome.ok) throw new CliError('MUSTER_E_REFUSED', outcome.message, outcome.hint)
      return { message: outcome.message, volume }
    }
    if (order?.id !== id) break
    const isSameStep = withoutNumbers(order.progress) === withoutNumbers(shown.text)
    if (order.progress === shown.text || (isSameStep && heardAt - shown.at < REPEAT_MS)) continue
    shown = { text: order.progress, at: heardAt }
    printNote(`${claim}: ${order.progress}`)
  }
  throw new CliError(
    'MUSTER_E_NOT_REACHED',
    `the result of the backup, restore or move of the volume ${claim} is unknown${lastError ? `: ${errorText(lastError)}` : ''}`,
    'the servers finish or undo the job automatically: see `muster volume list`',
    {},
    lastError,
  )
}
