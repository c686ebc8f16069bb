/** Implements `muster context add`, which connects to a cluster and asks the user to trust its members. */

import { resolve } from 'node:path'
import type { Command } from 'commander'
import { readConfig } from '../../config.ts'
import { type NodeId, nodeId } from '../../core/base/ids.ts'
import { deriveKeys } from '../../core/base/token.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import { createDaemonClient } from '../../host/api/client.ts'
import { createHttpsTransport, formatMemberAddress } from '../../host/api/remote/https-client.ts'
import { lookUpSite } from '../../host/api/remote/relay-client.ts'
import { deriveSiteId } from '../../host/api/remote/site-key.ts'
import { publicKeyFromNodeId } from '../../host/state/identity/peer-id.ts'
import { type Context, collectValues, type JsonOption, withJson } from '../framework/context.ts'
import { CliError, UsageError } from '../framework/errors.ts'
import { readOperatorKey } from '../operator/operator-key.ts'
import { confirm } from '../terminal/confirm.ts'
import { sanitizeDeep, sanitizeText } from '../terminal/sanitize.ts'
import { formatTable } from '../terminal/table.ts'
import {
  type ClusterContext,
  type ClusterContexts,
  CONTEXT_NAME_PATTERN,
  changeContexts,
  RENDEZVOUS_MAX,
  readContexts,
} from './contexts-file.ts'
import { contextsPath, expandHome } from './contexts-path.ts'
import { parseMemberAddress, parseRendezvous, relayedAddresses, unnamedServers } from './member-address.ts'
import { isSameCluster, withStatus } from './remote-cluster.ts'

interface ContextAddOptions extends JsonOption {
  readonly key: string
  readonly member?: readonly string[]
  readonly rendezvous?: readonly string[]
  readonly config?: readonly string[]
  readonly replace?: true
  readonly yes?: true
}

const HELP = `
The members must enable the remote API with \`muster: {remote: {}}\`, which listens on port 7948. Generate a key on this
computer with \`muster operator new FILE\`, and authorize it with \`muster operator add\` on a server.

The command shows the member list from the first address that responds. Compare the IDs with \`muster node list\` on a
server. After you confirm, this computer trusts only those machines and the machines that they admit. In a script, pass
a trusted ID with --member instead.

For a site behind NAT, pass --rendezvous, and a server's ID with --member. Addresses are then optional. Or pass
the site's configuration file with --config: the command then trusts the servers that have its token, and needs no ID.

Exit codes: 0 success, 1 failed or cancelled, 2 usage error, 3 cluster unreachable.

Examples:
  muster context add shop-12 192.0.2.11 192.0.2.12 --key ~/.config/muster/me.pem
  muster context add shop-12 shop-12.example:443 --key me.pem --member 12D3KooW…
  muster context add shop-12 --rendezvous rendezvous.example --key me.pem --member 12D3KooW…
  muster context add shop-12 --config shop-12.yaml --key me.pem`

export function addContextAdd(group: Command, context: Context): void {
  withJson(group.command('add'))
    .argument('<name>', 'your name for the cluster')
    .argument('[address...]', 'HOST or HOST:PORT of a member; give several in case one is down')
    .summary('add a cluster')
    .description('Registers a cluster for use with `muster --cluster NAME`.')
    .requiredOption('--key <file>', 'the file with your private key')
    .option('--member <id>', 'trust this machine without asking; can be repeated', collectValues)
    .option(
      '--rendezvous <address>',
      'a host in the cluster’s `remote.rendezvous`; can be repeated',
      collectValues,
    )
    .option(
      '--config <file>',
      'the site’s configuration, with its token and rendezvous; can be repeated',
      collectValues,
    )
    .option('--replace', 'use the name even if it belongs to another cluster, or to an earlier installation')
    .option('--yes', 'skip the confirmation prompt')
    .addHelpText('after', HELP)
    .action(async (name: string, addresses: string[], options: ContextAddOptions) =>
      addClusterContext(name, addresses, await withConfiguredSite(name, options, context), context),
    )
}

/** For --config, fills in --rendezvous from the files, and --member with the servers that have their token. */
async function withConfiguredSite(
  name: string,
  options: ContextAddOptions,
  { io }: Context,
): Promise<ContextAddOptions> {
  if (options.config === undefined) return options
  const { token, remote } = readConfig({ files: options.config, env: {}, flags: {}, isForOthers: true })
  const rendezvous = options.rendezvous ?? remote.rendezvous.map(formatMemberAddress)
  if (rendezvous.length === 0) {
    throw new UsageError(
      'the configuration has no `remote.rendezvous` at which to find the site',
      'add --rendezvous, or pass a member’s address instead of --config',
    )
  }

  const memberIds =
    options.member ??
    (await lookUpSite(
      name,
      deriveSiteId(deriveKeys(token).psk.reveal()),
      rendezvous.map((address) => ({ ...parseRendezvous(address), outbound: io.env })),
      await readOperatorKey(expandHome(options.key)).credentials(),
    ))
  return { ...options, rendezvous, member: memberIds }
}

