/** Copies backups to external destinations, and remembers what each lacks. */

import { errorText } from '../../core/base/error-text.ts'
import type { Digest } from '../../core/base/ids.ts'
import type { LogAndCount } from '../../host/downloads/download-options.ts'
import { asBackupError, BackupError } from './backup-errors.ts'
import type { CheckedBackup } from './backup-file.ts'
import { sendsBackup } from './core/schedule.ts'
import type { BackupDestination, BackupFolder } from './destination.ts'
import { backupsOfCluster, beyondRetention } from './list-backups.ts'

interface Cluster {
  readonly id: Digest
  readonly self: { readonly name: string }
  readonly servers: readonly { readonly name: string; readonly alive: boolean }[]
}

const MAKE_UP_MS = 10 * 60_000

export async function applyRetention(
  place: BackupDestination,
  { id: genesis }: Pick<Cluster, 'id'>,
  keep: number,
  log: LogAndCount['log'],
): Promise<void> {
  const kept = backupsOfCluster(genesis, await place.list())
  const gone = new Set(beyondRetention(kept, keep))
  for (const { id, about } of kept) {
    if (!gone.has(id)) continue
    await place.remove(about.name)
    log('info', 'backup.removed', { name: about.name, place: place.name })
  }
}

export class ExternalCopies {
  readonly places: readonly BackupDestination[]
  readonly lacking: ReadonlyMap<BackupDestination, Map<string, BackupError>>
  readonly #shelf: BackupFolder
  readonly #keep: number
  readonly #reporter: LogAndCount
  #madeUpAt = Number.NEGATIVE_INFINITY
  #isMakingUp = false

  /** @param shelf this server's own backups */
  constructor(
    places: readonly BackupDestination[],
    shelf: BackupFolder,
    keep: number,
    reporter: LogAndCount,
  ) {
    this.places = places
    this.lacking = new Map(places.map((place) => [place, new Map()]))
    this.#shelf = shelf
    this.#keep = keep
    this.#reporter = reporter
  }

  async put(cluster: Cluster, backup: CheckedBackup): Promise<void> {
    await Promise.all(this.places.map((place) => this.#bring(place, cluster, [backup])))
    // It may take others now, too.
    this.#madeUpAt = Number.NEGATIVE_INFINITY
  }

  /** A destination may have been offline for days. */
  async makeUp(cluster: Cluster): Promise<void> {
    if (this.#isMakingUp || performance.now() - this.#madeUpAt < MAKE_UP_MS) return
    this.#isMakingUp = true
    this.#madeUpAt = performance.now()
    try {
      const own = backupsOfCluster(cluster.id, await this.#shelf.list()).filter(
        ({ about, verifiedAt }) =>
          verifiedAt !== null && sendsBackup(about.node, cluster.self.name, cluster.servers),
      )
      const names = new Set(own.map(({ about }) => about.name))
      for (const lacks of this.lacking.values())
        for (const name of lacks.keys()) if (!names.has(name)) lacks.delete(name)
      await Promise.all(this.places.map((place) => this.#bring(place, cluster, own)))
    } catch (error) {
      this.#reporter.log('warn', 'backup.not-copied', { message: errorText(error) })
    } finally {
      this.#isMakingUp = false
    }
  }

  /** Never overwrites another backup of the same name. */
  async #bring(place: BackupDestination, cluster: Cluster, backups: readonly CheckedBackup[]): Promise<void> {
    const { log } = this.#reporter
    const lacks = this.lacking.get(place) ?? new Map<string, BackupError>()
    const left = [...backups].sort((a, b) => b.about.at - a.about.at)
    let isChanged = false
    try {
      const kept = await place.list()
      const all = [
        ...backupsOfCluster(cluster.id, kept),
        ...left.map((backup) => ({ ...backup, verifiedAt: null })),
      ]
      const gone = new Set(beyondRetention(all, this.#keep))
      for (let [backup] = left; backup !== undefined; [backup] = left) {
        const { id, about } = backup
        const there = kept.find((one) => one.about.name === about.name)
        if (there !== undefined && there.id !== id) this.#miss(place, left.splice(0, 1), namesake(about.name))
        else {
          if (!gone.has(id) && (there?.verifiedAt ?? null) === null) {
            await place.put(backup, this.#shelf.path(about.name))
            isChanged = true
          }
          lacks.delete(about.name)
          left.shift()
        }
      }
    } catch (error) {
      this.#miss(place, left, error)
    }
    if (!isChanged) return
    // Keys that may not delete protect well: then a lifecycle rule of the bucket removes old backups.
    await applyRetention(place, cluster, this.#keep, log).catch((error: unknown) =>
      log('info', 'backup.not-removed', { place: place.name, message: errorText(error) }),
    )
  }

  #miss(place: BackupDestination, backups: readonly CheckedBackup[], error: unknown): void {
    const fault = asBackupError(error)
    for (const { about } of backups) {
      this.#reporter.count('backup.not-copied')
      this.#reporter.log('warn', 'backup.not-copied', {
        name: about.name,
        to: place.name,
        message: fault.message,
      })
      this.lacking.get(place)?.set(about.name, fault)
    }
  }
}

const namesake = (name: string): BackupError =>
  new BackupError(`there is already another backup called ${name}`, 'remove that one, or move it elsewhere')
