/** Defines what the catalogue in problem-table.ts says about each problem code. */

/** The severities, from the worst to the mildest. */
export const SEVERITIES = ['error', 'warning', 'info'] as const
export type Severity = (typeof SEVERITIES)[number]

export type ProblemTrait =
  /** Backups are late or unusable. The overview counts this as an error. */
  | 'data-at-risk'
  /** A machine does not work until an operator acts. The overview counts this as an error. */
  | 'stops-machine'
  /** Two clusters or plans contradict each other, which puts the cluster in the state `conflict`. */
  | 'conflict'
  /** The problem causes others. It is shown first, because the console has room for only one. */
  | 'root-cause'
  /** Too few servers work, which is normal while the cluster starts after a shutdown. */
  | 'no-quorum'
  /** This machine's own network may be at fault. The hint then points to a problem with `network-cause`. */
  | 'network-symptom'
  | 'network-cause'
  /** A program does not run, which a `noexec` mount can explain. */
  | 'binary-fails'
  /** A rollout is halted or paused, so `muster rollout status` shows the hint. */
  | 'stops-rollout'
  /**
   * A preflight check with this result keeps the cluster from forming. Either the setting cannot change later, or this
   * server would block the others.
   */
  | 'blocks-bootstrap'
  /** NAME is a workload, which the unauthenticated dashboard and the metrics must not reveal. */
  | 'private-name'

export interface ProblemKind {
  readonly summary: `${string}.`
  /** The default. The code that detects the problem overrides it only where the severity depends on the case. */
  readonly severity: Severity
  /**
   * - `machine`: the problem concerns the machine that detects it. That machine sends the alert, and the others learn
   *   of the problem from its health report.
   * - `shared`: the problem concerns the cluster, but only some members detect it. The others learn of it from health
   *   reports. It is shown once, and has one alert.
   * - `cluster`: every member detects the problem itself, so health reports omit it. It has one alert.
   */
  readonly scope: 'machine' | 'shared' | 'cluster'
  /**
   * - `if-error`: `problem.appeared` is sent once the problem has lasted for a while, if it is an error.
   * - `always`: the same at any severity.
   * - `at-once`: the event is sent without a delay, unless the severity is `info`.
   * - `own-event`: another event reports the problem, such as `quorum.lost`.
   */
  readonly alert: 'if-error' | 'always' | 'at-once' | 'own-event'
  readonly traits: readonly ProblemTrait[]
}

const withDefaults =
  (severity: Severity) =>
  (
    summary: ProblemKind['summary'],
    details?: Partial<Pick<ProblemKind, 'scope' | 'alert' | 'traits'>>,
  ): ProblemKind => ({ summary, severity, scope: 'machine', alert: 'if-error', traits: [], ...details })

export const error = withDefaults('error')
export const warning = withDefaults('warning')
export const info = withDefaults('info')
