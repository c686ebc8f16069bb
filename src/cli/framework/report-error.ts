/** Prints the error of a failed command. */

import { CommanderError } from 'commander'
import type { Explanation } from '../../core/base/problem.ts'
import { stackOf } from '../../host/base/as-error.ts'
import { plain } from '../terminal/plain.ts'
import type { Context } from './context.ts'
import { EXIT, UsageError } from './errors.ts'
import { type Failure, failureOf } from './failure.ts'

/** Prints the error on stderr, and with `isJson` also as JSON on stdout. Returns the exit code. */
export function reportError(error: unknown, help: string, isJson: boolean, context: Context): number {
  const failure = failureOf(withUsageError(error, help)) ?? unexpectedFailure(error)
  const { exitCode, code, message, hint, data, explanations } = failure
  const cluster = context.cluster()
  if (isJson) context.printJson({ error: { code, message, hint: withClusterOption(hint, cluster) }, ...data })
  for (const { hint: original, ...rest } of explanations)
    explain({ ...rest, hint: withClusterOption(original, cluster) }, context)
  return exitCode
}

/** Matches the commands in a hint that need `--cluster NAME` when the user addresses a remote cluster. */
const REMOTE_SUBCOMMANDS =
  /`muster (?=(?:status|history|node|rollout|lock|act (?:list|break|output)|app|volume|level|snapshot|logs|events|upgrade|operator list|token)\b)/g
/**
 * Matches error hints that tell the user to run a command on a particular machine, such as "on a server". The suggested
 * command must then use that machine's own daemon, so the CLI does not insert `--cluster NAME` into the hint.
 */
const NAMES_A_MACHINE = /\b(?:on|to) (?:a|an|the|that|one|another|this)\b[^`]*\b(?:server|machine)\b/

const withClusterOption = (hint: string, cluster: string | null): string =>
  cluster === null || NAMES_A_MACHINE.test(hint)
    ? hint
    : hint.replace(REMOTE_SUBCOMMANDS, `\`muster --cluster ${cluster} `)

function explain({ message, hint }: Explanation, { io }: Context): void {
  const [first = '', ...more] = message.split('\n').map(plain)
  const lines = [`muster: ${first}`, ...more.map((line) => `  ${line}`)]
  if (hint !== '') lines.push(`  hint: ${plain(hint)}`)
  io.stderr.write(`${lines.join('\n')}\n`)
}

function withUsageError(error: unknown, help: string): unknown {
  if (!(error instanceof CommanderError)) return error
  const message = error.message.replace(/^error: /, '').replaceAll('\n', ' ')
  return new UsageError(message, `see \`${help}\``)
}

function unexpectedFailure(error: unknown): Failure {
  const message = stackOf(error)
  const hint = 'this is a bug in muster: please report it with these lines'
  return {
    exitCode: EXIT.failed,
    code: 'MUSTER_E_UNEXPECTED',
    message,
    hint,
    data: {},
    explanations: [{ message, hint }],
  }
}
