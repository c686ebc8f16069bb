/** Implements `muster token pin`, which binds a token to an existing cluster. */

import type { Command } from 'commander'
import { encodeToken, parseToken, pinToken, type Token } from '../../core/base/token.ts'
import {
  type ConfigOption,
  type Context,
  type JsonOption,
  type SocketOption,
  withConfig,
  withJson,
  withSocket,
} from '../framework/context.ts'
import { CliError } from '../framework/errors.ts'
import { describeForeignCluster } from '../framework/foreign-token.ts'
import { configuredToken, tokenOfFile } from './read-token.ts'

interface PinOptions extends ConfigOption, JsonOption, SocketOption {
  readonly tokenFile?: string
  readonly genesis?: string
}

const HELP = `
Without --token-file, the command uses the network's current token, from the last rotation or from this machine's
configuration. Pinning prevents mistakes but is not a security boundary, because a pinned token still contains the
secret.

Exit codes: 0 the token was printed, 1 there is no cluster yet, or the token is pinned to another cluster,
2 usage or configuration error, 3 daemon unreachable and no --genesis was given.

Examples:
  muster token pin
  muster token pin --token-file /etc/muster/token --genesis "$(muster status --json | jq -r .cluster.id)"`

export function addTokenPin(token: Command, context: Context): void {
  withSocket(withConfig(withJson(token.command('pin'))))
    .summary('print the token for machines that join later')
    .description(
      'Prints a token that can only join this cluster, and never forms a new one. Use it for machines that you add after the cluster has formed.',
    )
    .option('--token-file <file>', 'file with the token; - is the standard input')
    .option('--genesis <id>', "the cluster's ID (default: that of the daemon's cluster)")
    .addHelpText('after', HELP)
    .action((options: PinOptions) => printPinnedToken(options, context))
}

async function printPinnedToken(options: PinOptions, context: Context): Promise<void> {
  const { tokenFile } = options
  const token =
    tokenFile === undefined ? await readCurrentToken(options, context) : await tokenOfFile(tokenFile, context)
  const genesis = options.genesis ?? (await fetchClusterId(options, token, context))

  const pinnedToken = pinToken(token, genesis)
  if (token.pin !== null && token.pin !== pinnedToken.pin) {
    throw new CliError(
      'MUSTER_E_PINNED',
      `the token is pinned to another cluster, ${token.pin}, so it can join only that cluster`,
      'use the network’s original, unpinned token',
    )
  }

  const encodedToken = encodeToken(pinnedToken)
  const { expect, network, pin } = pinnedToken
  context.printSecret(options.json ? { token: encodedToken, expect, network, pin } : encodedToken)
  context.printNote(
    `This is a secret. The token can only join cluster ${genesis.slice(0, 12)} of ${token.network}.`,
  )
}

/**
 * Returns the current network token. Without --genesis, the daemon is asked first, because the configuration file still
 * contains the old token after a token rotation.
 */
async function readCurrentToken(options: PinOptions, context: Context): Promise<Token> {
  if (options.genesis === undefined) {
    const { generation, token } = await context.connect(options).networkToken()
    if (token !== null) return parseToken(token)
    if (generation > 0) {
      throw new CliError(
        'MUSTER_E_REFUSED',
        'the token was rotated, and this machine does not know the new token',
        'run the command on a server of the cluster',
      )
    }
    if (context.cluster() !== null) {
      throw new CliError(
        'MUSTER_E_REFUSED',
        'the daemon cannot provide the token remotely: until the first `muster token rotate`, the token is stored only in the machines’ configuration files',
        'run the command on a machine of the cluster, or use --token-file',
      )
    }
  }

  return configuredToken(options.config ?? [], context)
}

async function fetchClusterId(options: PinOptions, token: Token, context: Context): Promise<string> {
  const { cluster } = await context.connect(options).status()
  // Check that the token belongs to the daemon's network. Ignore which cluster ID the token is pinned to, because the
  // caller checks that and reports a more specific error.
  const foreignClusterName = describeForeignCluster(
    { token: { ...token, pin: null }, truncatedTokens: [] },
    cluster,
  )
  if (foreignClusterName !== null) {
    throw new CliError(
      'MUSTER_E_PINNED',
      `the daemon belongs to the network ${cluster.network}, but the token belongs to ${foreignClusterName}`,
      'pass the token of the daemon’s network, or use --genesis to specify the ID of the cluster that the token should join',
    )
  }

  if (cluster.id !== null) return cluster.id
  throw new CliError(
    'MUSTER_E_NOT_FOUNDED',
    'there is no cluster yet to pin the token to',
    'wait for the cluster with `muster status --wait ready`, or specify the cluster ID with --genesis',
  )
}
