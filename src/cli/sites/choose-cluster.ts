/**
 * Selects the cluster that a command addresses. The order of precedence is `--cluster` or `--socket`, MUSTER_CLUSTER,
 * MUSTER_SOCKET, `muster context use`, and finally the local daemon.
 */

import { existsSync } from 'node:fs'
import type { Command } from 'commander'
import { shellQuotedIfNeeded } from '../../core/base/shell-quoted.ts'
import { commandPathOf } from '../framework/command-path.ts'
import type { Context, SocketOption } from '../framework/context.ts'
import { didYouMeanHint } from '../framework/did-you-mean.ts'
import { CliError, UsageError } from '../framework/errors.ts'
import type { ClusterContext } from './contexts-file.ts'
import { existingContextsPath } from './contexts-path.ts'

/**
 * The commands that work only on the local machine. The value says whether the command runs while the user has selected
 * a remote cluster as the default. `always` runs it locally anyway. `never` refuses it, because the user may expect it
 * to act on a remote machine.
 */
const LOCAL_SUBCOMMANDS: Readonly<Record<string, 'always' | 'never'>> = {
  up: 'always',
  doctor: 'always',
  adopt: 'never',
  reset: 'never',
  run: 'never',
  'bundle load': 'never',
  'bundle fetch': 'never',
}

export async function chooseCluster(
  command: Command,
  clusterOption: string | undefined,
  context: Context,
): Promise<void> {
  const commandPath = commandPathOf(command)
  const usesDaemon = command.options.some(({ long }) => long === '--socket')
  const { socket } = command.opts<SocketOption>()
  const { env } = context.io
  // Unlike plain `muster run`, `muster run --all` also works remotely.
  const localOnlyRule = command.getOptionValue('all') === true ? undefined : LOCAL_SUBCOMMANDS[commandPath]

  if (clusterOption !== undefined && (!usesDaemon || localOnlyRule !== undefined)) {
    throw new UsageError(
      `\`muster ${commandPath}\` only works on the machine where you type it, not with --cluster`,
      'omit --cluster, or log in to the machine where the command should run',
    )
  }
  if (clusterOption !== undefined && socket !== undefined) {
    throw new UsageError(
      '--cluster and --socket cannot be used together',
      'specify only one of these options',
    )
  }

  if (usesDaemon) context.useLocalDaemon(command.opts())
  if (!usesDaemon || socket !== undefined || localOnlyRule === 'always') return

  const requestedCluster = clusterOption ?? (env.MUSTER_CLUSTER || undefined)
  if (requestedCluster === undefined && env.MUSTER_SOCKET) return
  const file = existingContextsPath(context.io)
  if (requestedCluster === undefined && !existsSync(file)) return

  // Import the contexts.yaml reader only here, so that commands for the local daemon do not load the YAML parser.
  const { CONTEXT_NAME_PATTERN, readContexts } = await import('./contexts-file.ts')
  const { byName: contexts, current, invalidEntries } = readContexts(file)
  const name = requestedCluster ?? current
  if (name === null) return

  if (localOnlyRule === 'never') {
    throw new UsageError(
      `\`muster ${commandPath}\` only works on the machine where you type it, but the remote cluster ${name} is selected`,
      clusterOption === undefined && env.MUSTER_CLUSTER
        ? 'log in to the target machine; to run the command locally, unset MUSTER_CLUSTER'
        : 'log in to the target machine; to run the command locally, first run `muster context use` without a name',
    )
  }

  const site = contexts.get(name)
  if (site === undefined) {
    // The requested cluster was not found. If an entry in contexts.yaml was skipped because of its invalid name, report
    // that error instead of "no such cluster", because the user may have meant that entry.
    const [misnamedEntry] = [...invalidEntries].filter(([entryName]) => !CONTEXT_NAME_PATTERN.test(entryName))
    throw (
      invalidEntries.get(name) ??
      misnamedEntry?.[1] ??
      new UsageError(
        `your list of remote clusters in ${file} has no cluster ${name}`,
        contexts.size === 0
          ? '`muster context add NAME ADDRESS --key FILE` adds a cluster'
          : didYouMeanHint(name, [...contexts.keys()], 'clusters'),
      )
    )
  }

  requireTrustedMembers(name, site)
  const { connectRemoteCluster } = await import('./remote-cluster.ts')
  context.useRemoteCluster(connectRemoteCluster(name, site, file, context.printNote, context.io.env))
}

/**
 * The CLI connects only to machines that it trusts. Throws if contexts.yaml lists none for this cluster, and they
 * cannot be looked up at a rendezvous server either.
 */
function requireTrustedMembers(name: string, site: ClusterContext): void {
  const canLookUpMembers = site.site && site.rendezvous?.length
  if (Object.keys(site.members).length > 0 || canLookUpMembers) return

  const addCommand = [
    'muster context add',
    name,
    ...site.addresses.map(shellQuotedIfNeeded),
    '--key',
    shellQuotedIfNeeded(site.key),
  ]
  if (site.rendezvous?.length) {
    addCommand.push(
      ...site.rendezvous.map((address) => `--rendezvous ${shellQuotedIfNeeded(address)}`),
      '--member ID',
    )
  }

  throw new CliError(
    'MUSTER_E_NOT_REACHED',
    `cannot connect to the cluster ${name}, because none of its machines is registered on this computer yet`,
    `\`muster image serve\` registers the machines that it installs. If the machines are already running, run \`${addCommand.join(' ')}\``,
  )
}
