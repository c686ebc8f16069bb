/** Redacts secrets in status reports, which quote program output and reach the plan, the dashboard and webhooks. */
import type { HostProblem } from '../../../core/base/problem.ts'
import { redactOwnSentence } from '../../../core/base/redact.ts'
import type { OsFacts } from '../../../core/plan/os.ts'
import { Redactor } from './redactor.ts'

export class FactRedactor {
  #censor = new Redactor([])

  constructor(known: readonly string[]) {
    this.setSecrets(known)
  }

  setSecrets(known: readonly string[]): void {
    this.#censor = new Redactor(known.flatMap(andHalves))
  }

  text(text: string): string {
    return this.#censor.redact(text)
  }

  problems(problems: readonly HostProblem[]): HostProblem[] {
    return problems.map((problem) => ({
      ...problem,
      message: this.#censor.redact(problem.message),
      hint: this.#censor.redact(problem.hint, redactOwnSentence),
    }))
  }

  facts<T extends { readonly problems: readonly HostProblem[] }>(facts: T): T {
    return { ...facts, problems: this.problems(facts.problems) }
  }

  osFacts(facts: OsFacts): OsFacts {
    const { failedCheck, fallback, problem } = facts
    return {
      ...facts,
      failedCheck: failedCheck && this.#censor.redact(failedCheck),
      fallback: fallback && { ...fallback, reason: this.#censor.redact(fallback.reason) },
      problem: problem && this.#censor.redact(problem),
    }
  }
}

/** Returns a secret and its two halves, because program output may be truncated in the middle of the secret. */
function andHalves(text: string): string[] {
  // Do not split URLs, because the first half could match unrelated URLs.
  if (text.includes('://')) return [text]
  const half = Math.ceil(text.length / 2)
  return [text, text.slice(0, half), text.slice(-half)]
}
