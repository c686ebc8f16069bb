/** Resolves the target of a tunnel to addresses inside the cluster, and connects to it. */

import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import * as z from 'zod'
import { errorCode } from '../../core/base/error-text.ts'
import { HintedError } from '../../core/base/hinted-error.ts'
import type { ClusterMember } from '../../core/status/report.ts'
import { TCP_KEEP_ALIVE_DELAY_MS } from '../../host/api/remote/sockets.ts'
import type { HostPort } from '../../host/base/host-port.ts'
import {
  type ApiRequester,
  namespacedObjectPath,
  readObject,
} from '../../host/distribution/kubernetes/objects.ts'
import { listPods } from '../../host/distribution/kubernetes/pods.ts'
import { listSchema, section, stringMap, text } from '../../host/distribution/kubernetes/schemas.ts'
import type { ForwardTarget } from './api.ts'

export class TargetError extends HintedError {
  override readonly name = 'TargetError'

  constructor(message: string, hint: string) {
    super('MUSTER_E_TUNNEL', message, hint)
  }
}

export function resolveMachineAddress(
  members: readonly ClusterMember[],
  name: string,
  port: number,
): HostPort {
  const member = members.find((candidate) => candidate.name === name)
  if (member === undefined) {
    throw new TargetError(
      `the cluster has no machine named ${name}`,
      'use a name from `muster node list`, or svc/NAME for a Service',
    )
  }

  // Refuse to connect to an unreachable machine, because DHCP may have given its LAN address to another device.
  if (!member.alive) throw new TargetError(`${name} is unreachable`, 'see `muster status`')
  return { host: member.address, port }
}

const serviceSchema = z.object({
  spec: section({
    type: text,
    selector: stringMap,
    ports: listSchema(
      z.object({ port: z.number(), protocol: text, targetPort: z.union([z.number(), z.string()]) }),
    ),
  }),
})

/**
 * Returns the addresses of a Service's ready pods. The cluster IP is never used, because a custom EndpointSlice can
 * route it to any address, even if the Service has a selector.
 */
export async function resolveServiceAddresses(
  api: ApiRequester,
  { service: name, namespace, port }: Extract<ForwardTarget, { service: string }>,
): Promise<HostPort[]> {
  const serviceError = (reason: string, hint: string): TargetError =>
    new TargetError(`the Service ${namespace}/${name} ${reason}`, hint)

  const service = await readObject(
    api,
    namespacedObjectPath('/api/v1', 'services', { namespace, name }),
    serviceSchema,
  )
  if (service === null) throw serviceError('does not exist', 'check the name and --namespace')

  const labelSelector = Object.entries(service.spec.selector)
    .map((pair) => pair.join('='))
    .join(',')
  if (service.spec.type === 'ExternalName' || labelSelector === '') {
    throw serviceError(
      'does not select pods, so it may lead out of the cluster',
      'use a Service that has a selector and is not of type ExternalName',
    )
  }

  const tcpPorts = service.spec.ports.filter(({ protocol }) => protocol === 'TCP')
  const targetPort = tcpPorts.find((servicePort) => servicePort.port === port)?.targetPort
  if (targetPort === undefined) {
    throw serviceError(
      `has no TCP port ${port}`,
      `its TCP ports are: ${tcpPorts.map((servicePort) => servicePort.port).join(', ') || 'none'}`,
    )
  }

  const addresses = (await listPods(api, { namespace, labelSelector }))
    .filter(({ isReady, isTerminating, status }) => isReady && !isTerminating && status.podIP !== '')
    .flatMap(({ spec, status }) => {
      const containerPorts = [...spec.containers, ...spec.initContainers].flatMap(
        (container) => container.ports,
      )
      const podPort =
        typeof targetPort === 'number'
          ? targetPort
          : containerPorts.find((containerPort) => containerPort.name === targetPort)?.containerPort
      return podPort === undefined ? [] : { host: status.podIP, port: podPort }
    })
  if (addresses.length === 0) {
    throw serviceError(`has no ready pod for port ${port}`, 'check its pods with kubectl')
  }
  return addresses
}

const CONNECT_TIMEOUT_MS = 4_000
const CONNECT_ATTEMPTS_MAX = 5
const KEEP_ALIVE_OPTIONS = { keepAlive: true, keepAliveInitialDelay: TCP_KEEP_ALIVE_DELAY_MS }

/** Connects to the first address that accepts a connection. */
export async function connectToFirst(name: string, addresses: readonly HostPort[]): Promise<Socket> {
  const failures: string[] = []
  for (const address of addresses.slice(0, CONNECT_ATTEMPTS_MAX)) {
    const socket = connect({ ...address, ...KEEP_ALIVE_OPTIONS }).on('error', () => undefined)
    const signal = AbortSignal.timeout(CONNECT_TIMEOUT_MS)
    try {
      await once(socket, 'connect', { signal })
      return socket
    } catch (error) {
      socket.destroy()
      failures.push(
        `${address.host} port ${address.port}: ${signal.aborted ? 'timed out' : errorCode(error)}`,
      )
    }
  }

  throw new TargetError(
    `the cluster was reached, but ${name} accepts no connection (${failures.join('; ')})`,
    'check that the program listens on that address, and that no firewall or NetworkPolicy blocks it',
  )
}
