/** Prints the error of a failed command. */

import { CommanderError } from 'commander'
import type { Explanation } from '../../core/base/problem.ts'
import { stackOf } from '../../host/base/as-error.ts'
import { plain } from '../terminal/plain.ts'
import { withClusterOption } from './cluster-hints.ts'
import type { Context } from './context.ts'
import { EXIT, UsageError } from './errors.ts'
import { type Failure, failureOf } from './failure.ts'

/** Prints the error on stderr, and with `isJson` also as JSON on stdout. Returns the exit code. */
export function reportError(error: unknown, help: string, isJson: boolean, context: Context): number {
  const failure = failureOf(withUsageError(error, help)) ?? unexpectedFailure(error)
  const { exitCode, code, message, hint, data, explanations } = failure
  const cluster = context.cluster()
  if (isJson) context.printJson({ error: { code, message, hint: withClusterOption(hint, cluster) }, ...data })
  for (const each of explanations) explain(each, context)
  return exitCode
}

function explain({ message, hint }: Explanation, { io, cluster }: Context): void {
  const [first = '', ...more] = message.split('\n').map(plain)
  const lines = [`muster: ${first}`, ...more.map((line) => `  ${line}`)]
  if (hint !== '') lines.push(`  hint: ${plain(hint)}`)
  io.stderr.write(`${withClusterOption(lines.join('\n'), cluster())}\n`)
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
