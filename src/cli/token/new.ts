/** Implements `muster token new`. */

import { randomBytes } from 'node:crypto'
import type { Command } from 'commander'
import { encodeToken, makeToken } from '../../core/base/token.ts'
import { type Context, type JsonOption, withJson } from '../framework/context.ts'
import { UsageError } from '../framework/errors.ts'

interface NewTokenOptions extends JsonOption {
  readonly expect: string
  readonly network: string
}

const SECRET_BYTES = 32

const HELP = `
For --expect, count every machine that starts together, including agents. If more machines start than that, a network
partition of over five seconds can split them into two clusters. You can add machines once the cluster has formed.

The token is the only line on stdout. Anyone who has it can join the network. Store it in files that only root can read,
and do not pass it on a command line, where other users can see it.

Exit codes: 0 the token was printed, 2 usage error.

Examples:
  muster token new --expect 3 --network shop-12
  muster token new --expect 3 --network shop-12 > token`

export function addTokenNew(token: Command, context: Context): void {
  withJson(token.command('new'))
    .summary('generate the token for a new network')
    .description('Generates and prints the token for a new network.')
    .requiredOption('--expect <number>', 'how many machines start together, 1 to 512')
    .requiredOption('--network <name>', 'name of the network, a DNS label such as shop-12')
    .addHelpText('after', HELP)
    .action((options: NewTokenOptions) => printNewToken(options, context))
}

function printNewToken({ expect, network, json }: NewTokenOptions, context: Context): void {
  if (!/^[0-9]{1,6}$/.test(expect)) {
    throw new UsageError(
      `--expect ${JSON.stringify(expect)} is not a number`,
      'count every machine that starts together, including agents',
    )
  }

  const machineCount = Number(expect)
  const token = makeToken(new Uint8Array(randomBytes(SECRET_BYTES)), machineCount, network, null)
  const encodedToken = encodeToken(token)
  context.printSecret(json ? { token: encodedToken, expect: machineCount, network } : encodedToken)

  context.printNote('--expect must count every machine that starts together, including agents.')
  if (machineCount === 2) {
    context.printNote(
      'Two machines cannot tolerate a failure: the cluster stops if a server fails. Fault tolerance needs three machines, one of which can be small and run no apps.',
    )
  }
  context.printNote(
    'This is a secret: anyone who has the token can join the cluster. Put it into the configuration of every machine.',
  )
  context.printNote(
    'Once the cluster is formed, give new machines a token from `muster token pin`. That token can join the cluster, but cannot form a second one.',
  )
}
