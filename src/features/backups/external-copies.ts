/**
 * Copies backups to external destinations, tracks which backups each destination is missing, and deletes expired
 * backups.
 */

import { errorText } from '../../core/base/error-text.ts'
import type { Digest } from '../../core/base/ids.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { asBackupError, BackupError } from './backup-errors.ts'
import type { CheckedBackup } from './backup-file.ts'
import { isBackupUploader } from './core/schedule.ts'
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

const CHECK_INTERVAL_MS = 10 * 60_000
/** How often an upload is retried while an external destination is known to lack a backup. */
const RETRY_INTERVAL_MS = 60_000

/** Deletes this cluster's expired backups from a destination, which can also be the local backup directory. */
export async function applyRetention(
  destination: BackupDestination,
  { id: clusterId }: Pick<Cluster, 'id'>,
  retainCount: number,
  { log, clock }: Context,
): Promise<void> {
  const storedBackups = backupsOfCluster(clusterId, await destination.list())
  const expiredIds = new Set(beyondRetention(storedBackups, retainCount, clock.now()))

  for (const { id, about } of storedBackups) {
    if (!expiredIds.has(id)) continue
    await destination.remove(about.name)
    log('info', 'backup.removed', { name: about.name, place: destination.name })
  }
}

export class ExternalCopies {
  readonly destinations: readonly BackupDestination[]
  /** For each destination, the errors of the failed uploads, by backup name. */
  readonly missingBackups: ReadonlyMap<BackupDestination, Map<string, BackupError>>
  readonly #local: BackupFolder
  readonly #retainCount: number
  readonly #images: Images
  readonly #context: Context
  #retriedAt = Number.NEGATIVE_INFINITY
  #isRetrying = false

  /** @param local the backups on this server's disk */
  constructor(
    destinations: readonly BackupDestination[],
    local: BackupFolder,
    images: Images,
    retainCount: number,
    context: Context,
  ) {
    this.destinations = destinations
    this.missingBackups = new Map(destinations.map((destination) => [destination, new Map()]))
    this.#local = local
    this.#retainCount = retainCount
    this.#images = images
    this.#context = context
  }

  async put(cluster: Cluster, backup: CheckedBackup): Promise<void> {
    await Promise.all(this.destinations.map((destination) => this.#upload(destination, cluster, [backup])))
    // Allow an immediate retry of earlier failed uploads, because their backup destination may be reachable again.
    this.#retriedAt = Number.NEGATIVE_INFINITY
  }

  /** Uploads the backups that a destination has missed, for example while it was offline. */
  async retryMissing(cluster: Cluster): Promise<void> {
    const intervalMs = this.missingBackups.values().some(({ size }) => size > 0)
      ? RETRY_INTERVAL_MS
      : CHECK_INTERVAL_MS
    if (this.#isRetrying || this.#context.clock.monotonic() - this.#retriedAt < intervalMs) return

    this.#isRetrying = true
    this.#retriedAt = this.#context.clock.monotonic()
    try {
      const backupsToUpload = backupsOfCluster(cluster.id, await this.#local.list()).filter(
        ({ about, verifiedAt }) =>
          verifiedAt !== null && isBackupUploader(about.node, cluster.self.name, cluster.servers),
      )

      const names = new Set(backupsToUpload.map(({ about }) => about.name))
      for (const missingBackups of this.missingBackups.values()) {
        for (const name of missingBackups.keys()) if (!names.has(name)) missingBackups.delete(name)
      }
      await Promise.all(
        this.destinations.map((destination) => this.#upload(destination, cluster, backupsToUpload)),
      )
    } catch (error) {
      this.#context.log('warn', 'backup.not-copied', { message: errorText(error) })
    } finally {
      this.#isRetrying = false
    }
  }

  /** Uploads backups to one destination. It never overwrites a different backup of the same name. */
  async #upload(
    destination: BackupDestination,
    cluster: Cluster,
    backups: readonly CheckedBackup[],
  ): Promise<void> {
    const { log, clock } = this.#context
    const missingBackups = this.missingBackups.get(destination) ?? new Map<string, BackupError>()
    const pending = [...backups].sort((a, b) => b.about.at - a.about.at)
    let isChanged = false

    try {
      const storedBackups = await destination.list()
      const allBackups = [
        ...backupsOfCluster(cluster.id, storedBackups),
        ...pending.map((backup) => ({ ...backup, verifiedAt: null })),
      ]
      const expiredIds = new Set(beyondRetention(allBackups, this.#retainCount, clock.now()))

      // Take each backup off `pending` only when it has been handled, so that an error is recorded for all the rest.
      for (let [backup] = pending; backup !== undefined; [backup] = pending) {
        const { id, about } = backup
        const existingCopy = storedBackups.find((stored) => stored.about.name === about.name)
        if (existingCopy !== undefined && existingCopy.id !== id) {
          this.#recordFailure(
            destination,
            pending.splice(0, 1),
            nameConflictError(existingCopy.about, cluster),
          )
        } else {
          if (!expiredIds.has(id) && (existingCopy?.verifiedAt ?? null) === null) {
            await destination.put(backup, this.#local.path(about.name))
            isChanged = true
          }
          try {
            if (!expiredIds.has(id)) await this.#images.put(destination, about)
            missingBackups.delete(about.name)
          } catch (error) {
            const { message, hint } = asBackupError(error)
            this.#recordFailure(
              destination,
              [backup],
              new BackupError(`the backup’s container images were not copied: ${message}`, hint),
            )
          }
          pending.shift()
        }
      }
    } catch (error) {
      this.#recordFailure(destination, pending, error)
    }

    if (!isChanged) return
    // Delete expired backups. A failure is only logged, because the S3 credentials may intentionally lack delete
    // permission, with a bucket lifecycle rule expiring the backups instead.
    await applyRetention(destination, cluster, this.#retainCount, this.#context)
      .then(() => this.#images.prune(destination, cluster.id))
      .catch((error: unknown) =>
        log('info', 'backup.not-removed', { place: destination.name, message: errorText(error) }),
      )
  }

  #recordFailure(destination: BackupDestination, backups: readonly CheckedBackup[], error: unknown): void {
    const failure = asBackupError(error)
    for (const { about } of backups) {
      this.#context.count('backup.not-copied')
      this.#context.log('warn', 'backup.not-copied', {
        name: about.name,
        to: destination.name,
        message: failure.message,
      })
      this.missingBackups.get(destination)?.set(about.name, failure)
    }
  }
}

const nameConflictError = (existing: CheckedBackup['about'], cluster: Cluster): BackupError =>
  new BackupError(
    `there is already another backup called ${existing.name}`,
    existing.cluster === cluster.id
      ? 'delete the existing backup, or move it elsewhere'
      : 'the existing backup belongs to another cluster, so keep it, and give each cluster a folder or prefix of its own',
  )
