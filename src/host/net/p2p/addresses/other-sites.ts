/** Tells whether all servers are at other sites, where this LAN's addresses mean nothing. */
import ipaddr from 'ipaddr.js'
import { type NodeId, nodeId } from '../../../../core/base/ids.ts'
import type { StatusDocument } from '../../../../core/status/status.ts'
import type { Network } from '../network.ts'
import { ipOf } from './addresses.ts'

/** Other sites use them for other machines. */
const LOCAL: ReadonlySet<string> = new Set(['private', 'carrierGradeNat', 'uniqueLocal', 'loopback'])
export const isPrivateIp = (ip: string): boolean =>
  ipaddr.isValid(ip) && LOCAL.has(ipaddr.process(ip).range())

/** After a power cut all servers are back by then, or off for long. */
const RETURN_MS = 10 * 60_000

export class ServersElsewhere {
  readonly #elsewhere = new Map<NodeId, boolean>()
  #lookedAt: number | null = null

  /** For ten minutes an unseen server may be on this LAN: k3s can drop an address later, but not get one. */
  allServersRemote(
    network: NetworkRoutes,
    { self, nodes }: Pick<StatusDocument, 'self' | 'nodes'>,
    now = performance.now(),
  ): boolean {
    this.#lookedAt ??= now
    const unseen = now - this.#lookedAt < RETURN_MS ? [false] : []
    const servers = nodes.filter(({ id, role }) => role === 'server' && id !== self.id)
    const places = servers.flatMap(({ id }) => {
      const server = nodeId(id)
      if (network.routeTo(server) !== null) this.#elsewhere.set(server, isElsewhere(network, server))
      return this.#elsewhere.get(server) ?? unseen
    })
    return places.length > 0 && places.every(Boolean)
  }
}

type NetworkRoutes = Pick<Network, 'routeTo' | 'dialledAt'>

function isElsewhere({ routeTo, dialledAt }: NetworkRoutes, peer: NodeId): boolean {
  // On one LAN, one could dial the other.
  if (routeTo(peer)?.via !== null) return true
  const dialled = dialledAt(peer)
  const ip = dialled && ipOf(dialled)
  return ip !== null && !isPrivateIp(ip)
}
