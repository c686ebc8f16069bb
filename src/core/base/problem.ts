/** Defines problems: conditions that muster reports to the operator, each with a hint on how to fix it. */
import type { ProblemKind, ProblemTrait, Severity } from './problem-kind.ts'
import { PROBLEMS } from './problem-table.ts'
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
  /** Overrides the catalogue's severity. Read it with `severityOf`. */
  readonly severity?: Severity | undefined
  /** What is wrong. The text may quote another program's output. */
  readonly message: string
  /** How to fix the problem. Hints are redacted less strictly, so they must not quote program output. */
  readonly hint: string
  /** The commands of a hint that consists only of commands to run as root. `muster doctor` prints one per line. */
  readonly commands?: readonly string[] | undefined
  /** The other machines that a firewall or mesh problem concerns. */
  readonly machines?: readonly string[] | undefined
  /** Set if the problem is etcd's NOSPACE alarm. A full disk has the same code. */
  readonly isSpaceAlarm?: boolean | undefined
}

/** A problem raised by this process. Its code must be listed in the problem table. */
export interface HostProblem extends ReportedProblem {
  readonly code: ProblemCode
}

/** Returns the catalogue's row for a code. A code of another release gets `CODE.NAME`, which has no special handling. */
export function problemRow(code: string): ProblemRow {
  const [area, topic] = code.split('.')
  const candidates = [code, code.replace(/^k[03]s\./, 'KIND.'), `${area}.${topic}.NAME`, `${area}.PART`]
  return candidates.find((row): row is ProblemRow => Object.hasOwn(PROBLEMS, row)) ?? 'CODE.NAME'
}

type Coded = Pick<ReportedProblem, 'code' | 'severity'>

export const problemKind = ({ code }: Coded): ProblemKind => PROBLEMS[problemRow(code)]

export const severityOf = (problem: Coded): Severity => problem.severity ?? problemKind(problem).severity

export const isError = (problem: Coded): boolean => severityOf(problem) === 'error'

export const hasTrait = (problem: Coded, trait: ProblemTrait): boolean =>
  problemKind(problem).traits.includes(trait)

/** Returns the code that anyone may see. It has the word NAME in place of a private name. */
export const publicCode = (problem: Coded): string =>
  hasTrait(problem, 'private-name') ? problemRow(problem.code) : problem.code

/** Fills in the severity, which JSON output always has. */
export const withSeverity = <Problem extends Coded>(problem: Problem): Problem & { severity: Severity } => ({
  ...problem,
  severity: severityOf(problem),
})

/** Builds the code under which this machine displays a problem reported by the machine `name`. */
export const peerProblemCode = (code: string, name: string): ProblemCode =>
  `${code}.${name}` as CodesOf<'CODE.NAME'>
