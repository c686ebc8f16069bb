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

/** `code` is the daemon's, if it gave one. */
export class DaemonApiError extends HintedError {
  override readonly name = 'DaemonApiError'
}
