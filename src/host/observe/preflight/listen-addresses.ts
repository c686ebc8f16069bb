/** Checks that the daemon can bind its configured listen addresses. */
import { once } from 'node:events'
import { createServer } from 'node:net'
import type { Multiaddr } from '@multiformats/multiaddr'
import { errorCode } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { formatAddress, ipOf, parseAddress, portOf } from '../../net/p2p/addresses/addresses.ts'
import { listenError } from '../../net/p2p/addresses/listen-error.ts'
import type { CheckResult } from './environment.ts'

export async function checkListenAddresses(listen: readonly string[]): Promise<CheckResult> {
  const addresses = listen.map((text) => parseAddress(text))
  const problems: HostProblem[] = []
  // Test one address at a time, because on some systems binding `::` conflicts with binding `0.0.0.0`.
  for (const address of addresses) {
    const problem = await tryBinding(address)
    if (problem !== null) problems.push(problem)
  }
  return { name: 'listening', about: addresses.map(formatAddress).join(', '), problems }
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
