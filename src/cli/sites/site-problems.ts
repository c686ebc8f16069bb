/** Combines a cluster's status and health into the problems that `muster sites` shows. */
import { hasTrait } from '../../core/base/problem.ts'
import { type ClusterHealth, isAppDown, problemsOfOtherMachines } from '../../core/status/health.ts'
import { hasKubernetes, type StatusDocument, type StatusProblem } from '../../core/status/status.ts'

export type SiteProblem = Pick<StatusProblem, 'severity' | 'message' | 'hint'>

/** Returns the problems that need action, worst first. Data at risk counts as an error. */
export function siteProblems(
  name: string,
  status: StatusDocument,
  health: ClusterHealth | null,
): SiteProblem[] {
  const unreportedBackupProblems = (health?.backupProblems ?? []).filter(({ code }) =>
    status.problems.every((problem) => problem.code !== code),
  )
  const reportedProblems = [
    ...status.problems,
    ...unreportedBackupProblems,
    ...problemsOfOtherMachines(status, health),
  ].flatMap(({ code, severity, message, hint }): SiteProblem | [] =>
    severity === 'info'
      ? []
      : { severity: hasTrait({ code }, 'data-at-risk') ? 'error' : severity, message, hint },
  )

  const hint = `see \`muster --cluster ${name} status\``
  const appProblems = (health?.apps ?? [])
    .filter((app) => isAppDown(app) || app.isCrashing)
    .map(
      ({ namespace, name: app, why: reason, isStarting, isCrashing }): SiteProblem => ({
        severity: isStarting ? 'warning' : 'error',
        message: `the app ${namespace}/${app} is ${isCrashing ? 'crashing' : 'down'}${reason === null ? '' : `: ${reason}`}`,
        hint,
      }),
    )
  const unknownAppsProblems: SiteProblem[] =
    hasKubernetes(status) && health?.apps == null
      ? [{ severity: 'warning', message: 'the state of the apps is unknown', hint }]
      : []

  return [...appProblems, ...reportedProblems, ...unknownAppsProblems].toSorted(
    (a, b) => Number(b.severity === 'error') - Number(a.severity === 'error'),
  )
}

/** Whether an error code means that the key or the context is at fault, and not the site or the network. */
export const isNoAccess = (code: string): boolean =>
  /^MUSTER_E_(API_KEY|API_RIGHT|OPERATOR_KEY|CONTEXTS)$/.test(code)
