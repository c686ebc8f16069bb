/** Implements `muster token inspect`. */

import type { Command } from 'commander'
import { TOKEN_VERSION, type Token } from '../../core/base/token.ts'
import {
  type ConfigOption,
  type Context,
  type JsonOption,
  withConfig,
  withJson,
} from '../framework/context.ts'
import { UsageError } from '../framework/errors.ts'
import { configuredToken, tokenOfArgument, tokenOfFile } from './read-token.ts'

interface InspectOptions extends ConfigOption, JsonOption {
  readonly file?: string
}

const HELP = `
Without TOKEN or --file, the command inspects the token in this machine's configuration. The secret is never shown.

Exit codes: 0 valid token, 2 invalid token, usage error or configuration error.

Examples:
  muster token inspect
  muster token inspect --file /etc/muster/token
  pass show shop-12 | muster token inspect -`

export function addTokenInspect(token: Command, context: Context): void {
  withConfig(withJson(token.command('inspect')))
    .summary('show what a token contains')
    .description(
      'Shows a token’s network name and version, how many machines form the cluster, and which cluster the token is restricted to, if any.',
    )
    .argument(
      '[token]',
      'the token, or - for stdin (prefer - or --file, because other users can see arguments)',
    )
    .option('--file <file>', 'file with the token; - is the standard input')
    .addHelpText('after', HELP)
    .action((text: string | undefined, options: InspectOptions) => inspectToken(text, options, context))
}

async function inspectToken(
  text: string | undefined,
  options: InspectOptions,
  context: Context,
): Promise<void> {
  const { version, expect, network, pin } = publicTokenFields(await readSelectedToken(text, options, context))
  if (options.json) return context.printJson({ version, expect, network, pin })
  context.print(
    [
      `network  ${network}`,
      `expect   ${expect ?? 'missing: the configuration must have it'}`,
      `pin      ${pin ?? 'none: it may form a cluster, and joins any cluster of its network'}`,
      `version  ${version}`,
    ].join('\n'),
  )
}

const publicTokenFields = ({
  expect,
  network,
  pin,
}: Token): Pick<Token, 'expect' | 'network' | 'pin'> & { readonly version: number } => ({
  version: TOKEN_VERSION,
  expect,
  network,
  pin,
})

async function readSelectedToken(
  text: string | undefined,
  options: InspectOptions,
  context: Context,
): Promise<Token> {
  if (text !== undefined && options.file !== undefined) {
    throw new UsageError(
      'there are two tokens: one was passed as an argument and one with --file',
      'pass the token in only one way',
    )
  }

  if (text !== undefined && text !== '-') {
    context.printNote(
      'warning: others can see arguments (ps): pass the token on standard input or with --file',
    )
    return tokenOfArgument(text, context)
  }

  const file = text ?? options.file
  return file === undefined ? configuredToken(options.config ?? [], context) : tokenOfFile(file, context)
}
