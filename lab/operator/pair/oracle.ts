/** Checks rules 23 to 25 of docs/protocol.md, by comparing both clusters before and after concurrent commands. */
import { ABSENT, type Action, type ClusterName } from './rounds.ts'

/** The value of each setting, key, app and context, under names such as `shop app till`. */
export type Objects = Readonly<Record<string, string>>

/** The value of an app whose objects are deleted, but whose name is still listed. */
export const EMPTIED = 'emptied'

export interface Outcome extends Action {
  readonly exitCode: number
  readonly output: string
  readonly wasInterrupted: boolean
}

const objectOf = ({ cluster, effect, mode }: Action): string | null =>
  effect === undefined || mode === 'dry run' || mode === 'decline' ? null : `${cluster} ${effect.object}`

const isAppCommand = ({ line }: Action): boolean => line.startsWith('app ')

export function violations(before: Objects, outcomes: readonly Outcome[], after: Objects): string[] {
  const names = new Set([
    ...Object.keys({ ...before, ...after }),
    ...outcomes.flatMap((each) => objectOf(each) ?? []),
  ])
  const wrongValues = [...names].flatMap((name) => {
    const writers = outcomes.filter((each) => objectOf(each) === name)
    const allowed = allowedValues(before[name] ?? ABSENT, writers)
    const value = after[name] ?? ABSENT
    const rule = writers.length > 0 ? 23 : value === ABSENT ? 25 : 24
    return allowed.includes(value) ? [] : `rule ${rule}: ${name} is ${value}, not ${allowed.join(' or ')}`
  })
  const wrongAnswers = outcomes.flatMap((each) =>
    [...exitCodeErrors(each), ...namingErrors(each.output, each.cluster)].map(
      (error) => `${error}: ${each.line}`,
    ),
  )
  return [...wrongValues, ...wrongAnswers]
}

function allowedValues(before: string, writers: readonly Outcome[]): string[] {
  const written = writers.flatMap((each) => {
    const values = each.effect?.values ?? []
    if (each.exitCode === 0) return values
    // An app command also fails if another one replaces its result while it waits for Kubernetes.
    if (!each.wasInterrupted && !(isAppCommand(each) && writers.length > 1)) return []
    return each.line.startsWith('app remove') ? [...values, EMPTIED] : values
  })
  return writers.some(({ exitCode }) => exitCode === 0) ? written : [before, ...written]
}

function exitCodeErrors(outcome: Outcome): string[] {
  const { effect, exitCode, mode, output, wasInterrupted } = outcome
  if (output.includes('bug in muster')) return ['the command crashed']
  if (effect === undefined) return exitCode === 0 ? ['rule 25: a mistake was accepted'] : []
  // An app command may refuse safely, for example while Kubernetes is slow. Other commands retry after a conflict.
  const mayFail = wasInterrupted || mode === 'decline' || isAppCommand(outcome)
  return exitCode === 0 || mayFail ? [] : ['rule 11: a valid command was refused']
}

function namingErrors(output: string, cluster: ClusterName): string[] {
  const prompts = output.split('\n').filter((line) => line.includes('/N]'))
  const hints =
    output.match(/`muster (status|history|app|node|rollout|config (set|apply)|operator list)[^`]*`/g) ?? []
  return [
    ...prompts
      .filter((line) => !line.includes(cluster))
      .map(() => 'rule 24: a prompt does not name the cluster'),
    ...hints.map((hint) => `rule 24: the hint ${hint} lacks --cluster`),
  ]
}
