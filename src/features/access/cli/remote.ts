/** Selects the remote cluster for the access commands. */

import { type Command, Option } from 'commander'
import type { Context } from '../../../cli/framework/context.ts'
import { UsageError } from '../../../cli/framework/errors.ts'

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
