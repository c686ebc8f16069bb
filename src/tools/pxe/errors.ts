import { HintedError } from '../../core/base/hinted-error.ts'

export type ServeErrorCode =
  /** Unknown network card, or one without an address. */
  | 'MUSTER_E_SERVE_CARD'
  | 'MUSTER_E_SERVE_DHCP'
  /** A program is missing, or a port taken. */
  | 'MUSTER_E_SERVE_HERE'

export class ServeError extends HintedError<ServeErrorCode> {
  override readonly name = 'ServeError'
}
