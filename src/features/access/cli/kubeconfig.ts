/** Implements `muster kubeconfig`. */

import type { Command as CliCommand } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { HELP_GROUPS } from '../../../cli/framework/help-groups.ts'
import { buildExecKubeconfig } from './plugin.ts'

interface KubeconfigOptions extends JsonOption, SocketOption {
  readonly address?: string
  readonly exec?: true
}

const HELP = `
With --exec (recommended), the kubeconfig contains no secret. It calls muster for a one-hour certificate for your key,
and connects through the remote API unless you pass --address. This form needs --cluster.

Without --exec, a server prints the administrator's kubeconfig, for scripts and emergencies. Keep it secret, because it
grants full control of the cluster and cannot be revoked. Its default address is lan.

--address selects the API server address in the kubeconfig:
  lan     the cluster's shared address if there is one, otherwise this server's address
  mesh    this server's mesh address
  vip     the cluster's shared address
  HOST    any host name or IP address, such as that of a load balancer

Exit codes: 0 success, 1 this machine has no kubeconfig, 2 usage error, 3 daemon unreachable. JSON output: {"kubeconfig"}.

Examples:
  muster --cluster shop-12 kubeconfig --exec > shop-12.yaml
  muster kubeconfig > ~/.kube/config
  (umask 077; ssh rack-1 muster kubeconfig --address api.shop-12.example > shop-12.yaml)`

export function addKubeconfigCommand(program: CliCommand, context: Context): void {
  withSocket(withJson(program.command('kubeconfig')))
    .helpGroup(HELP_GROUPS.access)
    .summary('print a kubeconfig for kubectl, helm or k9s')
    .description('Prints a kubeconfig with short-lived credentials, or the administrator’s kubeconfig.')
    .option('--exec', 'call muster for short-lived credentials instead of embedding a secret')
    .option('--address <where>', 'lan, mesh, vip, or a name or address that reaches a server')
    .addHelpText('after', HELP)
    .action((options: KubeconfigOptions) => printKubeconfig(options, context))
}

async function printKubeconfig(options: KubeconfigOptions, context: Context): Promise<void> {
  if (options.exec !== true) {
    const kubeconfig = await fetchAdminKubeconfig(options, context)
    return context.printSecret(options.json ? { kubeconfig } : kubeconfig)
  }

  const kubeconfig = await buildExecKubeconfig(context, options.address ?? null)
  if (options.json) context.printJson({ kubeconfig })
  else context.print(kubeconfig.trimEnd())
}

async function fetchAdminKubeconfig(options: KubeconfigOptions, context: Context): Promise<string> {
  const answer = await context.connect(options).kubeconfig({ address: options.address ?? 'lan' })
  if (!answer.ok) throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint)
  return answer.kubeconfig
}
