import type { Command as CliCommand } from 'commander'
import { type Context, type JsonOption, withJson } from '../framework/context.ts'
import { addKeySubcommands } from './allowed-keys.ts'
import { makeOperatorKey, type OperatorKey, readOperatorKey } from './operator-key.ts'

const HELP = `
Write the public key into muster.operators of a new cluster's configuration, or run \`muster operator add\` on a server.
Whoever has the file can command the cluster, so do not store it on the machines. Use it with --key FILE, or with
\`muster context add\` on your own computer.

Exit codes: 0 done, 1 it failed, 2 wrong usage. With --json {"operator"}.

Examples:
  muster operator new operator.pem
  muster node revoke rack-7 --key operator.pem --why "it was stolen"`

export function addOperator(program: CliCommand, context: Context): CliCommand {
  const operator = program
    .command('operator')
    .usage('<verb> [options]')
    .commandsGroup('Verbs:')
    .helpCommand(false)
    .summary('make and manage keys of people who command the cluster')
    .description('Keys of people. With one, they command the cluster from any machine, and from elsewhere.')
  withJson(operator.command('new'))
    .summary('make a key')
    .description('Writes a new private key into a file that only you can read, and prints its public key.')
    .argument('<file>', 'the file to write')
    .addHelpText('after', HELP)
    .action((file: string, options: JsonOption) => show(makeOperatorKey(file), options, context))
  withJson(operator.command('public'))
    .summary('print the public key of a private one')
    .description('Prints the public key that belongs to a private key.')
    .argument('<file>', 'written by `muster operator new`')
    .addHelpText('after', HELP)
    .action((file: string, options: JsonOption) => show(readOperatorKey(file), options, context))
  addKeySubcommands(operator, context)
  return operator
}

function show({ operator }: OperatorKey, { json }: JsonOption, context: Context): void {
  if (json) context.printJson({ operator })
  else context.print(operator)
}
