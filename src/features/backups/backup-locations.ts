/** Groups the locations of backups: the local disk, the other servers and the external destinations. */

import { join } from 'node:path'
import { SerialQueue } from '../../host/base/serial-queue.ts'
import type { Streams } from '../../host/net/p2p/streams/streams.ts'
import { volatileFolderProblems } from '../../host/observe/preflight/volatile-data.ts'
import { BackupError } from './backup-errors.ts'
import { NameReservations } from './backup-names.ts'
import { type BackupDestination, BackupFolder } from './destination.ts'
import { ExternalCopies } from './external-copies.ts'
import { ImageCopies } from './image-copies.ts'
import { type BackupListing, listBackups } from './list-backups.ts'
import { BackupPeer } from './peers.ts'
import { S3Destination } from './s3-destination.ts'
import { cachePerTarget } from './s3-target.ts'
import type { BackupCluster, BackupOptions } from './types.ts'

export class BackupLocations {
  /** The backups on this machine's disk. */
  readonly local: BackupFolder
  /** A temporary directory, for one job at a time. */
  readonly workDirectory: string
  readonly images: ImageCopies
  readonly names: NameReservations
  readonly #options: BackupOptions
  readonly #currentDestinations: () => Pick<BackupLocations, 's3' | 'offSite' | 'external'>
  #streams: Streams | null = null
  /** Runs backup jobs one at a time, because they share one temporary directory. */
  readonly jobs = new SerialQueue()

  constructor(options: BackupOptions, stopped: AbortSignal) {
    const { directory, origin, settings } = options
    this.#options = options
    // The last argument says whether muster may create the directory. It never creates a configured folder.
    this.local = new BackupFolder('here', directory, true)
    this.workDirectory = join(directory, 'work')
    const refuseVolatile = async (): Promise<void> => {
      for (const { message, hint } of await volatileFolderProblems(settings))
        throw new BackupError(message, hint)
    }
    const folder =
      settings.folder === null
        ? null
        : new BackupFolder(settings.folder, settings.folder, false, '/', refuseVolatile)
    this.images = new ImageCopies(options)
    this.names = new NameReservations(this, options.clock)

    this.#currentDestinations = cachePerTarget(options.bucket, (target) => {
      const s3 = target && new S3Destination({ ...target, origin, signal: stopped })
      const offSite = [folder, s3].filter((destination) => destination !== null)
      const writable = settings.isDrill ? [] : offSite
      const external = new ExternalCopies(writable, this.local, this.images, settings.keep, options)
      return { s3, offSite, external }
    })
  }

  get s3(): S3Destination | null {
    return this.#currentDestinations().s3
  }

  /** The off-site backup directory and S3 bucket. The `backups.drill` setting makes them read-only. */
  get offSite(): readonly BackupDestination[] {
    return this.#currentDestinations().offSite
  }

  get external(): ExternalCopies {
    return this.#currentDestinations().external
  }

  /** Enables backup transfers from other servers. Call it once the peer-to-peer network has started. */
  join(streams: Streams): void {
    this.#streams = streams
  }

  /** Returns this machine's cluster. Throws a BackupError if it is not in a cluster with a datastore. */
  cluster(): BackupCluster {
    const cluster = this.#options.cluster()
    if (cluster !== null) return cluster
    throw new BackupError(
      'backups are unavailable, because this node is not in a cluster with a datastore',
      '`muster status` shows what this node is waiting for',
    )
  }

  peersOf({ servers, self }: BackupCluster): BackupPeer[] {
    const streams = this.#streams
    if (streams === null) return []
    return servers
      .filter(({ id }) => id !== self.id)
      .map(({ id, name }) => new BackupPeer(id, name, streams, this.#options.clock))
  }

  list(cluster: BackupCluster | null): Promise<BackupListing> {
    const { local, offSite } = this
    const localSource = { name: cluster?.self.name ?? local.name, list: local.list.bind(local) }
    if (cluster === null) return listBackups([localSource, ...offSite], [])

    // An agent does not query the servers, because servers list their backups only to other servers.
    return isServer(cluster)
      ? listBackups([localSource, ...this.peersOf(cluster), ...offSite], [])
      : listBackups([localSource, ...offSite], cluster.servers)
  }
}

export const isServer = ({ servers, self }: BackupCluster, id = self.id): boolean =>
  servers.some((server) => server.id === id)
