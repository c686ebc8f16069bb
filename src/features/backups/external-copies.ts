/** Copies backups to external destinations, and tracks which backups each destination is missing. */

import { errorText } from '../../core/base/error-text.ts'
import type { Digest } from '../../core/base/ids.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { asBackupError, BackupError } from './backup-errors.ts'
import type { CheckedBackup } from './backup-file.ts'
import { sendsBackup } from './core/schedule.ts'
import type { BackupDestination, BackupFolder } from './destination.ts'
import type { ImageCopies } from './image-copies.ts'
import { backupsOfCluster, beyondRetention } from './list-backups.ts'

type Images = Pick<ImageCopies, 'put' | 'prune'>
type Context = Pick<FeatureContext, 'clock' | 'log' | 'count'>

interface Cluster {
  readonly id: Digest
  readonly self: { readonly name: string }
  readonly servers: readonly { readonly name: string; readonly alive: boolean }[]
}

const CHECK_MS = 10 * 60_000
/** How often an upload is retried while an external destination is known to lack a backup. */
const RETRY_MS = 60_000

export async function applyRetention(
  place: BackupDestination,
  { id: genesis }: Pick<Cluster, 'id'>,
  keep: number,
  { log, clock }: Context,
): Promise<void> {
  const kept = backupsOfCluster(genesis, await place.list())
  const gone = new Set(beyondRetention(kept, keep, clock.now()))
  for (const { id, about } of kept) {
    if (!gone.has(id)) continue
    await place.remove(about.name)
    log('info', 'backup.removed', { name: about.name, place: place.name })
  }
}

export class ExternalCopies {
  readonly places: readonly BackupDestination[]
  readonly lacking: ReadonlyMap<BackupDestination, Map<string, BackupError>>
  readonly #local: BackupFolder
  readonly #keep: number
  readonly #images: Images
  readonly #context: Context
  #retriedAt = Number.NEGATIVE_INFINITY
  #isRetrying = false

  /** @param local the backups on this server's disk */
  constructor(
    places: readonly BackupDestination[],
    local: BackupFolder,
    images: Images,
    keep: number,
    context: Context,
  ) {
    this.places = places
    this.lacking = new Map(places.map((place) => [place, new Map()]))
    this.#local = local
    this.#keep = keep
    this.#images = images
    this.#context = context
  }

  async put(cluster: Cluster, backup: CheckedBackup): Promise<void> {
    await Promise.all(this.places.map((place) => this.#upload(place, cluster, [backup])))
    // Allow an immediate retry of earlier failed uploads, because their backup destination may be reachable again.
    this.#retriedAt = Number.NEGATIVE_INFINITY
  }

  /** Uploads the backups that a destination has missed, for example while it was offline. */
  async retryMissing(cluster: Cluster): Promise<void> {
    const intervalMs = this.lacking.values().some(({ size }) => size > 0) ? RETRY_MS : CHECK_MS
    if (this.#isRetrying || this.#context.clock.monotonic() - this.#retriedAt < intervalMs) return
    this.#isRetrying = true
    this.#retriedAt = this.#context.clock.monotonic()
    try {
      const own = backupsOfCluster(cluster.id, await this.#local.list()).filter(
        ({ about, verifiedAt }) =>
          verifiedAt !== null && sendsBackup(about.node, cluster.self.name, cluster.servers),
      )
      const names = new Set(own.map(({ about }) => about.name))
      for (const lacks of this.lacking.values()) {
        for (const name of lacks.keys()) if (!names.has(name)) lacks.delete(name)
      }
      await Promise.all(this.places.map((place) => this.#upload(place, cluster, own)))
    } catch (error) {
      this.#context.log('warn', 'backup.not-copied', { message: errorText(error) })
    } finally {
      this.#isRetrying = false
    }
  }

  /** Uploads backups to one destination. It never overwrites a different backup of the same name. */
  async #upload(
    place: BackupDestination,
    cluster: Cluster,
    backups: readonly CheckedBackup[],
  ): Promise<void> {
    const { log, clock } = this.#context
    const lacks = this.lacking.get(place) ?? new Map<string, BackupError>()
    const left = [...backups].sort((a, b) => b.about.at - a.about.at)
    let isChanged = false
    try {
      const kept = await place.list()
      const all = [
        ...backupsOfCluster(cluster.id, kept),
        ...left.map((backup) => ({ ...backup, verifiedAt: null })),
      ]
      const gone = new Set(beyondRetention(all, this.#keep, clock.now()))
      for (let [backup] = left; backup !== undefined; [backup] = left) {
        const { id, about } = backup
        const there = kept.find((one) => one.about.name === about.name)
        if (there !== undefined && there.id !== id) {
          this.#recordFailure(place, left.splice(0, 1), namesake(there.about, cluster))
        } else {
          if (!gone.has(id) && (there?.verifiedAt ?? null) === null) {
            await place.put(backup, this.#local.path(about.name))
            isChanged = true
          }
          try {
            if (!gone.has(id)) await this.#images.put(place, about)
            lacks.delete(about.name)
          } catch (error) {
            const { message, hint } = asBackupError(error)
            this.#recordFailure(
              place,
              [backup],
              new BackupError(`the backup’s container images were not copied: ${message}`, hint),
            )
          }
          left.shift()
        }
      }
    } catch (error) {
      this.#recordFailure(place, left, error)
    }
    if (!isChanged) return
    // Delete expired backups. A failure is only logged, because the S3 credentials may intentionally lack delete
    // permission, with a bucket lifecycle rule expiring the backups instead.
    await applyRetention(place, cluster, this.#keep, this.#context)
      .then(() => this.#images.prune(place, cluster.id))
      .catch((error: unknown) =>
        log('info', 'backup.not-removed', { place: place.name, message: errorText(error) }),
      )
  }

  #recordFailure(place: BackupDestination, backups: readonly CheckedBackup[], error: unknown): void {
    const failure = asBackupError(error)
    for (const { about } of backups) {
      this.#context.count('backup.not-copied')
      this.#context.log('warn', 'backup.not-copied', {
        name: about.name,
        to: place.name,
        message: failure.message,
      })
      this.lacking.get(place)?.set(about.name, failure)
    }
  }
}

const namesake = (existing: CheckedBackup['about'], cluster: Cluster): BackupError =>
  new BackupError(
    `there is already another backup called ${existing.name}`,
    existing.cluster === cluster.id
      ? 'delete the existing backup, or move it elsewhere'
      : 'the existing backup belongs to another cluster, so keep it, and give each cluster a folder or prefix of its own',
  )
