/**
 * Tracks whether this machine's pods were started before the datastore was last rebuilt by a restore, a rollback or
 * `muster recover`. Such pods must restart, because their IP addresses and service account tokens may be invalid. Their
 * watches can also miss changes, because k3s and k0s restore etcd with the backup's older revision number.
 */
import { join } from 'node:path'
import type { KubernetesOrder } from '../../../../core/plan/orders.ts'
import { readMarker, sameDatastore, writeMarker } from '../../marker.ts'
import { readStarted } from '../start/last-start.ts'

/**
 * Whether this machine is an agent that is waiting for the servers to restore or rebuild the datastore. The agent does
 * not restart its pods until then, because the rebuild may still fail.
 */
export const awaitsRebuild = ({ role, members, epoch, made }: KubernetesOrder): boolean =>
  role === 'agent' && epoch > made && members.length === 0

export class StalePods {
  readonly #state: string
  /**
   * The file that records the datastore generation in which this machine's pods started. A restore begins a new one.
   */
  readonly #path: string

  constructor(state: string) {
    this.#state = state
    this.#path = join(state, 'pods.json')
  }

  /**
   * Creates pods.json, which records the datastore generation in which the pods started, if an older muster release
   * left none. Otherwise, after an update of muster, the pods would seem to predate the last restore and be restarted.
   */
  async adopt(order: KubernetesOrder): Promise<void> {
    const { role, action, genesis, epoch, made } = order
    if (action !== 'run') return
    const recorded = readMarker(this.#path)
    // Keep an existing pods.json, unless this is a running server and the file predates the last datastore restore.
    // That happens only if the restore was run by an older muster release, which does not update the file.
    if (role === 'server' ? sameDatastore(recorded, order) : recorded !== null) return
    await writeMarker(this.#path, { genesis, epoch: awaitsRebuild(order) ? made : epoch })
  }

  exist(order: KubernetesOrder): boolean {
    return order.epoch > order.made && !awaitsRebuild(order) && !sameDatastore(readMarker(this.#path), order)
  }

  /**
   * Calls `stop` if this machine's pods were started before the last datastore restore or rebuild. Completion is saved
   * to disk only afterwards, so that `stop` runs again after a crash.
   */
  async clear(order: KubernetesOrder, stop: () => Promise<void>): Promise<void> {
    if (!this.exist(order)) return
    if (readStarted(this.#state) !== null) await stop()
    await writeMarker(this.#path, { genesis: order.genesis, epoch: order.epoch })
  }
}
