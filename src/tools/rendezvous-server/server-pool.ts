/** Shares a rendezvous' limits on registered servers and their connections fairly among the servers' networks. */
import { MultiMap } from '../../host/base/multi-map.ts'
import { widenRateLimitKey } from '../../host/base/rate-limit.ts'
import type { LimitName, Limits } from './limits.ts'
import type { RelayQuotas } from './quotas.ts'

/** A full rendezvous never evicts a server from a network that has at most this many, which is enough for a cluster. */
const GUARANTEED_SERVERS = 7
/** Each server can have this many connections even if other sites have used up the shared connection limits. */
const GUARANTEED_CONNECTIONS = 4

interface Server {
  readonly address: string
  readonly clients: ReadonlySet<unknown>
}

export class ServerPool<T extends Server> {
  readonly quotas: RelayQuotas
  readonly #limits: Limits
  readonly #servers = new Set<T>()
  readonly #byAddress = new MultiMap<T>()
  readonly #byNetwork = new MultiMap<T>()

  constructor(limits: Limits, quotas: RelayQuotas) {
    this.#limits = limits
    this.quotas = quotas
  }

  add(server: T): void {
    this.#servers.add(server)
    this.#byAddress.add(server.address, server)
    this.#byNetwork.add(widenRateLimitKey(server.address), server)
  }

  delete(server: T): void {
    this.#servers.delete(server)
    this.#byAddress.delete(server.address, server)
    this.#byNetwork.delete(widenRateLimitKey(server.address), server)
  }

  /**
   * Returns the limit that a new server at `address` would exceed, or null. If the pool is full, tries to make room by
   * evicting the newest server of the network that has the most servers.
   */
  makeRoom(address: string, evict: (server: T) => void): LimitName | null {
    if (this.#byAddress.get(address).size >= this.#limits.maxMachinesPerAddress) {
      return 'maxMachinesPerAddress'
    }
    if (this.#servers.size < this.#limits.maxMachines) return null

    const fairShare = Math.max(GUARANTEED_SERVERS, this.#byNetwork.get(widenRateLimitKey(address)).size + 1)
    // The largest network loses a server only if it has more than `fairShare`.
    const newest = [...this.#byNetwork.largest()].slice(fairShare).at(-1)
    if (newest === undefined) return 'maxMachines'
    evict(newest)
    return null
  }

  /** Returns the limit that one more connection to a server would exceed, or null. */
  exceededBy({ address, clients }: T): LimitName | null {
    const limit = this.quotas.exceededLimit([address])
    if (limit === null || clients.size >= GUARANTEED_CONNECTIONS) return limit

    // Cap the guaranteed connections per network. Otherwise a network could multiply them by registering many servers.
    const networkConnections = [...this.#byNetwork.get(widenRateLimitKey(address))].reduce(
      (sum, server) => sum + server.clients.size,
      0,
    )
    return networkConnections < GUARANTEED_SERVERS * GUARANTEED_CONNECTIONS ? null : limit
  }
}
