/** Reads a network token from an argument, a file, stdin or the configuration. */

import { readToken, readTokenFile } from '../../config/cluster/network-token.ts'
import { ConfigError, type ConfigIssue, type ConfigLocation, NO_LOCATION } from '../../config/config-error.ts'
import { withoutComments } from '../../config/reading/pasted-text.ts'
import { readConfig } from '../../config.ts'
import { type HostProblem, withSeverity } from '../../core/base/problem.ts'
import type { Token } from '../../core/base/token.ts'
import type { Context } from '../framework/context.ts'
import { readAll, readLine } from '../terminal/stdin.ts'

export function tokenOfArgument(text: string, context: Context): Token {
  return parseTokenText(text, { ...NO_LOCATION, key: 'argument' }, context)
}

/** Reads a token from a file, or from stdin if `file` is `-`. */
export async function tokenOfFile(file: string, context: Context): Promise<Token> {
  if (file === '-') {
    const { stdin } = context.io
    // Read a single line from a terminal, but all input from a pipe.
    const text =
      stdin.isTTY === true
        ? await readLine(stdin, (line) => withoutComments(line) !== '')
        : await readAll(stdin)
    return parseTokenText(withoutComments(text), { ...NO_LOCATION, key: 'standard input' }, context)
  }

  const issues: ConfigIssue[] = []
  const warnings: HostProblem[] = []
  const tokenText = readTokenFile(file, NO_LOCATION, issues, warnings)
  printWarnings(warnings, context)
  if (tokenText === null) throw new ConfigError(issues)
  return parseTokenText(tokenText.text, tokenText.location, context)
}

export function configuredToken(files: readonly string[], { io }: Context): Token {
  return readConfig({ files, env: io.env, flags: {}, mayBeMember: true }).token
}

function parseTokenText(text: string, location: ConfigLocation, context: Context): Token {
  const issues: ConfigIssue[] = []
  const warnings: HostProblem[] = []
  const parsed = readToken({ text, location, isKairos: false }, null, issues, warnings)
  printWarnings(warnings, context)
  if (parsed === null) throw new ConfigError(issues)
  return parsed.token
}

function printWarnings(warnings: readonly HostProblem[], { printNote }: Context): void {
  for (const { severity, message, hint } of warnings.map(withSeverity)) {
    printNote(`${severity}: ${message} (${hint})`)
  }
}
