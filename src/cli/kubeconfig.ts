import type { Command as CliCommand } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from './framework/context.ts'
import { CliError } from './framework/errors.ts'

interface Options extends JsonOption, SocketOption {
  readonly address: string
}

const HELP = `
It is a secret: whoever has it controls the cluster. Only servers have it. --address sets which address it contains: lan (the
cluster's shared address if it has one, else this server's), mesh, vip (the shared address), or any name or IP address, such
as that of a load balancer.

Exit codes: 0 fine, 1 there is none on this machine, 2 wrong usage, 3 no daemon answers. With --json {"kubeconfig"}.

Examples:
  muster kubeconfig > ~/.kube/config
  ssh rack-1 muster kubeconfig --address api.shop-12.example > shop-12.yaml`

export function addKubeconfig(program: CliCommand, context: Context): void {
  withSocket(withJson(program.command('kubeconfig')))
    .summary('print the administrator’s kubeconfig')
    .description('Prints a kubeconfig that works on other machines.')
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
