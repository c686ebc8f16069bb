/**
 * A fake k3s for tests. It behaves like k3s in all that muster relies on. Its etcd and its TLS are real,
 * but its only containers are the plain processes of ../kubernetes/workloads.
 */
import { writeFileSync } from 'node:fs'
import { basename } from 'node:path'
import { buildInfo } from '../kubernetes/build-info.ts'
import { runKubectl } from '../kubernetes/kubectl.ts'
import { Fatal, goErrorText, log } from '../kubernetes/log.ts'
import { runAgent } from './agent.ts'
import { readFlags } from './command-line.ts'
import { GracefulExit } from './graceful-exit.ts'
import { runServer } from './server.ts'
import { KUBECONFIG, nodeSettings, serverSettings } from './settings.ts'
import { runSnapshot } from './snapshot.ts'
import { runToken } from './token-command.ts'
import { unpack } from './unpack.ts'

async function main([command, ...args]: readonly string[]): Promise<void> {
  switch (command) {
    case '--version':
    case '-v':
      process.stdout.write(
        `${basename(process.argv[1] ?? '')} version ${buildInfo.version} (${buildInfo.commit})\ngo version go1.24.5\n`,
      )
      return
    case 'ctr': {
      const [flag, directory] = args
      unpack(flag === '--data-dir' ? directory : undefined)
      throw new Fatal(`flag provided but not defined: ${flag ?? ''}`)
    }
    case 'server': {
      const settings = serverSettings(readFlags('server', args, process.env))
      unpack(settings.dataDirectory)
      hideArguments('server')
      return runServer(settings)
    }
    case 'agent': {
      const settings = nodeSettings(readFlags('agent', args, process.env))
      unpack(settings.dataDirectory)
      hideArguments('agent')
      return runAgent(settings)
    }
    case 'kubectl':
      process.exitCode = await runKubectl(args, process.env, KUBECONFIG)
      return
    case 'etcd-snapshot':
    case 'token': {
      const [subcommand = '', ...rest] = args
      const flags = readFlags(command, rest, process.env)
      return command === 'token' ? runToken(subcommand, flags) : runSnapshot(subcommand, flags)
    }
    default:
      throw new Fatal(`No help topic for '${command ?? ''}'`)
  }
}

/** Arguments may hold secrets, so k3s shows only the command in the process list. */
function hideArguments(command: string): void {
  process.title = `${process.argv[1]} ${command}`
  writeFileSync('/proc/self/comm', `k3s-${command}`)
}

main(process.argv.slice(2)).catch((error: unknown) => {
  if (error instanceof GracefulExit) {
    log('error', `Shutdown request received: ${JSON.stringify(error.message)}`)
    process.exit(0)
  }
  log('fatal', error instanceof Fatal ? error.message : goErrorText(error))
  process.exit(1)
})
