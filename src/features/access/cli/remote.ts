/** Holds what the access commands share: the selection of a remote cluster, and the error for outdated servers. */

import { type Command, Option } from 'commander'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError, UsageError } from '../../../cli/framework/errors.ts'
import { queryDaemon } from '../../../cli/framework/query-daemon.ts'

/** Lets a command accept --cluster. The CLI allows that flag only on commands with --socket, so add a hidden one. */
export const withRemoteCluster = (command: Command): Command =>
  command.addOption(new Option('--socket <path>').hideHelp())

export function remoteClusterName(context: Context): string {
  const name = context.cluster()
  if (name !== null) return name
  throw new UsageError(
    'this command needs a remote cluster, and none is selected',
    'put --cluster NAME before the command; `muster context add` adds a cluster. On a server, use `muster kubeconfig`',
  )
}

/** Returns the answer to a request for a tunnel or a credential, and throws if there is none. */
export async function requestAccess<T>(request: () => Promise<T>): Promise<T> {
  const reply = await queryDaemon(request)
  if (reply.kind === 'answered') return reply.value
  if (reply.kind === 'cannot-tell') throw reply.error
  throw new CliError(
    'MUSTER_E_OLDER',
    'the server runs muster 0.3.0 or older, which has no tunnels or short-lived credentials',
    'update muster on all servers. Until then, `muster kubeconfig` prints a kubeconfig for direct connections',
  )
}
