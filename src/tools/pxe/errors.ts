/** Defines the errors that `muster image serve` reports. */
import { HintedError } from '../../core/base/hinted-error.ts'

export type ServeErrorCode =
  /** The network interface is unknown or ambiguous, or has no IPv4 address. */
  | 'MUSTER_E_SERVE_CARD'
  | 'MUSTER_E_SERVE_DHCP'
  /** The server cannot run on this host, for example because a binary is missing or a port is in use. */
  | 'MUSTER_E_SERVE_HERE'

export class ServeError extends HintedError<ServeErrorCode> {
  override readonly name = 'ServeError'
}
