/** Implements `muster kubectl`. */
import { readFile, rm, writeFile } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import type { Command } from 'commander'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError, EXIT } from '../../../cli/framework/errors.ts'
import { HELP_GROUPS } from '../../../cli/framework/help-groups.ts'
import { errorCode } from '../../../core/base/error-text.ts'
import { inTemporaryDirectory, temporaryDirectory } from '../../../host/base/files/temporary-directory.ts'
import { selfCommandLine } from '../../../host/base/self-command-line.ts'
import { startProgram } from '../../../host/base/start-program.ts'
import { buildExecKubeconfig } from './plugin.ts'
import { withRemoteCluster } from './remote.ts'

const HELP = `
kubectl must be installed on this computer. It gets all arguments after the word kubectl, so put --cluster first. For
helm, k9s and other tools, save the output of \`muster kubeconfig --exec\`. Do the same to set a default namespace,
because this command refuses changes to its temporary kubeconfig.

Exit codes: 0 success, 1 failure, 2 usage error, 3 cluster unreachable. Once kubectl runs, its exit code is used.

Examples:
  muster --cluster shop-12 kubectl get pods
  muster --cluster shop-12 kubectl exec -it deploy/shop -- sh`

export function addKubectlCommand(program: Command, context: Context): void {
  withRemoteCluster(program.command('kubectl'))
    .helpGroup(HELP_GROUPS.access)
    .summary('run kubectl against a remote cluster')
    .description('Runs kubectl through the remote API, with a short-lived certificate for your key.')
    .argument('[args...]', 'the arguments for kubectl')
    .addHelpText('after', HELP)
    .action((args: string[]) => runKubectl(args, context))
}

const kubeconfigChangeError = (): CliError =>
  new CliError(
    'MUSTER_E_REFUSED',
    'changes to the kubeconfig, such as the default namespace, are not kept, because each command gets a new kubeconfig',
    'pass --namespace to each command, or save the output of `muster kubeconfig --exec` and run kubectl with that file',
  )

async function runKubectl(args: readonly string[], context: Context): Promise<void> {
  // Refuse the `kubectl config` commands that write, unless they name another file or only ask for help.
  if (/^config (set|unset|rename|delete)\b(?!.* (--kubeconfig|--help|-h)\b)/.test(args.join(' '))) {
    throw kubeconfigChangeError()
  }

  const [musterBinary = '', ...musterArgs] = selfCommandLine()
  const kubeconfig = await buildExecKubeconfig(context, null, [resolve(musterBinary), ...musterArgs])
  const { path: directory } = await temporaryDirectory('muster-kubectl-')
  try {
    const env = { ...context.io.env, KUBECONFIG: join(directory, 'config') }
    await inTemporaryDirectory(writeFile(env.KUBECONFIG, kubeconfig))

    const child = startProgram('kubectl', args, { env, stdio: ['inherit', 'inherit', 'inherit'] })
    const { exitCode, startError } = await child.ended.finally(context.io.onSignal(child.kill))
    if (startError !== null) {
      throw new CliError(
        'MUSTER_E_REFUSED',
        `cannot run kubectl (${errorCode(startError)})`,
        'install kubectl in a directory on the PATH',
      )
    }

    // Plugins such as `kubectl ns` write to the kubeconfig too.
    if ((await readFile(env.KUBECONFIG, 'utf8')) !== kubeconfig) throw kubeconfigChangeError()
    context.setExitCode(exitCode ?? EXIT.failed)
  } finally {
    await rm(directory, { recursive: true, force: true })
  }
}
