/** Keeps a copy of each backup on every server. A server offers its new backups, and the others fetch them. */
import { existsSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { errorText } from '../../core/base/error-text.ts'
import { makeDirectoryDurably } from '../../host/base/files/durable-file.ts'
import { ByteRateLimit } from '../../host/downloads/byte-rate-limit.ts'
import { assertFreeSpace } from '../../host/downloads/store.ts'
import type { Streams } from '../../host/net/p2p/streams/streams.ts'
import { asBackupError, BackupError } from './backup-errors.ts'
import { type CheckedBackup, checkBackup } from './backup-file.ts'
import { type BackupLocations, isServer } from './backup-locations.ts'
import type { DefaultSchedule } from './default-schedule.ts'
import { applyRetention } from './external-copies.ts'
import { backupsOfCluster, beyondRetention, withListTimeout } from './list-backups.ts'
import { type BackupPeer, serveBackups } from './peers.ts'
import type { BackupCluster, BackupOptions } from './types.ts'

export class PeerCopies {
  /** The backups that this server could not copy, by name. */
  readonly missingBackups = new Map<string, BackupError>()
  readonly #options: BackupOptions
  readonly #locations: BackupLocations
  readonly #defaultSchedule: DefaultSchedule
  readonly #stopped: AbortSignal
  #caughtUpAt = Number.NEGATIVE_INFINITY

  constructor(
    options: BackupOptions,
    locations: BackupLocations,
    defaultSchedule: DefaultSchedule,
    stopped: AbortSignal,
  ) {
    this.#options = options
    this.#locations = locations
    this.#defaultSchedule = defaultSchedule
    this.#stopped = stopped
  }

  /** The monotonic time at which this server last finished fetching missed backups, or -Infinity if it never did. */
  get caughtUpAt(): number {
    return this.#caughtUpAt
  }

  serve(streams: Streams): Promise<void> {
    return serveBackups(streams, {
      local: this.#locations.local,
      rateLimit: new ByteRateLimit(this.#options.bytesPerSecond),
      mayHaveBackups: (peer) => {
        const cluster = this.#options.cluster()
        return cluster !== null && isServer(cluster) && isServer(cluster, peer)
      },
      catchUp: () => this.catchUp(),
      isDaily: () => this.#defaultSchedule.isDaily,
      hasReserved: (name) => this.#locations.names.has(name),
    })
  }

  /** Asks the reachable servers to copy a new backup. A failure is only logged. */
  async offer(cluster: BackupCluster, name: string): Promise<void> {
    const aliveIds = new Set(cluster.servers.filter((server) => server.alive).map(({ id }) => id))
    const reachablePeers = this.#locations.peersOf(cluster).filter(({ id }) => aliveIds.has(id))
    await Promise.all(
      reachablePeers.map((peer) =>
        peer.offer(name).catch((error: unknown) => {
          this.#options.log('warn', 'backup.not-copied', { name, to: peer.name, message: errorText(error) })
        }),
      ),
    )
  }

  /** Fetches the backups that only other servers have, except those that retention would delete. */
  catchUp(): Promise<void> {
    return this.#locations.jobs.run(async () => {
      const { settings, clock } = this.#options
      const { local } = this.#locations
      const cluster = this.#options.cluster()
      if (cluster === null || !isServer(cluster)) return

      const peers = this.#locations.peersOf(cluster)
      await this.#learnSchedule(peers)
      this.missingBackups.clear()

      const lists = await Promise.all(
        peers.map(async (peer) => ({ peer, kept: await withListTimeout(peer.list()).catch(() => []) })),
      )
      const localBackups = await local.list()
      const allBackups = [...localBackups, ...lists.flatMap(({ kept: backups }) => backups)]
      const expiredIds = beyondRetention(backupsOfCluster(cluster.id, allBackups), settings.keep, clock.now())

      for (const { peer, kept: backups } of lists) {
        for (const backup of backups) {
          const shouldCopy = backup.about.cluster === cluster.id && !expiredIds.includes(backup.id)
          if (!shouldCopy || this.#stopped.aborted) continue

          const { name } = backup.about
          if (!existsSync(local.path(name))) {
            await this.#copy(peer, backup)
          } else if (localBackups.some(({ id, about }) => about.name === name && id !== backup.id)) {
            this.missingBackups.set(name, sharedNameError(peer.name, local.path(name)))
          }
        }
      }

      await applyRetention(local, cluster, settings.keep, this.#options)
      this.#caughtUpAt = clock.monotonic()
    })
  }

  /** Asks the other servers whether the cluster has daily backups by default, and if so enables them on this server. */
  async #learnSchedule(peers: readonly BackupPeer[]): Promise<void> {
    if (!this.#options.settings.usesDefault || this.#defaultSchedule.isDaily) return
    const answers = await Promise.all(peers.map((peer) => withListTimeout(peer.isDaily()).catch(() => false)))
    if (answers.includes(true)) await this.#defaultSchedule.enableDaily()
  }

  async #copy(peer: BackupPeer, backup: CheckedBackup): Promise<void> {
    const { log } = this.#options
    const { local, workDirectory } = this.#locations
    const { name } = backup.about
    const downloadPath = join(workDirectory, `${name}.copy`)

    try {
      await makeDirectoryDurably(workDirectory)
      // Require twice the backup's size, because the download and its copy in the backup directory
      // exist at the same time.
      await assertFreeSpace(workDirectory, 2 * backup.bytes, name)

      await peer.fetch(name, downloadPath)
      const checked = await checkBackup(downloadPath, name)
      if (checked.id !== backup.id) throw new Error(`${peer.name} sent a different backup`)
      await local.put(checked, downloadPath)
      log('info', 'backup.copied', { name, from: peer.name })
      this.missingBackups.delete(name)
    } catch (error) {
      log('warn', 'backup.not-copied', { name, from: peer.name, message: errorText(error) })
      this.missingBackups.set(name, asBackupError(error))
    } finally {
      await rm(downloadPath, { force: true })
    }
  }
}

/** muster 0.9.0 could give two backups one name. A location has room for only one of them. */
const sharedNameError = (peer: string, path: string): BackupError =>
  new BackupError(
    `${peer} has a different backup with the same name`,
    `both can be restored by the IDs in \`muster snapshot list\`. Choose one, and move the other off the servers that have it, from ${path}`,
  )
