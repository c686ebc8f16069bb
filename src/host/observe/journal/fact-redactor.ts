/** Redacts secrets in status reports, which quote program output and reach the plan, the dashboard and webhooks. */
import type { HostProblem } from '../../../core/base/problem.ts'
import { redactOwnSentence } from '../../../core/base/redact.ts'
import type { OsFacts } from '../../../core/plan/os.ts'
import { Redactor } from './redactor.ts'

export class FactRedactor {
  #redactor = new Redactor([])

  constructor(known: readonly string[]) {
    this.setSecrets(known)
  }

  setSecrets(known: readonly string[]): void {
    this.#redactor = new Redactor(known.flatMap(withHalves))
  }

  text(text: string): string {
    return this.#redactor.redact(text)
  }

  problems(problems: readonly HostProblem[]): HostProblem[] {
    return problems.map((problem) => ({
      ...problem,
      message: this.#redactor.redact(problem.message),
      hint: this.#redactor.redact(problem.hint, redactOwnSentence),
    }))
  }

  facts<T extends { readonly problems: readonly HostProblem[] }>(facts: T): T {
    return { ...facts, problems: this.problems(facts.problems) }
  }

  osFacts(facts: OsFacts): OsFacts {
    const { failedCheck, fallback, problem } = facts
    return {
      ...facts,
      failedCheck: failedCheck && this.#redactor.redact(failedCheck),
      fallback: fallback && { ...fallback, reason: this.#redactor.redact(fallback.reason) },
      problem: problem && this.#redactor.redact(problem),
    }
  }
}

/** Returns a secret and its two halves, so that the secret is also redacted when truncated output has only one half. */
function withHalves(text: string): string[] {
  // Do not split a secret URL into halves, because redacting its scheme and host would also hide harmless URLs.
  if (text.includes('://')) return [text]
  const half = Math.ceil(text.length / 2)
  return [text, text.slice(0, half), text.slice(-half)]
}
