/** Saves a backup: takes a snapshot, encrypts it, and copies it to the other servers and external destinations. */
import { existsSync } from 'node:fs'
import { rm, stat } from 'node:fs/promises'
import { errorText } from '../../core/base/error-text.ts'
import type { Digest } from '../../core/base/ids.ts'
import { makeDirectoryDurably } from '../../host/base/files/durable-file.ts'
import { needSpace } from '../../host/downloads/store.ts'
import { BackupError } from './backup-errors.ts'
import { BACKUP_NAME, type CheckedBackup, sealBackup } from './backup-file.ts'
import type { BackupPlaces } from './backup-places.ts'
import type { Occasion } from './core/schedule.ts'
import { ownImagesOf } from './core/setup.ts'
import { applyRetention } from './external-copies.ts'
import { imageName } from './image-copies.ts'
import { backupsOfCluster, type ListedBackup } from './list-backups.ts'
import type { PeerCopies } from './peer-copies.ts'
import { settingsToSave } from './saved-settings.ts'
import type { BackupCluster, BackupOptions, SavedBackup } from './types.ts'

export class BackupSaver {
  readonly #options: BackupOptions
  readonly #places: BackupPlaces
  readonly #peers: PeerCopies
  readonly #onSaved: OnSaved
  #saving = 0
  /** The last rollout for which a backup was saved. */
  #backedUpFor: string | null = null

  constructor(options: BackupOptions, places: BackupPlaces, peers: PeerCopies, onSaved: OnSaved) {
    this.#options = options
    this.#places = places
    this.#peers = peers
    this.#onSaved = onSaved
  }

  get isSaving(): boolean {
    return this.#saving > 0
  }

  /** Saves a datastore backup. If it directly follows a restore, `restored` is the ID of the restored backup. */
  async save(name: string | null, isScheduled: boolean, restored?: Digest): Promise<SavedBackup> {
    if (name !== null && !isScheduled) {
      if (!BACKUP_NAME.test(name)) throw invalidName(name)
      const { backups } = await this.#places.list(this.#options.cluster())
      if (backups.some(({ about }) => about.name === name)) throw nameTaken(name)
    }
    return this.#replicate(this.#places.jobs.run(() => this.#make(name, isScheduled, restored)))
  }

