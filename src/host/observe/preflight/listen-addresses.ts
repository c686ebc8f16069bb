/** Checks that the daemon can bind its configured listen addresses. */
import { once } from 'node:events'
import { createServer } from 'node:net'
import type { Multiaddr } from '@multiformats/multiaddr'
import { errorCode } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { formatHostPort } from '../../base/host-port.ts'
import { PROBE_ADDRESS } from '../../distribution/free-port.ts'
import { formatAddress, ipOf, parseAddress, portOf } from '../../net/p2p/addresses/addresses.ts'
import { listenError } from '../../net/p2p/addresses/listen-error.ts'
import type { CheckResult } from './environment.ts'

/** An HTTP server of the daemon. Port 0 disables it. */
interface OtherListener {
  /** The configuration key of its port. */
  readonly key: string
  readonly port: number
  readonly listen: readonly string[]
}

export async function checkListenAddresses(
  listen: readonly string[],
  otherListeners: readonly OtherListener[] = [],
): Promise<CheckResult> {
  const addresses = listen.map((text) => parseAddress(text))
  const problems: HostProblem[] = []
  // Test one address at a time, because on some systems binding `::` conflicts with binding `0.0.0.0`.
  for (const address of addresses) {
    const problem = await tryBinding(address)
    if (problem !== null) problems.push(problem)
  }
  for (const listener of otherListeners) problems.push(...(await takenPortProblems(listener)))
  return { name: 'listening', about: addresses.map(formatAddress).join(', '), problems }
}

async function takenPortProblems({ key, port, listen }: OtherListener): Promise<HostProblem[]> {
  if (port === 0) return []

  // The mesh address does not exist yet, so the probe address stands for it.
  for (const ip of [PROBE_ADDRESS, ...listen]) {
    const problem = await tryBinding(parseAddress(formatHostPort({ host: ip, port })))
    if (problem?.code !== 'listen.port-taken') continue
    const message = `another program listens on ${port}/tcp, the port of muster.${key}`
    return [{ code: 'listen.port-taken', message, hint: `stop that program, or change muster.${key}` }]
  }
  return []
}

async function tryBinding(address: Multiaddr): Promise<HostProblem | null> {
  const ip = ipOf(address)
  const server = createServer()
  try {
    server.listen({ host: ip ?? undefined, port: portOf(address) ?? 0, ipv6Only: true, exclusive: true })
    await once(server, 'listening')
    return null
  } catch (error) {
    const isPortInUse = errorCode(error) === 'EADDRINUSE'
    // Failing to bind `::` on a machine without IPv6 is not a problem, because the daemon then listens only on IPv4.
    if (ip === '::' && !isPortInUse) return null
    const { message, hint } = listenError(error, [address])
    return { code: isPortInUse ? 'listen.port-taken' : 'listen.failed', message, hint }
  } finally {
    server.close()
  }
}
