/** Parses member addresses such as `192.0.2.11`, `rack-1.example:7948` and `[2001:db8::1]:443`. */
import { nodeId } from '../../core/base/ids.ts'
import type { MemberAddress } from '../../host/api/remote/https-client.ts'
import { RELAYED_SERVERS_MAX } from '../../host/api/remote/relay-protocol.ts'
import {
  type HostPort,
  parseHostPort,
  parseRelayAddress,
  REMOTE_RELAY_PORT,
} from '../../host/base/host-port.ts'
import { UsageError } from '../framework/errors.ts'

/** The default of `muster.remote.port`. */
const DEFAULT_PORT = 7948

export function parseMemberAddress(text: string): MemberAddress {
  const hostAndPort = text
    .trim()
    .replace(/^https:\/\//i, '')
    .replace(/\/$/, '')
  const address = parseHostPort(hostAndPort, DEFAULT_PORT)
  if (address !== null) return address
  throw new UsageError(
    `${JSON.stringify(text)} is not an address`,
    `use HOST or HOST:PORT, such as 192.0.2.11 or rack-1.example:${DEFAULT_PORT}`,
  )
}

export function parseRendezvous(text: string): HostPort {
  const address = parseRelayAddress(text)
  if (address !== null) return address
  throw new UsageError(
    `${JSON.stringify(text)} is not the address of a rendezvous server`,
    `use HOST or HOST:PORT as in \`remote.rendezvous\`, such as rendezvous.example:${REMOTE_RELAY_PORT}`,
  )
}

/**
 * Returns the addresses for reaching each cluster member through each rendezvous server. Agents are tried last, because
 * only servers register at a rendezvous, so an agent responds only if it has since become a server.
 */
export const relayedAddresses = (
  rendezvous: readonly HostPort[],
  members: Readonly<Record<string, { readonly name: string; readonly server: boolean }>>,
): MemberAddress[] =>
  Object.entries(members)
    .toSorted(([, a], [, b]) => Number(b.server) - Number(a.server))
    .slice(0, RELAYED_SERVERS_MAX)
    .flatMap(([id, { name }]) => rendezvous.map((relay) => ({ ...relay, relayTo: { id: nodeId(id), name } })))

/** Builds contexts.yaml member entries for servers whose names are not known yet. Each ID doubles as the name. */
export const unnamedServers = (ids: readonly string[]) =>
  Object.fromEntries(ids.map((id) => [id, { name: id, server: true }]))
