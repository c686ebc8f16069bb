/** Declares the call with which a server asks a member to prepare its factory reset. */
import * as z from 'zod'
import { errorText } from '../../core/base/error-text.ts'
import type { NodeId } from '../../core/base/ids.ts'
import { resetIdSchema } from '../../core/plan/plan.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { jsonCodec } from '../../host/net/p2p/streams/typed-stream.ts'
import type { DedicatedCall, PeerCallHandler } from '../../host/net/rpc/call.ts'
import { handleDedicated } from '../../host/net/rpc/call.ts'
import type { NamedMember } from '../../host/net/rpc/client.ts'
import type { PeerClient } from '../../host/net/rpc/peers.ts'
import { PeerCallError } from '../../host/net/rpc/protocol.ts'
import { NoResetError } from './errors.ts'
import type { FactoryReset } from './factory-reset.ts'

const requestSchema = z.object({ mark: resetIdSchema.nullable() })
const methodSchema = z.enum(['muster', 'kairos'])
const responseSchema = z.discriminatedUnion('ok', [
  z.object({ ok: z.literal(true), way: methodSchema }),
  z.object({ ok: z.literal(false), message: z.string().max(1_024), hint: z.string().max(1_024) }),
])
type ResetResponse = z.infer<typeof responseSchema>

const RESET_CALL: DedicatedCall<z.infer<typeof requestSchema>, ResetResponse> = {
  protocol: '/muster/factory-reset/1',
  codec: jsonCodec({ frameBytesMax: 16 * 1024 }),
  request: requestSchema,
  response: responseSchema,
  streamsMax: 8,
  // The timeout is long, because the member syncs two files before it responds, possibly to a busy SD card.
  timeoutMs: 60_000,
  rate: { perSecond: 5, burst: 50 },
}

export function resetHandlers(
  { self, members, log }: Pick<FeatureContext, 'self' | 'members' | 'log'>,
  prepare: FactoryReset['prepare'],
): PeerCallHandler[] {
  const handleReset = async (mark: string | null, from: NodeId): Promise<ResetResponse> => {
    if (from !== self) {
      // Only servers may request a factory reset (rule 9 of docs/protocol.md). This is checked here instead of in the
      // RPC layer, so that the caller gets a helpful error message.
      if (!members().some(({ id, role }) => id === from && role === 'server')) {
        return {
          ok: false,
          message: 'only a server may ask another machine to perform a factory reset',
          hint: 'run the command on a server',
        }
      }
      log('info', 'reset.asked', { peer: from })
    }

    try {
      return { ok: true, way: await prepare(mark) }
    } catch (error) {
      if (error instanceof NoResetError) return { ok: false, message: error.message, hint: error.hint }
      log('error', 'reset.failed', { message: errorText(error) })
      return {
        ok: false,
        message: 'the machine could not prepare the factory reset',
        hint: 'run `muster logs` on that machine to see the cause',
      }
    }
  }

  return [handleDedicated(RESET_CALL, ({ mark }, _, from) => handleReset(mark, from))]
}

/**
 * Prepares a member's factory reset. If the reset's ID (`mark`) is null, the member only checks that it can be reset.
 */
export type PrepareReset = (
  member: NamedMember,
  mark: string | null,
  signal: AbortSignal,
) => Promise<ResetResponse>

export const resetCaller =
  ({ send }: PeerClient): PrepareReset =>
  ({ id, name }, mark, signal) =>
    send(id, RESET_CALL, { mark }, signal)
      .then((result) => (result.ok ? result : { ...result, message: `${name}: ${result.message}` }))
      .catch((error: unknown): ResetResponse => {
        if (error instanceof PeerCallError) return { ok: false, message: error.message, hint: error.hint }
        const hint = `bring the machine back online. If that is not possible, run \`muster node remove ${name}\`, and select the reset entry in its boot menu`
        return { ok: false, message: `${name} does not answer, so it cannot be reset remotely`, hint }
      })