async function addClusterContext(
  name: string,
  addressArgs: readonly string[],
  options: ContextAddOptions,
  context: Context,
): Promise<void> {
  if (!CONTEXT_NAME_PATTERN.test(name)) {
    throw new UsageError(
      `${JSON.stringify(name)} is not a valid name`,
      'use up to 64 characters from A-Z, a-z, 0-9, ., _ and -',
    )
  }

  const addresses = addressArgs.map(parseMemberAddress)
  const rendezvous = (options.rendezvous ?? []).map(parseRendezvous)
  validateAddressOptions(addressArgs, options)
  const shouldPrompt = options.yes !== true && options.member === undefined
  const keyFile = resolve(expandHome(options.key))
  const key = readOperatorKey(keyFile)

  let responder: { readonly id: NodeId; readonly address: string } | null = null
  const client = createDaemonClient(
    createHttpsTransport({
      name,
      credentials: key.credentials(),
      outbound: context.io.env,
      addresses: () => [...addresses, ...relayedAddresses(rendezvous, unnamedServers(options.member ?? []))],
      isMember: (id) => options.member?.includes(id) ?? true,
      isServer: () => true,
      onReached: (address, id) => {
        responder = { id, address: formatMemberAddress(address) }
      },
    }),
  )

  const status = await client.status()
  const { id, address } = responder ?? { id: '', address: '' }
  if (status.cluster.id === null || !status.nodes.some((node) => node.id === id && node.role !== 'pending')) {
    throw new CliError(
      'MUSTER_E_NOT_FOUNDED',
      `${address} is not in a cluster yet`,
      'try again when `muster status` on that machine shows that the cluster has formed',
    )
  }

  const site: ClusterContext = withStatus(
    {
      addresses: addresses.map(formatMemberAddress),
      ...(rendezvous.length > 0 && { rendezvous: rendezvous.map(formatMemberAddress) }),
      key: keyFile,
      network: status.cluster.network,
      shared: null,
      members: {},
      reached: address,
      seen: null,
    },
    status,
    context.io.now(),
  )

  const path = contextsPath(context.io)
  // Refuse before the prompt, and check again while the file is locked.
  entryToSave(name, site, readContexts(path), options)
  if (!options.json) context.print(membersTable(status, id, site.reached ?? address))
  if (shouldPrompt && context.io.stdin.isTTY !== true) {
    throw new UsageError(
      'this command requires confirmation, but there is no terminal to prompt on',
      `check that the machine’s console shows the same node ID, then add --member ${id}. To skip this check, add --yes`,
    )
  }
  if (shouldPrompt) {
    await confirm(
      `From now on you trust these machines as ${name}, and those that they let join.`,
      context.io,
    )
  }

  await changeContexts(path, (saved) => ({
    sites: new Map([[name, entryToSave(name, site, saved, options)]]),
  }))
  if (options.json) context.printJson({ ok: true, name, ...site })
  else context.print(sanitizeText(`added: try \`muster --cluster ${name} status\``))
}

/** Returns the entry to save. Throws if the name belongs to another cluster (rule 24 of docs/protocol.md). */
function entryToSave(
  name: string,
  site: ClusterContext,
  { byName: contexts, invalidEntries }: ClusterContexts,
  { replace }: ContextAddOptions,
): ClusterContext {
  const saved = contexts.get(name)
  if (saved === undefined ? !invalidEntries.has(name) : isSameCluster(saved, site)) return site
  if (replace) return { rendezvous: undefined, site: undefined, ...site }
  throw new CliError(
    'MUSTER_E_REFUSED',
    saved === undefined
      ? `${name} already has an entry, which is invalid and may belong to another cluster`
      : `${name} already names another cluster (network ${saved.network ?? 'unknown'}), which shares no machine with this one (network ${site.network})`,
    'check the address and --member, or choose another name. If the cluster was reinstalled, add --replace',
  )
}

function validateAddressOptions(
  addresses: readonly string[],
  { rendezvous = [], member = [] }: ContextAddOptions,
): void {
  if (rendezvous.length > RENDEZVOUS_MAX) {
    throw new UsageError(
      `--rendezvous can be given at most ${RENDEZVOUS_MAX} times`,
      'pass only the rendezvous servers that the cluster lists in its `remote.rendezvous` setting',
    )
  }
  if (addresses.length + rendezvous.length === 0) {
    throw new UsageError(
      'the address of a cluster member to connect to is missing',
      'add HOST or HOST:PORT, or --rendezvous for a site behind NAT',
    )
  }
  const hasInvalidId = member.some((id) => publicKeyFromNodeId(nodeId(id)) === null)
  if (rendezvous.length > 0 && (hasInvalidId || addresses.length + member.length === 0)) {
    throw new UsageError(
      '--rendezvous needs the complete ID of a cluster server to connect to, which begins with 12D3KooW',
      'add --member ID; `muster node list --json` shows the IDs. Or pass the site’s configuration with --config',
    )
  }
}

function membersTable({ cluster, nodes }: StatusDocument, id: string, address: string): string {
  const rows = nodes
    .filter(({ role }) => role !== 'pending')
    .map((node) =>
      sanitizeDeep([node.name, node.role, node.id, node.id === id ? `answers at ${address}` : '']),
    )
  return [
    sanitizeText(`Network ${cluster.network}, cluster ${cluster.id?.slice(0, 12)}:`),
    ...formatTable(['name', 'role', 'id', ''], rows),
  ].join('\n')
}
