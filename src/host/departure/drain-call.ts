/** Declares the peer RPC by which a daemon asks a machine to drain itself before it leaves. */
import * as z from 'zod'
import type { NodeId } from '../../core/base/ids.ts'
import { countSchema, nodeIdSchema } from '../../core/base/record.ts'
import type { DeparturePreview } from '../../core/departure-drain.ts'
import { commandSchema } from '../../core/plan/commands.ts'
import { peerCall } from '../net/rpc/call.ts'
import type { CoreDriver } from '../state/core-driver.ts'

/** An operator's command, which authorises the request of an agent. */
export const signedDepartureSchema = z
  .object({ command: commandSchema, operator: nodeIdSchema, index: countSchema, signature: z.base64() })
  .nullable()

/** Checks an operator's command that the member `origin` has sent along with a request. */
export function previewSignedDeparture(
  driver: Pick<CoreDriver, 'previewDeparture'>,
  { command, signature, ...operatorFields }: NonNullable<DrainRequest['signed']>,
  origin: NodeId,
): DeparturePreview {
  const operator = { ...operatorFields, signature: new Uint8Array(Buffer.from(signature, 'base64')) }
  return driver.previewDeparture({ command, origin, operator })
}

const requestSchema = z.object({
  /**
   * - `drain`: hand over the shared address, and then evict the pods.
   * - `hand-over`: only hand over the shared address.
   * - `keep`: stay drained, but start nothing.
   */
  action: z.enum(['drain', 'hand-over', 'keep']),
  signed: signedDepartureSchema,
})
export type DrainRequest = z.infer<typeof requestSchema>

export const REPORT_TEXT_MAX = 1_024
const reportTextSchema = z.string().max(REPORT_TEXT_MAX)

const reportSchema = z.discriminatedUnion('state', [
  z.object({ state: z.literal('idle') }),
  z.object({
    state: z.literal('running'),
    waiting: reportTextSchema,
    /** Set if an operator has cancelled the drain. The command must then end. */
    isCancelled: z.literal(true).optional(),
  }),
  z.object({
    state: z.literal('ended'),
    /** Each warning completes a sentence that starts with the machine's name. */
    warnings: z.array(reportTextSchema).max(4),
    /** Changes whenever the machine has returned to service. */
    id: z.string().max(64),
  }),
])
export type DrainReport = z.infer<typeof reportSchema>

export const DRAIN_CALL = peerCall({
  about: 'departure-drain',
  request: requestSchema,
  item: reportSchema,
  isRoutine: true,
})

export const CANCEL_DRAIN_CALL = peerCall({
  about: 'cancel-drain',
  request: z.object({}),
  item: z.object({ wasDraining: z.boolean() }),
})
