/**
 * Saves backups of the datastore, copies them to other servers and external destinations, and unpacks them for a
 * restore. core/schedule.ts decides when a backup is due and when it expires.
 *
 *     <state>/backups/<name>.backup    encrypted; the date of `….verified` is that of its last check
 *     <state>/backups/open/<id>/       opened for a restore (distribution/opened-backup.ts)
 *     <state>/backups/tokens.json      the tokens of earlier backups, once the token has been rotated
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
import { BackupAfterRotation } from './after-rotation.ts'
import { BackupError } from './backup-errors.ts'
import { BackupLocations, isServer } from './backup-locations.ts'
import { generateBackupName } from './backup-names.ts'
import type { RolloutBackup } from './core/rollout-backup.ts'
import { DefaultSchedule } from './default-schedule.ts'
import { EarlierTokens } from './earlier-tokens.ts'
import type { BackupListing } from './list-backups.ts'
import { openForRestore, retainUnpackedBackup } from './open-for-restore.ts'
import { PeerCopies } from './peer-copies.ts'
import { BackupSaver } from './save-backup.ts'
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
   * Makes sure that this server has a backup from before a rollout, and that it opens. Throws if a required backup
   * fails. It does not wait for the copies in other locations.
   */
  beforeChange(backup: RolloutBackup): Promise<void>
  /**
   * Throws unless this server can make a backup. That backup is discarded, because the token may have been stolen.
   * Returns a function to call after the rotation, which saves a backup and tells where the new token opens one.
   */
  beforeRotation(): Promise<() => Promise<string>>
  /** Saves a backup before a cluster shutdown. It counts toward the retention limit for scheduled backups. */
  beforeShutdown(): Promise<SavedBackup>
  /** Saves a backup after an app has changed. Retention counts these backups separately. */
  afterAppChange(): Promise<SavedBackup>
  /** Names the locations that have a verified copy of a backup that this server saved, or null if it no longer exists. */
  completeCopies(id: string): Promise<string[] | null>
  /** Names the backup directory and S3 bucket. Empty if automatic backups are off, or the datastore is external. */
  destinations(): string[]
  isDrill(): boolean
  /** Has this server and the other reachable servers fetch a backup that they lack. A failure is only logged. */
  copyToServers(name: string): Promise<void>
  /** Returns the time of the newest datastore backup, or `{at: null}` if none exists. Only servers return a result. */
  newest(): { readonly at: number | null } | null
  problems(): HostProblem[]
  stop(): Promise<void>
}

const POLL_INTERVAL_MS = 10_000
/** How long a stopping daemon waits for a running backup job. */
const STOP_GRACE_MS = 2_000

export function startBackups(daemonOptions: BackupOptions): Backups {
  const earlierTokens = new EarlierTokens(daemonOptions.directory)
  const options: BackupOptions = {
    ...daemonOptions,
    tokens: () => [...daemonOptions.tokens(), ...earlierTokens.list()],
  }
  const rememberTokens = async (): Promise<void> => {
    const cluster = options.cluster()
    if (!cluster?.isTokenRotated || !isServer(cluster)) return
    await earlierTokens
      .remember(daemonOptions.tokens())
      .catch((error: unknown) => options.log('warn', 'backup.failed', { message: errorText(error) }))
  }

  const stopping = new AbortController()
  const defaultSchedule = new DefaultSchedule(options.directory, options.isNew)
  const locations = new BackupLocations(options, stopping.signal)
  const peers = new PeerCopies(options, locations, defaultSchedule, stopping.signal)
  const saver = new BackupSaver(options, locations, peers, (cluster, allBackups) =>
    scheduled.recordSaved(cluster, allBackups),
  )
  const scheduled: ScheduledBackups = new ScheduledBackups(options, locations, peers, saver, defaultSchedule)
  const afterRestore = new BackupAfterRestore(options, saver)
  const afterRotation = new BackupAfterRotation(options, locations, peers, saver)
  void locations.jobs.run(() => locations.local.removeTemporaryFiles())

  let isPolling = false
  const stopPolling = pollEvery(POLL_INTERVAL_MS, () => {
    void rememberTokens()
    if (isPolling) return
    isPolling = true
    void afterRestore
      .reconcile()
      .then(() => afterRotation.reconcile())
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
    save: (name) => saver.saveManually(name),
    // The boolean is `withSetup`.
    open: (from, token) => locations.jobs.run(() => openForRestore(from, token, locations, options, false)),
    openWithImages: (from, token) =>
      locations.jobs.run(() => openForRestore(from, token, locations, options, true)),
    beforeRestore: (backup, index) => afterRestore.recordRequest(backup, index),
    isDueAfterRestore: () => afterRestore.isDue,
    retainUnpacked: (id) => retainUnpackedBackup(id, options),
    beforeChange: (backup) => saver.beforeChange(backup),
    async beforeRotation() {
      const [previous] = options.tokens()
      await saver.rehearse()
      await rememberTokens()
      return () => afterRotation.saveAndReport(previous).finally(rememberTokens)
    },
    beforeShutdown: async () => saver.save(),
    afterAppChange: () => saver.save(generateBackupName('new-volume-or-app', options.clock.now())),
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
    async copyToServers(name) {
      await peers.catchUp()
      await peers.offer(locations.cluster(), name)
    },
    isDrill: () => options.settings.isDrill,
    newest: () => scheduled.newest(),
    problems: () => [...scheduled.problems(), ...afterRotation.problems()],
    async stop() {
      stopPolling()
      stopping.abort(new Error('the daemon stops'))
      // The user may be restarting the daemon with the new token, and the old one would then be lost.
      await rememberTokens()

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