  async beforeChange(rollout: string): Promise<void> {
    if (rollout === this.#backedUpFor) return
    const made = this.#places.jobs.run(() =>
      this.#make(nameFor('before-change', this.#options.clock.now()), true),
    )
    // Copy the backup to the other locations in the background, so that the rollout is not delayed.
    void this.#replicate(made).catch((error: unknown) =>
      this.#options.log('warn', 'backup.failed', { message: errorText(error) }),
    )
    if (await made.catch(() => null)) this.#backedUpFor = rollout
  }

  async #make(given: string | null, isScheduled: boolean, restored?: Digest): Promise<CheckedBackup> {
    const { distribution, content, clock, log } = this.#options
    const { local, work } = this.#places
    const cluster = this.#places.cluster()
    const [token] = this.#options.tokens()
    if (token === null) {
      throw new BackupError(
        'cannot encrypt the backup: this node does not know the network’s token yet',
        'try again in a moment',
      )
    }
    const at = clock.now()
    const isUsersName = given !== null && !isScheduled
    const name = isUsersName ? given : this.#unusedName(given ?? `${cluster.network}-${timeText(at)}`)
    if (!BACKUP_NAME.test(name)) throw invalidName(name)
    if (existsSync(local.path(name))) throw nameTaken(name)
    await rm(work, { recursive: true, force: true })
    await makeDirectoryDurably(work)
    try {
      const stored = await local.list()
      const before = stored.map(({ about }) => about.bytes)
      // Require twice the largest earlier snapshot's size, because the snapshot and its encrypted copy
      // exist at the same time.
      await needSpace(work, 2 * Math.max(0, ...before), name)
      // List the volumes first, so that the snapshot contains every backup record that the list promises.
      const volumes = await this.#options.volumeIndex?.().catch((error: unknown) => {
        // Only the preview of a recovery needs the list, so the backup is saved without it.
        log('warn', 'backup.volumes-not-listed', { name, message: errorText(error) })
        return undefined
      })
      const taken = await distribution.save(work)
      // Read the manifests after taking the etcd snapshot, so that a restore never applies manifests
      // older than the data.
      const { id: genesis, network, self, kind, setup } = this.#places.cluster()
      const saved = await settingsToSave(setup, content.find)
      const images = ownImagesOf(setup).map((image) => imageName(token, image))
      const restoredFrom = originOf(backupsOfCluster(genesis, stored), restored)
      const about = {
        name,
        at,
        cluster: genesis,
        network,
        node: self.name,
        kind,
        isScheduled,
        images,
        restoredFrom,
      }
      const { version, status } = taken
      const { size: bytes } = await stat(taken.path)
      await needSpace(work, bytes, name)
      await sealBackup(
        { ...taken, settings: { ...saved, volumes, other: this.#options.otherSettings?.() } },
        { ...about, version, status, bytes },
        token,
        local.path(name),
        cluster.level,
      )
      const checked = await local.verify(name)
      log('info', 'backup.saved', { name, bytes: checked.bytes })
      return checked
    } finally {
      await rm(work, { recursive: true, force: true })
    }
  }

  /** A generated name has the time in seconds, so a second backup within that second gets a number. */
  #unusedName(generated: string): string {
    let name = generated
    for (let number = 2; existsSync(this.#places.local.path(name)); number += 1) {
      name = `${generated}-${number}`
    }
    return name
  }

  /** Waits until a new backup is written, copies it to the other backup locations, and deletes expired backups. */
  async #replicate(made: Promise<CheckedBackup>): Promise<SavedBackup> {
    const { settings, clock } = this.#options
    const places = this.#places
    this.#saving += 1
    try {
      const checked = await made
      const cluster = places.cluster()
      await Promise.all([
        this.#peers.offer(cluster, checked.about.name),
        places.external.put(cluster, checked),
      ])
      void places.external.retryMissing(cluster)
      await places.jobs.run(() => applyRetention(places.local, cluster, settings.keep, this.#options))
      const { backups } = await places.list(cluster)
      this.#onSaved(cluster, backups)
      const own = { name: cluster.self.name, verifiedAt: clock.now() }
      const found = backups.find(({ id }) => id === checked.id) ?? { ...checked, places: [own] }
      return { ...found, missing: this.#missingAt(cluster, found) }
    } finally {
      this.#saving -= 1
    }
  }

  #missingAt(cluster: BackupCluster, { about, places }: ListedBackup): SavedBackup['missing'] {
    return [
      ...cluster.servers
        .filter(({ name, alive }) => alive && !places.some((place) => place.name === name))
        .map(({ name }) => ({
          name,
          why: 'it has not copied the backup',
          hint: `see \`muster logs ${name}\``,
        })),
      ...[...this.#places.external.lacking].flatMap(([{ name }, lacks]) => {
        const error = lacks.get(about.name)
        return error === undefined ? [] : [{ name, why: error.message, hint: error.hint }]
      }),
    ]
  }
}

/** Called after a backup has been saved, with the list of all backups in all locations. */
type OnSaved = (cluster: BackupCluster, backups: readonly ListedBackup[]) => void

/** The maximum length of a backup's name. It must match the limit in the BACKUP_NAME regular expression. */
const NAME_MAX = 96

/**
 * If this cluster was recovered from another cluster's backup, returns that backup's ID. Every new backup copies the ID
 * from an earlier backup's header, so that the ID survives when old backups are pruned.
 */
function originOf(own: readonly CheckedBackup[], restored: Digest | undefined): Digest | undefined {
  if (restored !== undefined && !own.some(({ id }) => id === restored)) return restored
  return own.toSorted((a, b) => b.about.at - a.about.at).flatMap(({ about }) => about.restoredFrom ?? [])[0]
}

const invalidName = (name: string): BackupError =>
  new BackupError(
    name.length > NAME_MAX
      ? `the name of a backup can have up to ${NAME_MAX} characters, but this one has ${name.length}`
      : `${JSON.stringify(name)} is not a valid name for a backup`,
    `use up to ${NAME_MAX} characters: a-z, 0-9, ., _ and -`,
  )

const nameTaken = (name: string): BackupError =>
  new BackupError(`there is already a backup called ${name}`, 'choose another name')

export const nameFor = (occasion: `${Occasion}${string}`, now: number): string =>
  `${occasion}-${timeText(now)}`

/** Formats a time in UTC, such as 20261220-073018. */
const timeText = (at: number): string =>
  new Date(at).toISOString().slice(0, 19).replace(/[-:]/g, '').replace('T', '-')
