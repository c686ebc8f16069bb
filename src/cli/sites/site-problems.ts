/** Reduces the overview of a cluster to the problems that `muster sites` shows. */
import type { Overview } from '../../core/status/overview/overview.ts'
import { byTone } from '../../core/status/overview/tone.ts'
import type { StatusProblem } from '../../core/status/status.ts'

export type SiteProblem = Pick<StatusProblem, 'severity' | 'message' | 'hint'>

/** Returns the problems and observations that need action, worst first. */
export function siteProblems(name: string, { problems, observations }: Overview): SiteProblem[] {
  const hint = `see \`muster --cluster ${name} status\``
  return [
    ...problems,
    ...observations.map(({ label, text, tone }) => ({ tone, message: `${label}: ${text}`, hint })),
  ]
    .filter(({ tone }) => tone !== 'plain')
    .sort(byTone)
    .map(({ tone, message, hint }) => ({ severity: tone === 'bad' ? 'error' : 'warning', message, hint }))
}

/** Whether an error code means that the key or the context is at fault, and not the site or the network. */
export const isNoAccess = (code: string): boolean =>
  /^MUSTER_E_(API_KEY|API_RIGHT|OPERATOR_KEY|CONTEXTS)$/.test(code)
