/** Saves a backup: takes a snapshot, encrypts it, and copies it to the other servers and external destinations. */
import { existsSync } from 'node:fs'
import { rm, stat } from 'node:fs/promises'
import { errorText } from '../../core/base/error-text.ts'
import type { Digest } from '../../core/base/ids.ts'
import { makeDirectoryDurably } from '../../host/base/files/durable-file.ts'
import { assertFreeSpace } from '../../host/downloads/store.ts'
import { BackupError } from './backup-errors.ts'
import { BACKUP_NAME, type CheckedBackup, encryptBackup } from './backup-file.ts'
import type { BackupLocations } from './backup-locations.ts'
import type { BackupTrigger } from './core/schedule.ts'
import { listUploadedImages } from './core/setup.ts'
import { applyRetention } from './external-copies.ts'
import { imageName } from './image-copies.ts'
import { backupsOfCluster, type ListedBackup } from './list-backups.ts'
import type { PeerCopies } from './peer-copies.ts'
import { settingsToSave } from './saved-settings.ts'
import type { BackupCluster, BackupOptions, SavedBackup } from './types.ts'

export class BackupSaver {
  readonly #options: BackupOptions
  readonly #locations: BackupLocations
  readonly #peers: PeerCopies
  readonly #onSaved: OnSaved
  #activeSaves = 0
  /** The last rollout for which a backup was saved. */
  #backedUpFor: string | null = null

  constructor(options: BackupOptions, locations: BackupLocations, peers: PeerCopies, onSaved: OnSaved) {
    this.#options = options
    this.#locations = locations
    this.#peers = peers
    this.#onSaved = onSaved
  }

  get isSaving(): boolean {
    return this.#activeSaves > 0
  }

  /** Saves a datastore backup. If it directly follows a restore, `restoredId` is the ID of the restored backup. */
  async save(name: string | null, isScheduled: boolean, restoredId?: Digest): Promise<SavedBackup> {
    if (name !== null && !isScheduled) {
      if (!BACKUP_NAME.test(name)) throw invalidNameError(name)
      const { backups } = await this.#locations.list(this.#options.cluster())
      if (backups.some(({ about: header }) => header.name === name)) throw nameTakenError(name)
    }
    return this.#replicate(this.#locations.jobs.run(() => this.#create(name, isScheduled, restoredId)))
  }

