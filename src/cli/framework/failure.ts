/** Turns errors into exit codes and messages. */
import { ConfigError, formatLocation } from '../../config/config-error.ts'
import { HintedError } from '../../core/base/hinted-error.ts'
import type { Explanation } from '../../core/base/problem.ts'
import { TokenError } from '../../core/base/token.ts'
import { OnTrialError } from '../../host/os/rollout-step/trial-errors.ts'
import { isDaemonUnavailable } from '../status/daemon-unavailable.ts'
import { CliError, type CliErrorCode, EXIT, UsageError } from './errors.ts'

export interface Failure {
  readonly exitCode: number
  readonly code: string
  readonly message: string
  readonly hint: string
  readonly data: Readonly<Record<string, unknown>>
  readonly explanations: readonly Explanation[]
}

const SPECIAL_EXIT_CODES: Partial<Record<CliErrorCode, number>> = {
  MUSTER_E_NOT_RUN: EXIT.notRun,
  MUSTER_E_SITES_DENIED: EXIT.sitesDenied,
  MUSTER_E_SITES_OFFLINE: EXIT.sitesOffline,
  MUSTER_E_SITES_INCOMPLETE: EXIT.sitesIncomplete,
}

/** Converts an expected error to a failure. Returns null for an unexpected error, which indicates a bug. */
export function toFailure(error: unknown): Failure | null {
  if (error instanceof CliError) {
    return buildFailure(SPECIAL_EXIT_CODES[error.code] ?? toExitCode(error), error, error.data)
  }
  if (error instanceof UsageError || error instanceof TokenError) return buildFailure(EXIT.usage, error)

  if (error instanceof ConfigError) {
    const explanations = error.faults.map((issue) => ({
      message: [formatLocation(issue), issue.message].filter((part) => part !== '').join(': '),
      hint: issue.hint,
    }))
    return { ...buildFailure(EXIT.usage, error, { faults: error.faults }), explanations }
  }

  if (error instanceof OnTrialError) {
    const { explanations = [] } = toFailure(error.cause) ?? {}
    const trialFailure = buildFailure(EXIT.failed, error)
    return { ...trialFailure, explanations: [...explanations, ...trialFailure.explanations] }
  }

  if (!(error instanceof HintedError)) return null
  return buildFailure(toExitCode(error), error)
}

const toExitCode = (error: Error): number =>
  [error, error.cause].some(isDaemonUnavailable) ? EXIT.noDaemon : EXIT.failed

const buildFailure = (
  exitCode: number,
  { code, message, hint }: { readonly code: string; readonly message: string; readonly hint: string },
  data: Failure['data'] = {},
): Failure => ({ exitCode, code, message, hint, data, explanations: [{ message, hint }] })
