/** Chooses the problems that a machine reports to the others, and merges those reports with a member's own problems. */
import { compareText } from '../../base/ids.ts'
import { joinNames } from '../../base/join-names.ts'
import { hasTrait, problemKind } from '../../base/problem.ts'
import { type ClusterHealth, REPORTED_PROBLEMS_MAX } from '../health.ts'
import { nodeName, type StatusDocument, type StatusProblem } from '../status.ts'
import { byTone, type Tone } from './tone.ts'

type Problem = Pick<StatusProblem, 'code' | 'severity' | 'since' | 'message' | 'hint'>

export interface OverviewProblem extends Problem {
  readonly tone: Tone
}

/** Returns the problems for a machine's health report. The two lists are separate, so neither crowds out the other. */
export function problemsToReport({
  problems,
}: StatusDocument): Record<'problems' | 'backupProblems', StatusProblem[]> {
  const reportable = rankProblems(problems).filter((problem) => {
    const { scope, alert } = problemKind(problem)
    // A note that is worth an alert waits for an operator, who may look at any machine.
    return scope !== 'cluster' && (problem.tone !== 'plain' || alert === 'always')
  })
  const select = (isAboutData: boolean): StatusProblem[] =>
    reportable
      .filter((problem) => hasTrait(problem, 'data-at-risk') === isAboutData)
      .slice(0, REPORTED_PROBLEMS_MAX)
  return { problems: select(false), backupProblems: select(true) }
}

export function mergeProblems(
  status: StatusDocument,
  health: ClusterHealth | null,
  restarting: readonly string[],
): OverviewProblem[] {
  const { self, nodes } = status
  // The last report of an unreachable machine is outdated, and this machine's status is newer than its own report.
  const reports = [
    ...(health?.machines ?? []).flatMap(({ id, problems = [] }) =>
      problems.map((problem) => ({ ...problem, node: id })),
    ),
    ...(health?.backupProblems ?? []),
  ].filter(({ node }) => node !== self.id && !nodes.some(({ id, alive }) => id === node && !alive))

  // `node.stopped.NAME` only quotes the worst problem of that machine.
  const repeatedCodes = reports
    .filter((problem) => toneOf(problem) === 'bad' && !hasTrait(problem, 'data-at-risk'))
    .map(({ node }) => `node.stopped.${nodeName(status, node)}`)
  const plannedCodes = restarting.flatMap((name) => [`node.silent.${name}`, `node.no-daemon.${name}`])
  const ownProblems = status.problems
    .filter(({ code }) => !repeatedCodes.includes(code) && !plannedCodes.includes(code))
    .map((problem) => ({ ...problem, node: self.id }))

  const groups = Map.groupBy([...ownProblems, ...reports], (problem) =>
    problemKind(problem).scope === 'machine' ? `${problem.code} ${problem.message}` : problem.code,
  )
  return rankProblems([...groups.values()].flatMap((group) => locateProblem(status, group)))
}

type Report = Problem & { readonly node: string }

/** Turns the reports of one problem into a single problem that names its machines. This machine's comes first. */
function locateProblem(status: StatusDocument, reports: readonly Report[]): Problem[] {
  const ownReports = reports.filter(({ node }) => node === status.self.id)
  const otherReports = rankProblems(reports.slice(ownReports.length))
  const [worstReport] = otherReports
  if (worstReport === undefined) return ownReports

  const names = joinNames([...new Set(otherReports.map(({ node }) => nodeName(status, node)))])
  if (ownReports.length === 0) {
    const { message, hint } = worstReport
    return [{ ...worstReport, message: `${names}: ${message}`, hint: hint && `on ${names}: ${hint}` }]
  }
  if (problemKind(worstReport).scope !== 'machine') return ownReports
  return ownReports.map((problem) => ({ ...problem, message: `${problem.message} (also on ${names})` }))
}

function toneOf(problem: Problem): Tone {
  if (problem.severity === 'info') return 'plain'
  const isSerious = hasTrait(problem, 'data-at-risk') || hasTrait(problem, 'stops-machine')
  return isSerious || problem.severity === 'error' ? 'bad' : 'warn'
}

/** Adds the tones, and sorts the worst first, then root causes before their symptoms, then the oldest first. */
const rankProblems = <P extends Problem>(problems: readonly P[]): (P & OverviewProblem)[] =>
  problems
    .map((problem) => ({ ...problem, tone: toneOf(problem) }))
    .sort(
      (a, b) =>
        byTone(a, b) ||
        // In the alphabet, "error" comes before "warning".
        compareText(a.severity, b.severity) ||
        Number(hasTrait(b, 'root-cause')) - Number(hasTrait(a, 'root-cause')) ||
        compareText(`${a.since} ${a.code}`, `${b.since} ${b.code}`),
    )
