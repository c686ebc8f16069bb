/** Registers `muster operator`, and implements its subcommands for key files. */

import type { Command as CliCommand } from 'commander'
import { type Context, type JsonOption, withJson } from '../framework/context.ts'
import { HELP_GROUPS } from '../framework/help-groups.ts'
import { addKeySubcommands } from './allowed-keys.ts'
import { makeOperatorKey, type OperatorKey, readOperatorKey } from './operator-key.ts'

const HELP = `
To authorize a key, add its public key to muster.operators in a new cluster's configuration, or run \`muster operator
add\` on a server. Use the private key with --key FILE or \`muster context add\`. Anyone who has the private key can
manage the cluster, so do not store it on the cluster's machines.

Exit codes: 0 success, 1 failure, 2 usage error. JSON output: {"operator"}.

Examples:
  muster operator new operator.pem
  muster node revoke rack-7 --key operator.pem --why "it was stolen"`

export function addOperator(program: CliCommand, context: Context): CliCommand {
  const operator = program
    .command('operator')
    .usage('<command> [options]')
    .helpCommand(false)
    .helpGroup(HELP_GROUPS.access)
    .summary('create and authorize operator keys')
    .description('Manages operator keys, which let you manage the cluster from any member or remotely.')
  withJson(operator.command('new'))
    .summary('generate an operator key')
    .description('Writes a new private key into a file that only you can read, and prints its public key.')
    .argument('<file>', 'the file to write')
    .addHelpText('after', HELP)
    .action((file: string, options: JsonOption) => printPublicKey(makeOperatorKey(file), options, context))
  withJson(operator.command('public'))
    .summary('print the public key for a private key')
    .description('Prints the public key that belongs to a private key.')
    .argument('<file>', 'a private key file from `muster operator new`')
    .addHelpText('after', HELP)
    .action((file: string, options: JsonOption) => printPublicKey(readOperatorKey(file), options, context))
  addKeySubcommands(operator, context)
  return operator
}

function printPublicKey({ operator }: OperatorKey, { json }: JsonOption, context: Context): void {
  if (json) context.printJson({ operator })
  else context.print(operator)
}
