/**
 * A fake k0s for tests. It behaves like k0s in all that muster relies on (github.com/k0sproject/k0s at
 * dff90cee). Its etcd and its TLS are real, but it runs no containers.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { buildInfo } from '../kubernetes/build-info.ts'
import { runKubectl } from '../kubernetes/kubectl.ts'
import { Fatal, goErrorText, log } from '../kubernetes/log.ts'
import { K0sFlags } from './command-line.ts'
import { runController } from './controller.ts'
import { leave, memberList } from './etcd-command.ts'
import { backup, kubeconfigAdmin, reset, restore } from './server-commands.ts'
import { showStatus } from './status.ts'
import { createToken } from './token-command.ts'
import { runWorker } from './worker.ts'

async function main([command = '', ...args]: readonly string[]): Promise<void> {
  switch (command) {
    case 'version':
      process.stdout.write(`${buildInfo.version}\n`)
      return
    case 'controller':
    case 'worker': {
      const flags = K0sFlags.of(command, args)
      // Use the same process name as the real k0s.
      writeFileSync('/proc/self/comm', 'k0s')
      return command === 'controller' ? runController(flags) : runWorker(flags)
    }
    case 'status':
      return showStatus(K0sFlags.of('status', args))
    case 'backup':
      return backup(K0sFlags.of('backup', args))
    case 'restore':
      return restore(K0sFlags.of('restore', args))
    case 'reset':
      return reset(K0sFlags.of('reset', args))
    case 'kubectl':
      process.exitCode = await runKubectl(args, process.env, join('/var/lib/k0s', 'pki/admin.conf'))
      return
    default:
      return subcommand(`${command} ${args[0] ?? ''}`, args.slice(1))
  }
}

function subcommand(name: string, args: readonly string[]): Promise<void> {
  switch (name) {
    case 'token create':
      return createToken(K0sFlags.of('token create', args))
    case 'etcd member-list':
      return memberList(K0sFlags.of('etcd member-list', args))
    case 'etcd leave':
      return leave(K0sFlags.of('etcd leave', args))
    case 'kubeconfig admin':
      return kubeconfigAdmin(K0sFlags.of('kubeconfig admin', args))
    default:
      throw new Fatal(`unknown command "${name.trim()}" for "k0s"`)
  }
}

main(process.argv.slice(2)).catch((error: unknown) => {
  log('error', goErrorText(error))
  // Print the error in cobra's format.
  process.stderr.write(`Error: ${goErrorText(error)}\n`)
  process.exit(1)
})
