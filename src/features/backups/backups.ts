/**
 * Saves backups of the datastore, copies them to other servers and external destinations, and unpacks them for a
 * restore. core/schedule.ts decides when a backup is due and when it expires.
 *
 *     <state>/backups/<name>.backup    encrypted; the date of `….verified` is that of its last check
 *     <state>/backups/open/<id>/       opened for a restore (distribution/opened-backup.ts)
 *     <state>/backups/work/            temporary
 */

import type { BackupSettings } from '../../config/local/backups.ts'
import { errorText } from '../../core/base/error-text.ts'
import type { Digest } from '../../core/base/ids.ts'
import type { Explanation, HostProblem } from '../../core/base/problem.ts'
import { type Token, TokenError } from '../../core/base/token.ts'
import type { Manifest } from '../../core/kubernetes/settings.ts'
import { pollEvery } from '../../host/base/shared-timer.ts'
import { DatastoreError } from '../../host/distribution/datastore-problems.ts'
import { ContentError } from '../../host/downloads/errors.ts'
import type { Streams } from '../../host/net/p2p/streams/streams.ts'
import { BackupAfterRestore } from './after-restore.ts'
import { BackupError } from './backup-errors.ts'
import { BackupLocations } from './backup-locations.ts'
import { DefaultSchedule } from './default-schedule.ts'
import type { BackupListing } from './list-backups.ts'
import { openForRestore, retainUnpackedBackup } from './open-for-restore.ts'
import { PeerCopies } from './peer-copies.ts'
import { BackupSaver, formatBackupName } from './save-backup.ts'
import { ScheduledBackups } from './scheduled-backups.ts'
import type { BackupOptions, RecoverableBackup, RestorableBackup, SavedBackup } from './types.ts'

export type { BackupSettings }

/** The operations on datastore backups. They throw BackupError or DatastoreError. */
export interface Backups {
  join(streams: Streams): Promise<void>
  list(): Promise<BackupListing>
  /** Saves a manual backup. The default name consists of the network's name and the time. */
  save(name: string | null): Promise<SavedBackup>
  /**
   * Decrypts and unpacks a backup for a restore. The token defaults to the network token.
   * @param from a name, an ID prefix, an absolute path or an `s3://` URL
   */
  open(from: string, token: Token | null): Promise<RestorableBackup>
  /** Unpacks a backup like `open`, and also downloads its container images for `muster snapshot recover`. */
  openWithImages(from: string, token: Token | null): Promise<RecoverableBackup>
  /**
   * Schedules a fresh backup for the moment when `backup` has been restored. Call this before starting the restore.
   * @param index the plan's current version number
   */
  beforeRestore(backup: Digest, index: number): Promise<void>
  isDueAfterRestore(): boolean
  /**
   * Extends the time for which a decrypted backup is kept on disk for a restore. Returns the backup's manifests, or
   * null if there is no decrypted copy.
   */
  retainUnpacked(id: Digest): Promise<readonly Manifest[] | null>
  /**
   * Saves one backup per rollout, before the first server changes. A failed backup is logged and does not block the
   * rollout, because the rollout takes its own datastore snapshot and may fix the cause of the failure.
   */
  beforeChange(rollout: string): Promise<void>
  /** Saves a backup before a cluster shutdown. It counts toward the retention limit for scheduled backups. */
  beforeShutdown(): Promise<SavedBackup>
  /**
   * Saves a backup after an app has changed. Retention counts these backups separately. Their names must begin with
   * `new-volume-`, because muster 0.3.0 recognizes them by that prefix.
   */
  afterAppChange(): Promise<SavedBackup>
  /** Names the locations that have a verified copy of a backup that this server saved, or null if it no longer exists. */
  completeCopies(id: string): Promise<string[] | null>
  /** Names the backup directory and S3 bucket. Empty if automatic backups are off, or the datastore is external. */
  destinations(): string[]
  isDrill(): boolean
  /** Returns the time of the newest datastore backup, or `{at: null}` if none exists. Only servers return a result. */
  newest(): { readonly at: number | null } | null
  problems(): HostProblem[]
  stop(): Promise<void>
}

