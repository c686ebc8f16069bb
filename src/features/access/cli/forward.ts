/** Implements `muster forward`. */
import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import type { Command } from 'commander'
import { currentUserAtHost } from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError, UsageError } from '../../../cli/framework/errors.ts'
import { HELP_GROUPS } from '../../../cli/framework/help-groups.ts'
import { errorCode, errorText } from '../../../core/base/error-text.ts'
import { joinSockets } from '../../../host/api/tunnel.ts'
import { ACCESS_ROUTES, type ForwardTarget, forwardTargetSchema } from '../api.ts'
import { remoteClusterName, withRemoteCluster } from './remote.ts'

interface ForwardOptions {
  readonly port?: string
  readonly namespace: string
}

const HELP = `
Prints the local address, which every user of this computer can connect to. The command needs an operator key, and the
server logs each connection with that key. Other devices on the cluster's network cannot be reached.

Exit codes: 0 success, 1 failure, 2 usage error, 3 cluster unreachable.

Examples:
  muster --cluster shop-12 forward rack-2:22 --port 2222
  muster --cluster shop-12 forward svc/grafana:80 --namespace monitoring`

export function addForwardCommand(program: Command, context: Context): void {
  withRemoteCluster(program.command('forward'))
    .helpGroup(HELP_GROUPS.access)
    .summary('forward a local port to a machine or Service')
    .description(
      'Forwards TCP connections to a machine or Service of a remote cluster, until you press Ctrl-C.',
    )
    .argument('<target>', 'MACHINE:PORT or svc/NAME:PORT')
    .option('--port <number>', 'the TCP port to listen on at 127.0.0.1 (default: any free port)')
    .option('-n, --namespace <name>', 'the namespace of the Service', 'default')
    .addHelpText('after', HELP)
    .action((target: string, options: ForwardOptions) => runForward(target, options, context))
}

function parseTarget(targetArgument: string, namespace: string): ForwardTarget {
  const [, prefix, name, port] = /^(svc\/|service\/)?([^/:]+):(\d+)$/.exec(targetArgument) ?? []
  const { data, success } = forwardTargetSchema.safeParse(
    prefix ? { service: name, namespace, port } : { machine: name, port },
  )
  if (success) return data

  throw new UsageError(
    `${targetArgument}${prefix ? ` in the namespace ${namespace}` : ''} is not a valid target`,
    'write MACHINE:PORT or svc/NAME:PORT, with a port from 1 to 65535. Use --namespace for the namespace, and --port for the local port',
  )
}

async function runForward(
  targetArgument: string,
  { port = '0', namespace }: ForwardOptions,
  context: Context,
): Promise<void> {
  const target = parseTarget(targetArgument, namespace)
  if (!/^\d{1,5}$/.test(port) || Number(port) > 65_535) {
    throw new UsageError(`--port ${port} is not a port number`, 'specify a number up to 65535')
  }
  const cluster = remoteClusterName(context)

  const openTunnel = (signal?: AbortSignal): Promise<Socket> =>
    context
      .connect({})
      .routes(ACCESS_ROUTES)
      .forward({ ...target, by: currentUserAtHost() }, signal)

  // Try the target once, so that a wrong name or a missing permission fails the command.
  const trialSocket = await openTunnel()
  trialSocket.destroy()

  const interruptSignal = context.io.stopSignal()
  const sockets = new Set<Socket>()
  const server = createServer({ allowHalfOpen: true }, async (localSocket) => {
    sockets.add(localSocket.on('error', () => undefined).once('close', () => sockets.delete(localSocket)))
    try {
      joinSockets(localSocket, await openTunnel(interruptSignal))
    } catch (error) {
      localSocket.destroy()
      if (!interruptSignal.aborted) context.printNote(`cannot forward a connection: ${errorText(error)}`)
    }
  })

  await once(server.listen(Number(port), '127.0.0.1'), 'listening').catch((error: unknown) => {
    throw new CliError(
      'MUSTER_E_REFUSED',
      `port ${port} cannot be used (${errorCode(error)})`,
      'choose a different port with --port',
    )
  })

  context.print(`127.0.0.1:${(server.address() as AddressInfo).port}`)
  context.printNote(`forwarding to ${targetArgument} in ${cluster}; Ctrl-C stops`)

  if (!interruptSignal.aborted) await once(interruptSignal, 'abort')
  server.close()
  for (const socket of sockets) socket.destroy()
}