  /** Saves one backup per rollout, before the rollout changes anything. A failure is only logged. */
  async beforeChange(rollout: string): Promise<void> {
    if (rollout === this.#backedUpFor) return

    const creation = this.#locations.jobs.run(() =>
      this.#create(formatBackupName('before-change', this.#options.clock.now()), true),
    )
    // Copy the backup to the other locations in the background, so that the rollout is not delayed.
    void this.#replicate(creation).catch((error: unknown) =>
      this.#options.log('warn', 'backup.failed', { message: errorText(error) }),
    )
    if (await creation.catch(() => null)) this.#backedUpFor = rollout
  }

  async #create(
    requestedName: string | null,
    isScheduled: boolean,
    restoredId?: Digest,
  ): Promise<CheckedBackup> {
    const { distribution, content, clock, log } = this.#options
    const { local, workDirectory } = this.#locations
    const cluster = this.#locations.cluster()
    const [token] = this.#options.tokens()
    if (token === null) {
      throw new BackupError(
        'cannot encrypt the backup: this node does not know the network’s token yet',
        'try again in a moment',
      )
    }

    const timestamp = clock.now()
    const isUsersName = requestedName !== null && !isScheduled
    const name = isUsersName
      ? requestedName
      : this.#unusedName(requestedName ?? `${cluster.network}-${timeText(timestamp)}`)
    if (!BACKUP_NAME.test(name)) throw invalidNameError(name)
    if (existsSync(local.path(name))) throw nameTakenError(name)

    await rm(workDirectory, { recursive: true, force: true })
    await makeDirectoryDurably(workDirectory)
    try {
      const stored = await local.list()
      const earlierSizes = stored.map(({ about: header }) => header.bytes)
      // Require twice the largest earlier snapshot's size, because the snapshot and its encrypted copy
      // exist at the same time.
      await assertFreeSpace(workDirectory, 2 * Math.max(0, ...earlierSizes), name)

      // List the volumes first, so that the snapshot contains every backup record that the list promises.
      const volumes = await this.#options.volumeIndex?.().catch((error: unknown) => {
        // Only the preview of a recovery needs the list, so the backup is saved without it.
        log('warn', 'backup.volumes-not-listed', { name, message: errorText(error) })
        return undefined
      })

      const snapshot = await distribution.save(workDirectory)
      // Read the manifests after taking the etcd snapshot, so that a restore never applies manifests
      // older than the data.
      const { id: clusterId, network, self, kind, setup } = this.#locations.cluster()
      const savedSettings = await settingsToSave(setup, content.find)
      const images = listUploadedImages(setup).map((image) => imageName(token, image))
      const restoredFrom = restoredFromId(backupsOfCluster(clusterId, stored), restoredId)
      const header = {
        name,
        at: timestamp,
        cluster: clusterId,
        network,
        node: self.name,
        kind,
        isScheduled,
        images,
        restoredFrom,
      }

      const { version, status } = snapshot
      const { size: bytes } = await stat(snapshot.path)
      await assertFreeSpace(workDirectory, bytes, name)
      await encryptBackup(
        { ...snapshot, settings: { ...savedSettings, volumes, other: this.#options.otherSettings?.() } },
        { ...header, version, status, bytes },
        token,
        local.path(name),
        cluster.level,
      )

      const checked = await local.verify(name)
      log('info', 'backup.saved', { name, bytes: checked.bytes })
      return checked
    } finally {
      await rm(workDirectory, { recursive: true, force: true })
    }
  }

  /** A generated name has the time in seconds, so a second backup within that second gets a number. */
  #unusedName(generated: string): string {
    let name = generated
    for (let number = 2; existsSync(this.#locations.local.path(name)); number += 1) {
      name = `${generated}-${number}`
    }
    return name
  }

  /** Waits until a new backup is written, copies it to the other backup locations, and deletes expired backups. */
  async #replicate(creation: Promise<CheckedBackup>): Promise<SavedBackup> {
    const { settings, clock } = this.#options
    const locations = this.#locations
    this.#activeSaves += 1
    try {
      const checked = await creation
      const cluster = locations.cluster()

      await Promise.all([
        this.#peers.offer(cluster, checked.about.name),
        locations.external.put(cluster, checked),
      ])
      void locations.external.retryMissing(cluster)
      await locations.jobs.run(() => applyRetention(locations.local, cluster, settings.keep, this.#options))

      const { backups } = await locations.list(cluster)
      this.#onSaved(cluster, backups)
      const localCopy = { name: cluster.self.name, verifiedAt: clock.now() }
      const listed = backups.find(({ id }) => id === checked.id) ?? { ...checked, places: [localCopy] }
      return { ...listed, missing: this.#missingCopies(cluster, listed) }
    } finally {
      this.#activeSaves -= 1
    }
  }

  #missingCopies(
    cluster: BackupCluster,
    { about: header, places: locations }: ListedBackup,
  ): SavedBackup['missing'] {
    return [
      ...cluster.servers
        .filter(({ name, alive }) => alive && !locations.some((location) => location.name === name))
        .map(({ name }) => ({
          name,
          why: 'it has not copied the backup',
          hint: `see \`muster logs ${name}\``,
        })),
      ...[...this.#locations.external.missingBackups].flatMap(([{ name }, missingBackups]) => {
        const error = missingBackups.get(header.name)
        return error === undefined ? [] : [{ name, why: error.message, hint: error.hint }]
      }),
    ]
  }
}

/** Called after a backup has been saved, with the list of all backups in all locations. */
type OnSaved = (cluster: BackupCluster, backups: readonly ListedBackup[]) => void

/** The maximum length of a backup's name. It must match the limit in the BACKUP_NAME regular expression. */
const NAME_LENGTH_MAX = 96

/**
 * If this cluster was recovered from another cluster's backup, returns that backup's ID. Every new backup copies the ID
 * from an earlier backup's header, so that the ID survives when old backups are pruned.
 */
function restoredFromId(
  clusterBackups: readonly CheckedBackup[],
  restoredId: Digest | undefined,
): Digest | undefined {
  if (restoredId !== undefined && !clusterBackups.some(({ id }) => id === restoredId)) return restoredId
  return clusterBackups
    .toSorted((a, b) => b.about.at - a.about.at)
    .flatMap(({ about: header }) => header.restoredFrom ?? [])[0]
}

const invalidNameError = (name: string): BackupError =>
  new BackupError(
    name.length > NAME_LENGTH_MAX
      ? `the name of a backup can have up to ${NAME_LENGTH_MAX} characters, but this one has ${name.length}`
      : `${JSON.stringify(name)} is not a valid name for a backup`,
    `use up to ${NAME_LENGTH_MAX} characters: a-z, 0-9, ., _ and -`,
  )

const nameTakenError = (name: string): BackupError =>
  new BackupError(`there is already a backup called ${name}`, 'choose another name')

export const formatBackupName = (trigger: `${BackupTrigger}${string}`, now: number): string =>
  `${trigger}-${timeText(now)}`

/** Formats a time in UTC, such as 20261220-073018. */
const timeText = (timestamp: number): string =>
  new Date(timestamp).toISOString().slice(0, 19).replace(/[-:]/g, '').replace('T', '-')
