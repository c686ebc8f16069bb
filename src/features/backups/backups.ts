/**
 * Makes backups of the datastore, copies them to other servers and external destinations, and opens them for
 * a restore. features/backups/core/schedule.ts decides what is due and what expires.
 *
 *     <state>/backups/<name>.backup    encrypted; the date of `….verified` is that of its last check
 *     <state>/backups/open/<id>/       opened for a restore (distribution/opened-backup.ts)
 *     <state>/backups/work/            temporary
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { errorText } from '../../core/base/error-text.ts'
import type { Digest, NodeId } from '../../core/base/ids.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import { type Token, TokenError } from '../../core/base/token.ts'
import type { KubernetesSettings, Manifest } from '../../core/kubernetes/settings.ts'
import type { BackupSchedule } from '../../core/plan/backup.ts'
import { pollEvery } from '../../host/base/shared-timer.ts'
import { DatastoreError } from '../../host/distribution/datastore-problems.ts'
import type { Distribution } from '../../host/distribution/distribution.ts'
import type { Content } from '../../host/downloads/content.ts'
import type { LogAndCount } from '../../host/downloads/download-options.ts'
import { ContentError } from '../../host/downloads/errors.ts'
import type { OriginOptions } from '../../host/downloads/origin.ts'
import type { Streams } from '../../host/net/p2p/streams/streams.ts'
import { BackupError } from './backup-errors.ts'
import type { CheckedBackup } from './backup-file.ts'
import { BackupPlaces } from './backup-places.ts'
import { DefaultSchedule } from './default-schedule.ts'
import type { BackupListing, ListedBackup } from './list-backups.ts'
import { holdOpened, openForRestore } from './open-for-restore.ts'
import { PeerCopies } from './peer-copies.ts'
import type { S3Options } from './s3-destination.ts'
import { BackupSaver, nameFor } from './save-backup.ts'
import { ScheduledBackups } from './scheduled-backups.ts'
import type { Takeover } from './takeover.ts'

export interface BackupSettings {
  /** Null: only on demand. */
  readonly schedule: BackupSchedule | null
  /** The configuration sets no schedule. */
  readonly usesDefault: boolean
  /** For scheduled and manual backups each. */
  readonly keep: number
  /** A person's directory, such as a mount. */
  readonly folder: string | null
  readonly s3: Omit<S3Options, 'origin' | 'signal'> | null
}

export interface BackupCluster {
  readonly id: Digest
  readonly network: string
  readonly kind: 'etcd' | 'k3s' | 'k0s'
  readonly self: { readonly id: NodeId; readonly name: string }
  /** The plan's newest; null for plain etcd. */
  readonly kubernetes: KubernetesSettings | null
  /** The plan's format level. */
  readonly level?: number | undefined
  readonly isReady: boolean
  readonly isRestoring: boolean
  readonly isOwnDatastore: boolean
  readonly isFounder: boolean
  /** May include this node. */
  readonly servers: readonly { readonly id: NodeId; readonly name: string; readonly alive: boolean }[]
}

export interface BackupOptions extends LogAndCount {
  readonly directory: string
  readonly settings: BackupSettings
  readonly origin: OriginOptions
  readonly distribution: Pick<Distribution, 'save' | 'checkBackup'>
  /** Has the manifests. */
  readonly content: Pick<Content, 'find' | 'adoptLocal' | 'withhold'>
  /** Towards other servers. */
  readonly bytesPerSecond: number | null
  /** No cluster was on this disk when the daemon started. */
  readonly isNew: boolean
  /** Null without a cluster that has a datastore. */
  cluster(): BackupCluster | null
  /** The current one, null where unknown here, then earlier ones. */
  tokens(): readonly [Token | null, ...Token[]]
}

export interface SavedBackup extends ListedBackup {
  /** Reachable places without a copy. */
  readonly missing: readonly { readonly name: string; readonly why: string; readonly hint: string }[]
}

export interface RestorableBackup extends CheckedBackup {
  /** Null for plain etcd. */
  readonly takeover: Takeover | null
}

/** Methods throw BackupError or DatastoreError. */
export interface Backups {
  join(streams: Streams): Promise<void>
  list(): Promise<BackupListing>
  /** @param name null: network and time */
  save(name: string | null): Promise<SavedBackup>
  /**
   * @param from a name, the start of an ID, an absolute path, or `s3://…`
   * @param token null: the network's
   */
  open(from: string, token: Token | null): Promise<RestorableBackup>
  /** Keeps an opened backup for its restore. @returns its manifests; null if it is not open here */
  hold(id: Digest): Promise<readonly Manifest[] | null>
  /**
   * Before a rollout changes the first server. A failure is only logged: the rollout has a snapshot of its own, and
   * may be the cure. @param rollout each gets one backup
   */
  beforeChange(rollout: string): Promise<void>
  /** It counts as a scheduled one, so it pushes out none that a person made. */
  beforeShutdown(): Promise<SavedBackup>
  /** It pushes out only the last one of its kind. */
  afterNewVolume(): Promise<SavedBackup>
  /** Null on machines that keep no backups; `at` is null before the first. */
  newest(): { readonly at: number | null } | null
  problems(): HostProblem[]
  stop(): Promise<void>
}

const LOOK_MS = 10_000
/** How long a daemon that stops waits for running work. */
const LAST_MS = 2_000

export function startBackups(options: BackupOptions): Backups {
  const stopping = new AbortController()
  const defaultSchedule = new DefaultSchedule(options.directory, options.isNew)
  const places = new BackupPlaces(options, stopping.signal)
  const peers = new PeerCopies(options, places, defaultSchedule, stopping.signal)
  const saver = new BackupSaver(options, places, peers, (cluster, all) => scheduled.noteSaved(cluster, all))
  const scheduled: ScheduledBackups = new ScheduledBackups(options, places, peers, saver, defaultSchedule)
  void places.jobs.run(() => places.shelf.clear())

  let isLooking = false
  const endLooks = pollEvery(LOOK_MS, () => {
    if (isLooking) return
    isLooking = true
    void scheduled
      .look()
      .catch((error: unknown) => options.log('warn', 'backup.failed', { message: errorText(error) }))
      .finally(() => {
        isLooking = false
      })
  })

  return {
    join(streams) {
      places.join(streams)
      return peers.serve(streams)
    },
    list: () => places.list(options.cluster()),
    save: (name) => saver.save(name, false),
    open: (from, token) => places.jobs.run(() => openForRestore(from, token, places, options)),
    hold: (id) => holdOpened(id, options),
    beforeChange: (rollout) => saver.beforeChange(rollout),
    beforeShutdown: () => saver.save(null, true),
    afterNewVolume: () => saver.save(nameFor('new-volume'), true),
    newest: () => scheduled.newest(),
    problems: () => scheduled.problems(),
    async stop() {
      endLooks()
      stopping.abort(new Error('the daemon stops'))
      // Cancelled work leaves a temporary file, which the next attempt replaces.
      await Promise.race([places.jobs.idle(), sleep(LAST_MS, undefined, { ref: false })])
    },
  }
}

export function refusalOf(error: unknown): { readonly message: string; readonly hint: string } | null {
  if (error instanceof BackupError || error instanceof ContentError)
    return { message: error.message, hint: error.hint }
  if (error instanceof TokenError)
    return { message: `the token cannot be read: ${error.message}`, hint: error.hint }
  return error instanceof DatastoreError ? error.problem : null
}