const POLL_INTERVAL_MS = 10_000
/** How long a stopping daemon waits for a running backup job. */
const STOP_GRACE_MS = 2_000

export function startBackups(options: BackupOptions): Backups {
  const stopping = new AbortController()
  const defaultSchedule = new DefaultSchedule(options.directory, options.isNew)
  const locations = new BackupLocations(options, stopping.signal)
  const peers = new PeerCopies(options, locations, defaultSchedule, stopping.signal)
  const saver = new BackupSaver(options, locations, peers, (cluster, allBackups) =>
    scheduled.recordSaved(cluster, allBackups),
  )
  const scheduled: ScheduledBackups = new ScheduledBackups(options, locations, peers, saver, defaultSchedule)
  const afterRestore = new BackupAfterRestore(options, saver)
  void locations.jobs.run(() => locations.local.removeTemporaryFiles())

  let isPolling = false
  const stopPolling = pollEvery(POLL_INTERVAL_MS, () => {
    if (isPolling) return
    isPolling = true
    void afterRestore
      .reconcile()
      .then(() => scheduled.reconcile())
      .catch((error: unknown) => options.log('warn', 'backup.failed', { message: errorText(error) }))
      .finally(() => {
        isPolling = false
      })
  })

  return {
    join(streams) {
      locations.join(streams)
      return peers.serve(streams)
    },
    list: () => locations.list(options.cluster()),
    // The boolean is `isScheduled` for `saver.save`, and `withSetup` for `openForRestore`.
    save: (name) => saver.save(name, false),
    open: (from, token) => locations.jobs.run(() => openForRestore(from, token, locations, options, false)),
    openWithImages: (from, token) =>
      locations.jobs.run(() => openForRestore(from, token, locations, options, true)),
    beforeRestore: (backup, index) => afterRestore.recordRequest(backup, index),
    isDueAfterRestore: () => afterRestore.isDue,
    retainUnpacked: (id) => retainUnpackedBackup(id, options),
    beforeChange: (rollout) => saver.beforeChange(rollout),
    beforeShutdown: () => saver.save(null, true),
    afterAppChange: () => saver.save(formatBackupName('new-volume-or-app', options.clock.now()), true),
    async completeCopies(id) {
      const backup = (await locations.list(options.cluster())).backups.find((listed) => listed.id === id)
      if (backup === undefined) return null

      // Find the backup destinations that may have the backup file, but still lack the container images that belong to
      // it.
      const incompleteDestinations = [...locations.external.missingBackups].flatMap(
        ([{ name }, missingBackups]) => (missingBackups.has(backup.about.name) ? name : []),
      )
      return backup.places.flatMap(({ name, verifiedAt }) =>
        verifiedAt === null || incompleteDestinations.includes(name) ? [] : name,
      )
    },
    destinations() {
      const { usesDefault, schedule } = options.settings
      const names =
        usesDefault || schedule !== null ? locations.external.destinations.map(({ name }) => name) : []
      return names.length > 0 && options.cluster()?.hasManagedDatastore ? names : []
    },
    isDrill: () => options.settings.isDrill,
    newest: () => scheduled.newest(),
    problems: () => scheduled.problems(),
    async stop() {
      stopPolling()
      stopping.abort(new Error('the daemon stops'))

      // Give a running backup a moment to finish. Interrupting it is safe, because it leaves only a temporary file.
      const waiting = new AbortController()
      await Promise.race([locations.jobs.idle(), options.clock.sleep(STOP_GRACE_MS, waiting.signal)])
      waiting.abort()
    },
  }
}

export function explainBackupError(error: unknown): Explanation | null {
  if (error instanceof BackupError || error instanceof ContentError) {
    return { message: error.message, hint: error.hint }
  }
  if (error instanceof TokenError) {
    return { message: `the token cannot be read: ${error.message}`, hint: error.hint }
  }
  return error instanceof DatastoreError ? error.problem : null
}
