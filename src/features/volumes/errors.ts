/** Defines the errors of volume operations. */
import { errorText } from '../../core/base/error-text.ts'
import { HintedError } from '../../core/base/hinted-error.ts'
import { PeerCallError } from '../../host/net/rpc/protocol.ts'
import type { Reason } from './core/record.ts'

export class VolumeError extends HintedError {
  override readonly name: string = 'VolumeError'

  constructor(message: string, hint: string) {
    super('MUSTER_E_VOLUME', message, hint)
  }
}

/** The error that is thrown if no consistent copy of a volume can be made. */
export class InconsistentCopy extends Error {
  override readonly name = 'InconsistentCopy'
}

export const toErrorReason = (error: unknown): Reason => ({
  message: errorText(error).slice(0, 1_000),
  hint: error instanceof HintedError ? error.hint : 'see `muster status` and `muster logs`, and try again',
})

/** Rethrows an error as a PeerCallError, the only kind whose text reaches the caller of a peer call or streamed route. */
export function forwardError(error: unknown): never {
  const { message, hint } = toErrorReason(error)
  throw new PeerCallError('MUSTER_E_VOLUME', message, hint)
}
