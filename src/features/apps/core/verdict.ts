/** Judges an app. The status, `app list`, `--wait`, the history and fleet waves only translate this verdict. */

export interface ApplyState {
  readonly state: 'applied' | 'pending' | 'refused'
}

interface Finding {
  readonly reason: string
  readonly isFinal?: boolean | undefined
}

/** What a server has found in Kubernetes. The status shows the same findings for each workload and Job. */
export interface AppFindings {
  readonly blockers: readonly Finding[]
  readonly failingCronJobs?: readonly (Finding & { readonly name: string })[] | undefined
  readonly isUnknown: boolean
  readonly isUnreadable?: boolean | undefined
}

export type AppVerdict =
  /** Kubernetes has not applied the version. */
  | 'refused'
  | 'pending'
  /** No server can tell now, but a retry may succeed. */
  | 'unknown'
  /** A Job has failed, so waiting does not help. */
  | 'failed'
  | 'not-ready'
  /** The version is in effect, but a CronJob fails. */
  | 'failing'
  /** The app has custom resources and no pods, so muster cannot check it. */
  | 'unchecked'
  | 'ready'

/** The reasons begin with the one that has decided the verdict. */
export function judgeApp(
  { state }: ApplyState,
  findings: AppFindings | undefined,
): { readonly verdict: AppVerdict; readonly reasons: readonly string[] } {
  const { blockers = [], failingCronJobs = [] } = findings ?? {}
  const reasons = [
    ...blockers
      .toSorted((a, b) => Number(b.isFinal ?? 0) - Number(a.isFinal ?? 0))
      .map(({ reason }) => reason),
    ...failingCronJobs.map(({ name, reason }) => `CronJob ${name}: ${reason}`),
  ]

  if (state !== 'applied') return { verdict: state, reasons }
  if (blockers.some(({ isFinal }) => isFinal)) return { verdict: 'failed', reasons }
  if (blockers.length > 0) return { verdict: 'not-ready', reasons }
  if (findings === undefined || findings.isUnreadable) return { verdict: 'unknown', reasons }
  if (failingCronJobs.length > 0) return { verdict: 'failing', reasons }
  return { verdict: findings.isUnknown ? 'unchecked' : 'ready', reasons }
}
