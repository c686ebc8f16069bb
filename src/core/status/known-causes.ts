/** Replaces the generic hint of a symptom when a check of the machine has found its cause. */
import type { HostProblem, ReportedProblem } from '../base/problem.ts'

const NETWORK_SYMPTOM_PATTERNS = [
  /^founding\.(machines-missing|unanswered)$|^genesis\.(not-given|pinned-missing)$/,
  /^(leader\.none|datastore-lost|datastore\.no-quorum|distribution\.no-server|k[03]s\.server-unreachable)$/,
  /^((mesh|ingress)\.unreachable|node\.(silent|no-daemon)\.|firewall\.(udp|mesh))/,
]
const NETWORK_CAUSES = ['network.duplicate-address', 'firewall.blocks', 'network.policy-route']
const BINARY_FAILURE_PATTERN = /^(k[03]s|datastore)\.(unusable-binary|no-binary|no-etcd|keeps-failing)$/

/** Whether the problem can mean that this machine's own network is at fault. */
export const isNetworkSymptom = ({ code }: ReportedProblem): boolean =>
  NETWORK_SYMPTOM_PATTERNS.some((pattern) => pattern.test(code))

/** The symptoms keep their codes, because alerts rely on them. */
export function withKnownCauses(problems: readonly HostProblem[]): HostProblem[] {
  const networkCause = problems.find(({ code }) => NETWORK_CAUSES.includes(code))
  const stoppedDaemons = problems.filter(({ code }) => code.startsWith('node.no-daemon.'))

  return problems.map((problem) => {
    const daemon = stoppedDaemons.find(({ code }) => code.replace('no-daemon', 'silent') === problem.code)
    if (daemon !== undefined) return { ...problem, hint: `follow the hint of the problem ${daemon.code}` }

    const cause = networkCause ?? (problem.code === 'leader.none' ? stoppedDaemons[0] : undefined)
    if (cause === undefined || !isNetworkSymptom(problem)) return problem
    return { ...problem, hint: `first fix the problem ${cause.code}. If that does not help: ${problem.hint}` }
  })
}

/** Names a noexec mount in full, because other machines show the symptom without this machine's other problems. */
export function withNoexecCause(
  problem: HostProblem,
  findNoexecProblems: () => readonly HostProblem[],
): HostProblem {
  const [cause] = BINARY_FAILURE_PATTERN.test(problem.code) ? findNoexecProblems() : []
  const isCause = cause?.severity === 'error' || problem.message.includes('EACCES')
  return cause !== undefined && isCause ? { ...problem, message: cause.message, hint: cause.hint } : problem
}
