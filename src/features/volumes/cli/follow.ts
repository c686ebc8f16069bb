/** Follows an order to its end. The servers carry it out, so it goes on if this command is ended. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { VOLUME_ROUTES } from '../api.ts'
import type { ListedVolume } from '../core/listing.ts'

const LOOK_MS = 1_000
/** An election, or a restart of Kubernetes, is over in this time. */
const PATIENCE_MS = 120_000
/** A line that differs only in its amount comes this often. */
const REPEAT_MS = 5_000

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
  { remark }: Context,
): Promise<{ message: string; volume: ListedVolume }> {
  let heardAt = performance.now()
  let shown = { text: 'beginning', at: 0 }
  for (; performance.now() - heardAt < PATIENCE_MS; await sleep(LOOK_MS)) {
    const answer = await client
      .routes(VOLUME_ROUTES)
      .localVolumes({ brief: '1' })
      .catch(() => null)
    const volume = answer?.ok ? answer.volumes.find((one) => one.claim === claim) : undefined
    if (volume === undefined) continue
    heardAt = performance.now()
    const { order, outcome } = volume
    if (outcome?.id === id) {
      if (!outcome.ok) throw new CliError('MUSTER_E_REFUSED', outcome.message, outcome.hint)
      return { message: outcome.message, volume }
    }
    if (order?.id !== id) break
    const isSameStep = order.progress.split(': ')[0] === shown.text.split(': ')[0]
    if (order.progress === shown.text || (isSameStep && heardAt - shown.at < REPEAT_MS)) continue
    shown = { text: order.progress, at: heardAt }
    remark(`${claim}: ${order.progress}`)
  }
  throw new CliError(
    'MUSTER_E_NOT_REACHED',
    `it is not known what became of ${claim}`,
    'the servers finish or undo it by themselves: see `muster volume list`',
  )
}
