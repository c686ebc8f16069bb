/** Determines whether all servers are at other sites, from which this machine's LAN addresses are unreachable. */
import ipaddr from 'ipaddr.js'
import { type NodeId, nodeId } from '../../../../core/base/ids.ts'
import type { StatusDocument } from '../../../../core/status/status.ts'
import type { Network } from '../types.ts'
import { ipOf } from './addresses.ts'

/** Address ranges that are not globally unique, so other sites may use them for other machines. */
const PRIVATE_RANGES: ReadonlySet<string> = new Set(['private', 'carrierGradeNat', 'uniqueLocal', 'loopback'])

export const isPrivateIp = (ip: string): boolean =>
  ipaddr.isValid(ip) && PRIVATE_RANGES.has(ipaddr.process(ip).range())

/**
 * How long to wait after startup for servers to connect, because they may still be booting after a power cut. Until
 * then, muster assumes that a server that has never connected is on this machine's LAN.
 */
const STARTUP_GRACE_MS = 10 * 60_000

export class RemoteServerDetector {
  readonly #isRemoteByServer = new Map<NodeId, boolean>()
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
    // A server that has never connected counts as local during the grace period, and is left out afterwards.
    const unseenServerVerdict = now - this.#firstCheckAt < STARTUP_GRACE_MS ? [false] : []

    const servers = nodes.filter(({ id, role }) => role === 'server' && id !== self.id)
    const verdicts = servers.flatMap(({ id }) => {
      const server = nodeId(id)
      if (network.routeTo(server) !== null) {
        this.#isRemoteByServer.set(server, isAtAnotherSite(network, server))
      }
      return this.#isRemoteByServer.get(server) ?? unseenServerVerdict
    })

    return verdicts.length > 0 && verdicts.every(Boolean)
  }
}

type NetworkRoutes = Pick<Network, 'routeTo' | 'dialledAt'>

function isAtAnotherSite({ routeTo, dialledAt }: NetworkRoutes, peer: NodeId): boolean {
  // A peer without a direct connection counts as being at another site, because LAN peers can connect directly.
  if (routeTo(peer)?.via !== null) return true
  const dialled = dialledAt(peer)
  const ip = dialled && ipOf(dialled)
  return ip !== null && !isPrivateIp(ip)
}
