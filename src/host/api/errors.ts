/** Defines the errors of the API server and its clients. */
import { HintedError } from '../../core/base/hinted-error.ts'

export class ApiServerError extends HintedError<'MUSTER_E_SOCKET' | 'MUSTER_E_SOCKET_IN_USE'> {
  override readonly name = 'ApiServerError'
}

export class NoDaemonError extends HintedError {
  override readonly name = 'NoDaemonError'

  constructor(message: string, hint: string, options?: ErrorOptions) {
    super('MUSTER_E_NO_DAEMON', message, hint, options)
  }
}

/** The daemon's release is too old for this CLI. It is no `DaemonApiError`, because no command may work around it. */
export class OldDaemonError extends HintedError {
  override readonly name = 'OldDaemonError'
}

/** An API request failed. If the daemon sent an error response, `code` is taken from that response. */
export class DaemonApiError extends HintedError {
  override readonly name = 'DaemonApiError'
}
