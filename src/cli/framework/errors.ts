/** Defines the exit codes and error types of the CLI. */

import { HintedError } from '../../core/base/hinted-error.ts'

/** `notRun` means that `muster run` never started its command. timeout(1) uses 125 in the same way. */
export const EXIT = {
  fine: 0,
  failed: 1,
  usage: 2,
  noDaemon: 3,
  drift: 4,
  scheduled: 5,
  sitesDenied: 6,
  sitesOffline: 7,
  sitesIncomplete: 8,
  notRun: 125,
} as const

export class UsageError extends HintedError {
  override readonly name = 'UsageError'

  constructor(message: string, hint: string) {
    super('MUSTER_E_USAGE', message, hint)
  }
}

export type CliErrorCode =
  | 'MUSTER_E_NOT_REACHED'
  | 'MUSTER_E_NOT_FOUNDED'
  | 'MUSTER_E_PINNED'
  | 'MUSTER_E_REFUSED'
  | 'MUSTER_E_SITES_DENIED'
  | 'MUSTER_E_SITES_OFFLINE'
  | 'MUSTER_E_SITES_INCOMPLETE'
  | 'MUSTER_E_DECLINED'
  | 'MUSTER_E_OPERATOR_KEY'
  | 'MUSTER_E_NOT_RUN'
  | 'MUSTER_E_ARCHIVE'
  | 'MUSTER_E_FILE'
  | 'MUSTER_E_OLDER'
  | 'MUSTER_E_CONTEXTS'

/** Call this in a command that handles Ctrl-C itself, before it reports a result that may be incomplete. */
export function throwIfInterrupted(stopSignal: AbortSignal): void {
  if (!stopSignal.aborted) return
  throw new CliError(
    'MUSTER_E_DECLINED',
    'interrupted before the command had finished',
    'run the command again',
  )
}

export class CliError extends HintedError<CliErrorCode> {
  override readonly name = 'CliError'
  readonly data: Readonly<Record<string, unknown>>

  constructor(
    code: CliErrorCode,
    message: string,
    hint: string,
    data: Readonly<Record<string, unknown>> = {},
    cause?: unknown,
  ) {
    super(code, message, hint, { cause })
    this.data = data
  }
}
