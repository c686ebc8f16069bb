/** Defines problems: conditions that muster reports to the operator, each with a hint on how to fix it. */
import type { PROBLEMS } from './problem-table.ts'
import type { KubernetesKind } from './settings.ts'

export type ProblemRow = keyof typeof PROBLEMS

/**
 * Expands the placeholders in a problem code at the type level: `KIND.x` becomes `k3s.x` or `k0s.x`, and a final `NAME`
 * or `PART` becomes any string. `CODE` is not expanded, because the type would then accept any dotted string.
 */
type CodesOf<Row> = Row extends `KIND.${infer Rest}`
  ? `${KubernetesKind}.${Rest}`
  : Row extends `${infer Start}.${'NAME' | 'PART'}`
    ? `${Start}.${string}`
    : Row

/** A problem code that is listed in problem-table.ts. Add a row there before you use a new code. */
export type ProblemCode = CodesOf<ProblemRow>

/** What is wrong, and how to fix it. */
export interface Explanation {
  readonly message: string
  readonly hint: string
}

/** A problem received from a daemon or a peer. The code is any string, because the sender may be newer. */
export interface ReportedProblem {
  readonly code: string
  readonly severity: 'info' | 'warning' | 'error'
  /** What is wrong. The text may quote another program's output. */
  readonly message: string
  /** How to fix the problem. Hints are redacted less strictly, so they must not quote program output. */
  readonly hint: string
  /** The commands of a hint that consists only of commands to run as root. `muster doctor` prints one per line. */
  readonly commands?: readonly string[] | undefined
  /** The other machines that a firewall or mesh problem concerns. Releases up to 0.5.0 omit it. */
  readonly machines?: readonly string[] | undefined
  /** Set if the problem is etcd's NOSPACE alarm. A full disk has the same code. */
  readonly isSpaceAlarm?: boolean | undefined
}

/** A problem raised by this process. Its code must be listed in the problem table. */
export interface HostProblem extends ReportedProblem {
  readonly code: ProblemCode
}

/** Whether the problem causes others. It is shown before them, because the console has room for only one. */
export const isRootCause = ({ code }: ReportedProblem): boolean =>
  code === 'token.other-cluster' || code === 'cluster.servers-wiped'

/** Builds the code under which this machine displays a problem reported by the machine `name`. */
export const peerProblemCode = (code: string, name: string): ProblemCode =>
  `${code}.${name}` as CodesOf<'CODE.NAME'>
