/** Implements `muster kubeconfig`. */

import type { Command as CliCommand } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from './framework/context.ts'
import { CliError } from './framework/errors.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'

interface Options extends JsonOption, SocketOption {
  readonly address: string
}

const HELP = `
Keep the kubeconfig secret, because it grants full control of the cluster. It is only available from servers.

--address selects the API server address in the kubeconfig:
  lan     the cluster's shared address if there is one, otherwise this server's address
  mesh    this server's mesh address
  vip     the cluster's shared address
  HOST    any host name or IP address, such as that of a load balancer

Exit codes: 0 success, 1 this machine has no kubeconfig, 2 usage error, 3 daemon unreachable. JSON output: {"kubeconfig"}.

Examples:
  muster kubeconfig > ~/.kube/config
  ssh rack-1 muster kubeconfig --address api.shop-12.example > shop-12.yaml`

export function addKubeconfig(program: CliCommand, context: Context): void {
  withSocket(withJson(program.command('kubeconfig')))
    .helpGroup(HELP_GROUPS.access)
    .summary('print the administrator’s kubeconfig')
    .description('Prints an administrator kubeconfig that you can use from other machines.')
    .option('--address <where>', 'lan, mesh, vip, or a name or address that reaches a server', 'lan')
    .addHelpText('after', HELP)
    .action((options: Options) => kubeconfig(options, context))
}

async function kubeconfig(options: Options, context: Context): Promise<void> {
  const answer = await context.connect(options).kubeconfig({ address: options.address })
  if (!answer.ok) throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint)
  if (options.json) context.printJson({ kubeconfig: answer.kubeconfig })
  else context.print(answer.kubeconfig.trimEnd())
}
