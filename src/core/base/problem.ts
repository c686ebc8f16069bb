/** A problem is something that a person should know of, with what to do about it. */
import type { PROBLEMS } from './problem-table.ts'
import type { KubernetesKind } from './settings.ts'

export type ProblemRow = keyof typeof PROBLEMS

/**
 * The codes that a row stands for. `KIND` is k3s or k0s, and `NAME` and `PART` are any text. `CODE` stays as
 * it is, or every text with a dot would be a code: only {@link codeOfNeighbour} fills it in.
 */
type CodesOf<Row> = Row extends `KIND.${infer Rest}`
  ? `${KubernetesKind}.${Rest}`
  : Row extends `${infer Start}.${'NAME' | 'PART'}`
    ? `${Start}.${string}`
    : Row

/** If the compiler refuses a new code, add its row to problem-table.ts. */
export type ProblemCode = CodesOf<ProblemRow>

/** As a daemon or another machine reports it, whose release may have codes that this one lacks. */
export interface ReportedProblem {
  readonly code: string
  readonly severity: 'info' | 'warning' | 'error'
  /** May quote a program's output. */
  readonly message: string
  /** What to do, in muster's own words. It is redacted less strictly, so it must not quote any output. */
  readonly hint: string
}

/** As this program raises it. */
export interface HostProblem extends ReportedProblem {
  readonly code: ProblemCode
}

/** The code under which this machine shows what the machine `name` has reported. */
export const codeOfNeighbour = (code: string, name: string): ProblemCode =>
  `${code}.${name}` as CodesOf<'CODE.NAME'>
