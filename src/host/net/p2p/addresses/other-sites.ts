/** Determines whether all servers are at other sites, from which this machine's LAN addresses are unreachable. */
import ipaddr from 'ipaddr.js'
import { type NodeId, nodeId } from '../../../../core/base/ids.ts'
import type { StatusDocument } from '../../../../core/status/status.ts'
import type { Network } from '../types.ts'
import { ipOf } from './addresses.ts'

/** Address ranges that are not globally unique, so other sites may use them for other machines. */
const LOCAL: ReadonlySet<string> = new Set(['private', 'carrierGradeNat', 'uniqueLocal', 'loopback'])

export const isPrivateIp = (ip: string): boolean =>
  ipaddr.isValid(ip) && LOCAL.has(ipaddr.process(ip).range())

/**
 * How long to wait after startup for servers to connect, because they may still be booting after a power cut. Until
 * then, muster assumes that a server that has never connected is on this machine's LAN.
 */
const RETURN_MS = 10 * 60_000

export class ServersElsewhere {
  readonly #elsewhere = new Map<NodeId, boolean>()
  #firstCheckAt: number | null = null

  /**
   * Whether all other servers are at other sites, and so cannot reach this machine's LAN address. For the first ten
   * minutes, a server that has not connected yet is assumed to be on this LAN. That is the safer guess, because k3s can
   * remove a Node's LAN address later, but cannot add it.
   */
  allServersRemote(
    network: NetworkRoutes,
    { self, nodes }: Pick<StatusDocument, 'self' | 'nodes'>,
    now = performance.now(),
  ): boolean {
    this.#firstCheckAt ??= now
    const unseen = now - this.#firstCheckAt < RETURN_MS ? [false] : []
    const servers = nodes.filter(({ id, role }) => role === 'server' && id !== self.id)
    const remote = servers.flatMap(({ id }) => {
      const server = nodeId(id)
      if (network.routeTo(server) !== null) this.#elsewhere.set(server, isElsewhere(network, server))
      return this.#elsewhere.get(server) ?? unseen
    })
    return remote.length > 0 && remote.every(Boolean)
  }
}

type NetworkRoutes = Pick<Network, 'routeTo' | 'dialledAt'>

function isElsewhere({ routeTo, dialledAt }: NetworkRoutes, peer: NodeId): boolean {
  // A peer without a direct connection counts as being at another site, because LAN peers can connect directly.
  if (routeTo(peer)?.via !== null) return true
  const dialled = dialledAt(peer)
  const ip = dialled && ipOf(dialled)
  return ip !== null && !isPrivateIp(ip)
}
