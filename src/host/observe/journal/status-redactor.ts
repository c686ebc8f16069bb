/** Redacts secrets in status reports, which quote program output and reach the plan, the dashboard and webhooks. */
import type { HostProblem } from '../../../core/base/problem.ts'
import { redactMusterMessage } from '../../../core/base/redact.ts'
import type { ObservedOsState } from '../../../core/plan/os.ts'
import { Redactor } from './redactor.ts'

export class StatusRedactor {
  #redactor = new Redactor([])

  constructor(secrets: readonly string[]) {
    this.setSecrets(secrets)
  }

  setSecrets(secrets: readonly string[]): void {
    this.#redactor = new Redactor(secrets.flatMap(withHalves))
  }

  text(text: string): string {
    return this.#redactor.redact(text)
  }

  problems(problems: readonly HostProblem[]): HostProblem[] {
    return problems.map((problem) => ({
      ...problem,
      message: this.#redactor.redact(problem.message),
      hint: this.#redactor.redact(problem.hint, redactMusterMessage),
    }))
  }

  observedState<T extends { readonly problems: readonly HostProblem[] }>(observed: T): T {
    return { ...observed, problems: this.problems(observed.problems) }
  }

  observedOsState(observed: ObservedOsState): ObservedOsState {
    const { failedCheck, fallback, problem } = observed
    return {
      ...observed,
      failedCheck: failedCheck && this.#redactor.redact(failedCheck),
      fallback: fallback && { ...fallback, reason: this.#redactor.redact(fallback.reason) },
      problem: problem && this.#redactor.redact(problem),
    }
  }
}

/** Returns a secret and its two halves, so that the secret is also redacted when truncated output has only one half. */
function withHalves(secret: string): string[] {
  // Do not split a secret URL into halves, because redacting its scheme and host would also hide harmless URLs.
  if (secret.includes('://')) return [secret]
  const half = Math.ceil(secret.length / 2)
  return [secret, secret.slice(0, half), secret.slice(-half)]
}
