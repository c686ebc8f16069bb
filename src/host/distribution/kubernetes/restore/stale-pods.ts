/**
 * Tracks whether this machine's pods were started before the datastore was last rebuilt, by a restore, a rollback or
 * `muster recover`. These pods must restart. etcd's revision may have gone back, so their watches can miss changes, and
 * neither k3s nor k0s can raise it. Their addresses and service account tokens may also be invalid.
 */
import { join } from 'node:path'
import type { KubernetesOrder } from '../../../../core/plan/orders.ts'
import { readMarker, sameDatastore, writeMarker } from '../../marker.ts'
import { readStarted } from '../start/last-start.ts'

/** Whether this agent has no datastore to connect to yet. Its pods keep running, because the rebuild may still fail. */
export const awaitsRebuild = ({ role, members, epoch, made }: KubernetesOrder): boolean =>
  role === 'agent' && epoch > made && members.length === 0

export class StalePods {
  readonly #state: string
  /** The file that names the datastore under which the pods were started. */
  readonly #path: string

  constructor(state: string) {
    this.#state = state
    this.#path = join(state, 'pods.json')
  }

  /** Records the datastore of a running node that has no record yet, so that updating muster restarts no pods. */
  async adopt(order: KubernetesOrder): Promise<void> {
    const { role, action, genesis, epoch, made } = order
    if (action !== 'run') return
    const recorded = readMarker(this.#path)
    // A datastore member's record is outdated only if an older muster release ran the restore.
    if (role === 'server' ? sameDatastore(recorded, order) : recorded !== null) return
    await writeMarker(this.#path, { genesis, epoch: awaitsRebuild(order) ? made : epoch })
  }

  exist(order: KubernetesOrder): boolean {
    return order.epoch > order.made && !awaitsRebuild(order) && !sameDatastore(readMarker(this.#path), order)
  }

  /** Calls `stop` if the pods are stale. The record is written last, so that an interrupted call is repeated. */
  async clear(order: KubernetesOrder, stop: () => Promise<void>): Promise<void> {
    if (!this.exist(order)) return
    if (readStarted(this.#state) !== null) await stop()
    await writeMarker(this.#path, { genesis: order.genesis, epoch: order.epoch })
  }
}
