/** Prints the error of a failed command. */

import { CommanderError } from 'commander'
import type { Explanation } from '../../core/base/problem.ts'
import { stackOf } from '../../host/base/as-error.ts'
import { sanitizeText } from '../terminal/sanitize.ts'
import { withClusterOption } from './cluster-hints.ts'
import type { Context } from './context.ts'
import { EXIT, UsageError } from './errors.ts'
import { type Failure, toFailure } from './failure.ts'

/** Prints the error on stderr, and with `isJson` also as JSON on stdout. Returns the exit code. */
export function reportError(error: unknown, helpCommand: string, isJson: boolean, context: Context): number {
  const failure = toFailure(withUsageError(error, helpCommand)) ?? unexpectedFailure(error)
  const { exitCode, code, message, hint, data, explanations } = failure
  const cluster = context.cluster()
  if (isJson) context.printJson({ error: { code, message, hint: withClusterOption(hint, cluster) }, ...data })
  for (const explanation of explanations) printExplanation(explanation, context)
  return exitCode
}

function printExplanation({ message, hint }: Explanation, { io, cluster }: Context): void {
  const [firstLine = '', ...otherLines] = message.split('\n').map(sanitizeText)
  const lines = [`muster: ${firstLine}`, ...otherLines.map((line) => `  ${line}`)]
  if (hint !== '') lines.push(`  hint: ${sanitizeText(hint)}`)
  io.stderr.write(`${withClusterOption(lines.join('\n'), cluster())}\n`)
}

function withUsageError(error: unknown, helpCommand: string): unknown {
  if (!(error instanceof CommanderError)) return error
  const message = error.message.replace(/^error: /, '').replaceAll('\n', ' ')
  return new UsageError(message, `see \`${helpCommand}\``)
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
