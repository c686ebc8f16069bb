/** Replaces the generic hint of a symptom when a check of the machine has found its cause. */
import { type HostProblem, hasTrait, isError } from '../base/problem.ts'

/** The symptoms keep their codes, because alerts rely on them. */
export function withKnownCauses(problems: readonly HostProblem[]): HostProblem[] {
  const networkCause = problems.find((problem) => hasTrait(problem, 'network-cause'))
  const stoppedDaemons = problems.filter(({ code }) => code.startsWith('node.no-daemon.'))

  return problems.map((problem) => {
    const daemon = stoppedDaemons.find(({ code }) => code.replace('no-daemon', 'silent') === problem.code)
    if (daemon !== undefined) return { ...problem, hint: `follow the hint of the problem ${daemon.code}` }

    const cause = networkCause ?? (problem.code === 'leader.none' ? stoppedDaemons[0] : undefined)
    if (cause === undefined || !hasTrait(problem, 'network-symptom')) return problem
    return { ...problem, hint: `first fix the problem ${cause.code}. If that does not help: ${problem.hint}` }
  })
}

/** Names a noexec mount in full, because other machines show the symptom without this machine's other problems. */
export function withNoexecCause(
  problem: HostProblem,
  findNoexecProblems: () => readonly HostProblem[],
): HostProblem {
  const [cause] = hasTrait(problem, 'binary-fails') ? findNoexecProblems() : []
  if (cause === undefined) return problem

  const isCause = isError(cause) || problem.message.includes('EACCES')
  return isCause ? { ...problem, message: cause.message, hint: cause.hint } : problem
}
