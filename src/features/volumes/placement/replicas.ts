/**
 * Replicates placements to the servers' disks. A write and a read each go to all reachable servers, and need half of the
 * servers, so a read from a majority finds every completed write. Agents store no placements, because servers do not
 * trust them with PersistentVolumes.
 */

import { isNewer, type Placement } from '../core/placement.ts'
import type { ClusterView, Machine } from '../core/record.ts'
import { VolumeError } from '../errors.ts'

export interface PlacementStore {
  all(): readonly Placement[]
  /** Stores the placement durably, unless the store has a newer one for its claim. */
  merge(placement: Placement): Promise<void>
}

export interface ReplicaOptions {
  readonly store: PlacementStore
  view(): Pick<ClusterView, 'cluster' | 'machines'>
  /** Returns the datastore's epoch, which each restore or rebuild raises. */
  epoch(): number
  readFrom(server: Machine): Promise<readonly Placement[]>
  writeTo(server: Machine, placement: Placement): Promise<unknown>
}

export class PlacementReplicas {
  readonly #options: ReplicaOptions
  /** The epoch in which this server last asked the other servers. */
  #refreshedIn: number | null = null

  constructor(options: ReplicaOptions) {
    this.#options = options
  }

  epoch(): number {
    return this.#options.epoch()
  }

  /** Returns the placements on this server's disk, by claim. It asks the other servers once in each epoch. */
  async local(): Promise<ReadonlyMap<string, Placement>> {
    if (this.#refreshedIn !== this.epoch()) await this.refresh()
    return this.#newestByClaim(this.#options.store.all())
  }

  /** Copies the other servers' placements to this server's disk. */
  async refresh(): Promise<void> {
    const epoch = this.epoch()
    for (const placement of await this.collect()) await this.keep(placement)
    this.#refreshedIn = epoch
  }

  /** Asks the servers for the newest placement of each claim. */
  async collect(): Promise<Placement[]> {
    const lists = await this.#callServers((server) => this.#options.readFrom(server))
    return [...this.#newestByClaim(lists.flat()).values()]
  }

  keep(placement: Placement): Promise<void> {
    return this.#options.store.merge(placement)
  }

  async publish(placement: Placement): Promise<void> {
    await this.#callServers((server) => this.#options.writeTo(server, placement))
  }

  #newestByClaim(placements: readonly Placement[]): Map<string, Placement> {
    const { cluster } = this.#options.view()
    const newest = new Map<string, Placement>()
    for (const placement of placements) {
      if (placement.cluster === cluster && isNewer(placement, newest.get(placement.claim) ?? null)) {
        newest.set(placement.claim, placement)
      }
    }
    return newest
  }

  async #callServers<T>(call: (server: Machine) => Promise<T>): Promise<T[]> {
    const servers = this.#options.view().machines.filter(({ isServer }) => isServer)
    const results = await Promise.allSettled(servers.filter(({ alive }) => alive).map(call))
    const responses = results.flatMap((result) => (result.status === 'fulfilled' ? [result.value] : []))
    if (responses.length > 0 && 2 * responses.length >= servers.length) return responses

    throw new VolumeError(
      `muster cannot tell which machines have the volumes’ newest data, because only ${responses.length} of ${servers.length} servers responded`,
      'check with `muster status` that the servers are reachable, and that their disks have free space',
    )
  }
}
