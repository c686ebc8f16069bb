/** Converts libp2p's verbose listen error into a short message with a hint. */
import type { Multiaddr } from '@multiformats/multiaddr'
import { errorText } from '../../../../core/base/error-text.ts'
import { NetworkError } from '../errors.ts'
import { formatAddress, portOf } from './addresses.ts'

export function listenError(error: unknown, listen: readonly Multiaddr[]): NetworkError {
  const message = errorText(error)
  // Find the addresses that could not be bound. libp2p's error message lists each of them on its own line.
  const failedAddresses = listen.filter((address) => message.includes(`  ${address.toString()}: `))
  const addresses = (failedAddresses.length > 0 ? failedAddresses : listen).map(formatAddress).join(', ')

  if (message.includes('EADDRINUSE')) {
    const ports = [...new Set((failedAddresses.length > 0 ? failedAddresses : listen).map(portOf))].join(', ')
    return new NetworkError(
      'MUSTER_E_PORT_TAKEN',
      `cannot listen on ${addresses}: TCP port ${ports} is taken by another program`,
      `check whether muster is already running: \`ss -ltnp sport = :${ports}\` shows which program uses the port. Stop that program, or choose another port under muster.listen or with --listen`,
    )
  }

  return new NetworkError(
    'MUSTER_E_LISTEN',
    `cannot listen on ${addresses}: ${describeBindFailure(message)}`,
    'set muster.listen or --listen to an address of this machine, and a port of 1024 or higher',
  )
}

function describeBindFailure(message: string): string {
  if (message.includes('EADDRNOTAVAIL')) return 'this machine does not have that address'
  if (message.includes('EACCES')) return 'only root may use that port'
  return message
}
