/** Declares the peer RPC by which a daemon asks a machine to drain itself before it leaves. */
import * as z from 'zod'
import { countSchema, nodeIdSchema } from '../../core/base/record.ts'
import { commandSchema } from '../../core/plan/commands.ts'
import { peerCall } from '../net/rpc/call.ts'

const requestSchema = z.object({
  /**
   * - `drain`: hand over the shared address, and then evict the pods.
   * - `hand-over`: only hand over the shared address.
   * - `keep`: stay drained, but start nothing.
   */
  action: z.enum(['drain', 'hand-over', 'keep']),
  /** An operator's command, which authorises the request of an agent. */
  signed: z
    .object({ command: commandSchema, operator: nodeIdSchema, index: countSchema, signature: z.base64() })
    .nullable(),
})
export type DrainRequest = z.infer<typeof requestSchema>

export const REPORT_TEXT_MAX = 1_024
const reportTextSchema = z.string().max(REPORT_TEXT_MAX)

const reportSchema = z.discriminatedUnion('state', [
  z.object({ state: z.literal('idle') }),
  z.object({ state: z.literal('running'), waiting: reportTextSchema }),
  /** Each warning completes a sentence that starts with the machine's name. */
  z.object({ state: z.literal('ended'), warnings: z.array(reportTextSchema).max(4) }),
])
export type DrainReport = z.infer<typeof reportSchema>

export const DRAIN_CALL = peerCall({
  about: 'departure-drain',
  request: requestSchema,
  item: reportSchema,
  isRoutine: true,
})
