/** Saves a backup: takes a snapshot, encrypts it, and copies it to the other servers and external destinations. */
import { existsSync } from 'node:fs'
import { rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { errorText } from '../../core/base/error-text.ts'
import type { Digest } from '../../core/base/ids.ts'
import { makeDirectoryDurably, moveDurably } from '../../host/base/files/durable-file.ts'
import { assertFreeSpace } from '../../host/downloads/store.ts'
import { BackupError } from './backup-errors.ts'
import { type BackupHeader, type CheckedBackup, encryptBackup, openBackup } from './backup-file.ts'
import type { BackupLocations } from './backup-locations.ts'
import { type BackupName, generateBackupName, nameTakenError } from './backup-names.ts'
import type { RolloutBackup } from './core/rollout-backup.ts'
import { listUploadedImages } from './core/setup.ts'
import { applyRetention } from './external-copies.ts'
import { imageName } from './image-copies.ts'
import { backupsOfCluster, type ListedBackup } from './list-backups.ts'
import type { PeerCopies } from './peer-copies.ts'
import { settingsToSave } from './saved-settings.ts'
import type { BackupCluster, BackupOptions, SavedBackup } from './types.ts'

type BackupRequest = BackupName &
  Pick<BackupHeader, 'isScheduled' | 'rollout'> & { readonly restoredId?: Digest | undefined }

export class BackupSaver {
  readonly #options: BackupOptions
  readonly #locations: BackupLocations
  readonly #peers: PeerCopies
  readonly #onSaved: OnSaved
  #activeSaves = 0
  /** The last rollout whose backup this server has opened. */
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

  /** Saves an automatic backup. If it directly follows a restore, `restoredId` is the ID of the restored backup. */
  save(name = this.#defaultName(), restoredId?: Digest): Promise<SavedBackup> {
    return this.#replicate(this.#create({ name, isScheduled: true, restoredId }))
  }

  async saveManually(name: string | null): Promise<SavedBackup> {
    const save = (chosen: BackupName) => this.#replicate(this.#create({ ...chosen, isScheduled: false }))
    return name === null ? save({ name: this.#defaultName() }) : this.#locations.names.withName(name, save)
  }

  /** Makes sure that this server has a backup from before a rollout. Throws only if the backup is required. */
  async beforeChange({ rollout, isRequired }: RolloutBackup): Promise<void> {
    if (rollout === this.#backedUpFor) return

    try {
      if (!(await this.#opensBackupOf(rollout))) {
        const name = generateBackupName('before-change', this.#options.clock.now())
        const checked = await this.#create({ name, isScheduled: true, rollout })
        // Copy the backup in the background, so that an unreachable location does not delay the rollout.
        void this.#replicate(Promise.resolve(checked)).catch((error: unknown) => this.#logFailure(error))
      }
      this.#backedUpFor = rollout
    } catch (error) {
      this.#logFailure(error)
      if (isRequired) throw error
    }
  }

  /** Makes a backup and opens it, but does not keep it. Throws if a real backup would fail. */
  rehearse(): Promise<void> {
    return this.#inWorkDirectory(async () => {
      await this.#write({ name: this.#defaultName(), isScheduled: true })
    })
  }

  #defaultName(): string {
    return generateBackupName(this.#locations.cluster().network, this.#options.clock.now())
  }

  #logFailure(error: unknown): void {
    this.#options.log('warn', 'backup.failed', { message: errorText(error) })
  }

  /** Whether this server has a backup that any server made for the rollout, and that backup opens. */
  #opensBackupOf(rollout: string): Promise<boolean> {
    return this.#inWorkDirectory(async () => {
      const { local } = this.#locations
      const stored = backupsOfCluster(this.#locations.cluster().id, await local.list())
      for (const { about } of stored.filter(({ about }) => about.rollout === rollout)) {
        try {
          await assertFreeSpace(this.#locations.workDirectory, about.bytes, about.name)
          await this.#open(local.path(about.name), about.name)
          return true
        } catch (error) {
          this.#logFailure(error)
        }
      }
      return false
    })
  }

  async #open(path: string, name: string): Promise<void> {
    const tokens = this.#options.tokens().filter((token) => token !== null)
    await openBackup(path, tokens, join(this.#locations.workDirectory, 'opened'), name)
  }

  /** Runs a job with an empty work directory, and deletes its unencrypted files afterwards. */
  #inWorkDirectory<T>(job: () => Promise<T>): Promise<T> {
    const { jobs, workDirectory } = this.#locations
    const clear = () => rm(workDirectory, { recursive: true, force: true })
    return jobs.run(async () => {
      await clear()
      await makeDirectoryDurably(workDirectory)
      return await job().finally(clear)
    })
  }

  #create(request: BackupRequest): Promise<CheckedBackup> {
    const { local } = this.#locations
    const { name } = request
    return this.#inWorkDirectory(async () => {
      if (existsSync(local.path(name))) throw nameTakenError(name)
      await moveDurably(await this.#write(request), local.path(name))

      const checked = await local.verify(name)
      this.#options.log('info', 'backup.saved', { name, bytes: checked.bytes })
      return checked
    })
  }

  /** Writes a backup into the work directory, and checks that it can be decrypted and unpacked. Returns its path. */
  async #write({ restoredId, ...request }: BackupRequest): Promise<string> {
    const { distribution, content, clock, log } = this.#options
    const { local, workDirectory } = this.#locations
    const [token] = this.#options.tokens()
    if (token === null) {
      throw new BackupError(
        'cannot encrypt the backup: this node does not know the network’s token yet',
        'try again in a moment',
      )
    }

    const timestamp = clock.now()
    const { name } = request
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
      ...request,
      at: timestamp,
      cluster: clusterId,
      network,
      node: self.name,
      kind,
      images,
      restoredFrom,
    }

    const { version, status } = snapshot
    const { size: bytes } = await stat(snapshot.path)
    await assertFreeSpace(workDirectory, bytes, name)
    const path = join(workDirectory, 'new.backup')
    await encryptBackup(
      { ...snapshot, settings: { ...savedSettings, volumes, other: this.#options.otherSettings?.() } },
      { ...header, version, status, bytes },
      token,
      path,
    )

    // Delete the snapshot first, so that the unpacked copy needs no further space.
    await rm(snapshot.path)
    await this.#open(path, name)
    return path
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
