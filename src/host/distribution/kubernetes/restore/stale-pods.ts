/**
 * Tracks whether this machine's pods were started before the datastore was last rebuilt by a restore, a rollback or
 * `muster recover`. Such pods must restart, because their IP addresses and service account tokens may be invalid. Their
 * watches can also miss changes, because k3s and k0s restore etcd with the backup's older revision number.
 */
import { join } from 'node:path'
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import { readMarker, sameDatastore, writeMarker } from '../../marker.ts'
import { readLastStart } from '../start/last-start.ts'

/**
 * Whether this machine is an agent whose servers are still restoring or rebuilding etcd. The agent must restart its
 * pods after a restore, but waits for the restore to succeed first.
 */
export const awaitsRebuild = ({ role, members, epoch, made: bootstrapEpoch }: KubernetesSpec): boolean =>
  role === 'agent' && epoch > bootstrapEpoch && members.length === 0

export class StalePods {
  readonly #stateDirectory: string
  /** The path of pods.json, which muster uses to tell whether the local pods started before the last etcd restore. */
  readonly #path: string

  constructor(stateDirectory: string) {
    this.#stateDirectory = stateDirectory
    this.#path = join(stateDirectory, 'pods.json')
  }

  /**
   * Records in pods.json that the running pods started after the last etcd restore. Older muster releases did not write
   * this file, so without this step an update of muster would needlessly restart the pods.
   */
  async adopt(spec: KubernetesSpec): Promise<void> {
    const { role, action, genesis, epoch, made: bootstrapEpoch } = spec
    if (action !== 'run') return

    const recordedMarker = readMarker(this.#path)
    // pods.json records the last etcd restore after which the pods were restarted. Write the file if it is missing, or
    // if it is outdated on a server, which happens when an older muster release ran the restore.
    if (role === 'server' ? sameDatastore(recordedMarker, spec) : recordedMarker !== null) return
    await writeMarker(this.#path, { genesis, epoch: awaitsRebuild(spec) ? bootstrapEpoch : epoch })
  }

  /**
   * Whether stale pods may exist: the datastore was rebuilt after its bootstrap (`made` is the bootstrap's epoch), that
   * rebuild is complete, and pods.json does not record a restart of the pods since then.
   */
  exist(spec: KubernetesSpec): boolean {
    return spec.epoch > spec.made && !awaitsRebuild(spec) && !sameDatastore(readMarker(this.#path), spec)
  }

  /**
   * Calls `stop` if this machine's pods were started before the last datastore restore or rebuild. Completion is saved
   * to disk only afterwards, so that `stop` runs again after a crash.
   */
  async clear(spec: KubernetesSpec, stop: () => Promise<void>): Promise<void> {
    if (!this.exist(spec)) return
    if (readLastStart(this.#stateDirectory) !== null) await stop()
    await writeMarker(this.#path, { genesis: spec.genesis, epoch: spec.epoch })
  }
}
