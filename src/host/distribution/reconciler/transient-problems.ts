/** Delays reporting some problems until they have persisted, because most startup problems resolve on their own. */
import { type HostProblem, type ProblemRow, problemRow } from '../../../core/base/problem.ts'
import { NO_LEADER_GRACE_MS, NO_RESPONSE_GRACE_MS, TRANSIENT_PROBLEM_GRACE_MS } from '../timing.ts'

/** How long each problem must persist before it is reported. Other problems are reported immediately. */
const REPORT_DELAYS: Readonly<Partial<Record<ProblemRow, number>>> = {
  'KIND.interface-missing': TRANSIENT_PROBLEM_GRACE_MS,
  'KIND.no-server': TRANSIENT_PROBLEM_GRACE_MS,
  'KIND.no-agent-secret': TRANSIENT_PROBLEM_GRACE_MS,
  'KIND.no-authority': TRANSIENT_PROBLEM_GRACE_MS,
  'KIND.server-unreachable': TRANSIENT_PROBLEM_GRACE_MS,
  'KIND.learner-waits': NO_LEADER_GRACE_MS,
  'KIND.not-ready': NO_RESPONSE_GRACE_MS,
  'datastore.address-missing': TRANSIENT_PROBLEM_GRACE_MS,
  'datastore.no-member-reachable': TRANSIENT_PROBLEM_GRACE_MS,
  'datastore.change-refused': NO_LEADER_GRACE_MS,
  'datastore.no-quorum': NO_LEADER_GRACE_MS,
  'datastore.not-answering': NO_RESPONSE_GRACE_MS,
}

export const isTransient = ({ code }: HostProblem): boolean => problemRow(code) in REPORT_DELAYS

export class TransientProblems {
  /** When each problem code first appeared, in monotonic milliseconds. */
  #firstSeenAt: ReadonlyMap<string, number> = new Map()

  filterPersistent(problems: readonly HostProblem[]): HostProblem[] {
    const now = performance.now()
    this.#firstSeenAt = new Map(problems.map(({ code }) => [code, this.#firstSeenAt.get(code) ?? now]))
    return problems.filter(
      ({ code }) => now - (this.#firstSeenAt.get(code) ?? now) >= (REPORT_DELAYS[problemRow(code)] ?? 0),
    )
  }
}
