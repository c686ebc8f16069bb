/** Validates peer, rendezvous and listen addresses. */
import { peerIdFromString } from '@libp2p/peer-id'
import { multiaddr } from '@multiformats/multiaddr'
import { parseRelayAddress } from '../../host/base/host-port.ts'
import { ipOf, parseAddress, peerIdOf } from '../../host/net/p2p/addresses/addresses.ts'
import { NetworkError } from '../../host/net/p2p/errors.ts'
import { describeValue } from '../config-error.ts'

export function peerAddressError(text: string): string | null {
  try {
    parseAddress(text)
    return null
  } catch (error) {
    if (!(error instanceof NetworkError)) throw error
    return `is not a valid address: ${describeValue(text)}`
  }
}

export function rendezvousAddressError(text: string): string | null {
  let protocols: readonly string[]
  try {
    const address = multiaddr(text)
    protocols = address.getComponents().map(({ name }) => name)
    peerIdFromString(peerIdOf(address) ?? '')
  } catch {
    return `is not a multiaddr with a peer ID: ${describeValue(text)}`
  }

  // Accept only TCP addresses, because muster connects to rendezvous servers only over TCP.
  return /^(dnsaddr|(ip4|ip6|dns|dns4|dns6),tcp),p2p$/.test(protocols.join())
    ? null
    : `uses ${protocols.slice(0, -1).join('/').slice(0, 80)}, but muster connects only over TCP`
}

export const relayAddressError = (text: string): string | null =>
  parseRelayAddress(text) === null ? `must be HOST or HOST:PORT, not ${describeValue(text)}` : null

export function listenAddressError(text: string): string | null {
  const issue = peerAddressError(text)
  if (issue !== null) return issue
  return ipOf(parseAddress(text)) === null
    ? `must be an IP address of this machine, not ${describeValue(text)}`
    : null
}

const DATASTORE_URL_PATTERN = /^(mysql|postgres|postgresql|https?|nats):\/\/./

export function externalDbError(value: string): string | null {
  if (value === '' || value.split(',').every((part) => DATASTORE_URL_PATTERN.test(part.trim()))) return null
  return 'must begin with mysql://, postgres://, nats://, https:// or http:// (etcd)'
}
