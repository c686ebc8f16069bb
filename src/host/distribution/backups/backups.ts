/**
 * Makes backups of the datastore, copies them to other servers and external destinations, and opens them for
 * a restore. core/backup-schedule.ts decides what is due and what expires.
 *
 *     <state>/backups/<name>.backup    encrypted; the date of `….verified` is that of its last check
 *     <state>/backups/open/<id>/       opened for a restore (distribution/opened-backup.ts)
 *     <state>/backups/work/            temporary
 */
import { existsSync } from 'node:fs'
import { readdir, rm, stat, utimes } from 'node:fs/promises'
import { isAbsolute, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import {
  type BackupSchedule,
  type BackupSeen,
  dueSince,
  isOwnTurn,
  newestBackup,
  overdueMs,
} from '../../../core/backup-schedule.ts'
import { errorText } from '../../../core/base/error-text.ts'
import type { Digest, NodeId } from '../../../core/base/ids.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { type Token, TokenError } from '../../../core/base/token.ts'
import type { KubernetesSettings, Manifest } from '../../../core/kubernetes/settings.ts'
import { makeDirectoryDurably } from '../../base/files/durable-file.ts'
import { pollEvery } from '../../base/shared-timer.ts'
import { ByteRateLimit } from '../../downloads/byte-rate-limit.ts'
import type { Content } from '../../downloads/content.ts'
import type { LogAndCount } from '../../downloads/download-options.ts'
import { ContentError } from '../../downloads/errors.ts'
import type { OriginOptions } from '../../downloads/origin.ts'
import { needSpace } from '../../downloads/store.ts'
import type { Streams } from '../../net/p2p/streams/streams.ts'
import { DatastoreError } from '../datastore-problems.ts'
import type { Distribution } from '../distribution.ts'
import { openedBackupPath } from '../opened-backup.ts'
import { asBackupError, BackupError } from './backup-errors.ts'
import { BACKUP_NAME, type CheckedBackup, checkBackup, openBackup, sealBackup } from './backup-file.ts'
import { backupProblems, UNSCHEDULED } from './backup-problems.ts'
import { DAILY, DefaultSchedule } from './default-schedule.ts'
import { BackupFolder } from './destination.ts'
import { applyRetention, ExternalCopies } from './external-copies.ts'
import {
  type BackupListing,
  BEFORE_CHANGE,
  backupsOfCluster,
  beyondRetention,
  type ListedBackup,
  listBackups,
  scheduleView,
  scheduleViewOfStored,
  withListTimeout,
} from './list-backups.ts'
import { BackupPeer, serveBackups } from './peers.ts'
import { S3Destination, type S3Options } from './s3-destination.ts'
import { settingsToSave } from './saved-settings.ts'
import { adoptManifests, type Takeover, takeoverOf, unpackManifests } from './takeover.ts'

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
  /** Null on machines that keep no backups; `at` is null before the first. */
  newest(): { readonly at: number | null } | null
  problems(): HostProblem[]
  stop(): Promise<void>
}

interface Looked {
  readonly seen: readonly BackupSeen[]
  /** Of the last scheduled backup here. */
  readonly failure: string | null
  readonly schedule: BackupSchedule | null
  /** No scheduled backups, and nobody chose that. */
  readonly isForgotten: boolean
}

const LOOK_MS = 10_000
/** For backups missed while offline. */
const CATCH_UP_MS = 10 * 60_000
const RETRY_MS = 5 * 60_000
/** For a person to confirm a restore. */
const OPENED_MS = 60 * 60_000
/** For running work when the daemon stops. */
const LAST_MS = 2_000

export function startBackups(options: BackupOptions): Backups {
  const { directory, settings, distribution, log, count } = options
  const shelf = new BackupFolder('here', directory, true)
  const work = join(directory, 'work')
  const stopping = new AbortController()
  const s3 =
    settings.s3 === null
      ? null
      : new S3Destination({ ...settings.s3, origin: options.origin, signal: stopping.signal })
  const folder = settings.folder === null ? [] : [new BackupFolder(settings.folder, settings.folder, false)]
  const outside = new ExternalCopies([...folder, ...(s3 === null ? [] : [s3])], shelf, settings.keep, options)
  const defaultSchedule = new DefaultSchedule(directory, options.isNew)
  const uncopied = new Map<string, BackupError>()
  const begunAt = performance.now()
  /** Start of the daemon by the current clock: at boot it may have been wrong. */
  const since = (): number => Date.now() - (performance.now() - begunAt)
  let streams: Streams | null = null
  let last: Promise<unknown> = Promise.resolve()
  let caughtUpAt = Number.NEGATIVE_INFINITY
  let saving = 0
  let failedAt = Number.NEGATIVE_INFINITY
  let isLooking = false
  let backedUpFor: string | null = null
  let looked: Looked | null = null

  /** All jobs share a directory and the disk. */
  const inTurn = <T>(job: () => Promise<T>): Promise<T> => {
    const next = last.then(job, job)
    last = next.catch(() => undefined)
    return next
  }

  void inTurn(() => shelf.clear())

  const clusterNow = (): BackupCluster => {
    const cluster = options.cluster()
    if (cluster !== null) return cluster
    throw new BackupError(
      'this node is not in a cluster with a datastore',
      '`muster status` shows what it is waiting for',
    )
  }
  const isServer = ({ servers, self }: BackupCluster, id = self.id): boolean =>
    servers.some((server) => server.id === id)
  const peersOf = ({ servers, self }: BackupCluster): BackupPeer[] =>
    streams === null
      ? []
      : servers
          .filter(({ id }) => id !== self.id)
          .map(({ id, name }) => new BackupPeer(id, name, streams as Streams))

  const gather = (cluster: BackupCluster | null): Promise<BackupListing> => {
    const own = { name: cluster?.self.name ?? shelf.name, list: () => shelf.list() }
    if (cluster === null) return listBackups([own, ...outside.places], [])
    // Servers give agents no list.
    return isServer(cluster)
      ? listBackups([own, ...peersOf(cluster), ...outside.places], [])
      : listBackups([own, ...outside.places], cluster.servers)
  }

  const scheduleOf = ({ isOwnDatastore }: BackupCluster): BackupSchedule | null =>
    settings.usesDefault && defaultSchedule.isDaily && isOwnDatastore ? DAILY : settings.schedule

  const seeing = (cluster: BackupCluster, seen: readonly BackupSeen[], failure: string | null): Looked => {
    const schedule = scheduleOf(cluster)
    const hasAsked = Number.isFinite(caughtUpAt)
    const isForgotten =
      settings.usesDefault &&
      schedule === null &&
      cluster.isOwnDatastore &&
      hasAsked &&
      !seen.some(({ isScheduled, isBeforeChange }) => isScheduled && !isBeforeChange)
    return { seen, failure, schedule, isForgotten }
  }

  const seenIn = ({ id }: BackupCluster, backups: readonly ListedBackup[]): BackupSeen[] =>
    backups.filter(({ about }) => about.cluster === id).map(scheduleView)

  /** Copies from other servers what retention keeps. */
  const catchUp = async (): Promise<void> => {
    const cluster = options.cluster()
    if (cluster === null || !isServer(cluster)) return
    const peers = peersOf(cluster)
    if (settings.usesDefault && !defaultSchedule.isDaily) {
      const answers = await Promise.all(
        peers.map((peer) => withListTimeout(peer.isDaily()).catch(() => false)),
      )
      if (answers.includes(true)) await defaultSchedule.becomeDaily()
    }
    uncopied.clear()
    const lists = await Promise.all(
      peers.map(async (peer) => ({ peer, kept: await withListTimeout(peer.list()).catch(() => []) })),
    )
    const all = [...(await shelf.list()), ...lists.flatMap(({ kept }) => kept)]
    const gone = beyondRetention(backupsOfCluster(cluster.id, all), settings.keep)
    for (const { peer, kept } of lists) {
      for (const backup of kept) {
        const isWanted = backup.about.cluster === cluster.id && !gone.includes(backup.id)
        const { name } = backup.about
        if (!isWanted || stopping.signal.aborted || existsSync(shelf.path(name))) continue
        const part = join(work, `${name}.copy`)
        try {
          await makeDirectoryDurably(work)
          // The download, and its copy in the folder.
          await needSpace(work, 2 * backup.bytes, name)
          await peer.fetch(name, part)
          const checked = await checkBackup(part, name)
          if (checked.id !== backup.id) throw new Error(`${peer.name} sent a different backup`)
          await shelf.put(checked, part)
          log('info', 'backup.copied', { name, from: peer.name })
          uncopied.delete(name)
        } catch (error) {
          log('warn', 'backup.not-copied', { name, from: peer.name, message: errorText(error) })
          uncopied.set(name, asBackupError(error))
        } finally {
          await rm(part, { force: true })
        }
      }
    }
    await applyRetention(shelf, cluster, settings.keep, log)
    caughtUpAt = performance.now()
  }

  const spread = async (cluster: BackupCluster, backup: CheckedBackup): Promise<void> => {
    const { name } = backup.about
    const alive = new Set(cluster.servers.filter((server) => server.alive).map(({ id }) => id))
    const asked = peersOf(cluster).filter(({ id }) => alive.has(id))
    await Promise.all([
      ...asked.map((peer) =>
        peer.offer(name).catch((error: unknown) => {
          log('warn', 'backup.not-copied', { name, to: peer.name, message: errorText(error) })
        }),
      ),
      outside.put(cluster, backup),
    ])
  }

  const make = async (given: string | null, isScheduled: boolean): Promise<CheckedBackup> => {
    const cluster = clusterNow()
    const [token] = options.tokens()
    if (token === null)
      throw new BackupError('this node does not know the network’s token yet', 'try again in a moment')
    const at = Date.now()
    const name = given ?? `${cluster.network}-${timeText(at)}`
    if (!BACKUP_NAME.test(name)) throw noName(name)
    if (existsSync(shelf.path(name))) throw nameTaken(name)
    await rm(work, { recursive: true, force: true })
    await makeDirectoryDurably(work)
    try {
      const before = (await shelf.list()).map(({ about }) => about.bytes)
      // The snapshot, and its backup.
      await needSpace(work, 2 * Math.max(0, ...before), name)
      const taken = await distribution.save(work)
      // Read after the snapshot: a restore must not apply older manifests than its data has seen.
      const { id: genesis, network, self, kind, kubernetes } = clusterNow()
      const saved = kubernetes && (await settingsToSave(kind, kubernetes, options.content.find))
      const about = { name, at, cluster: genesis, network, node: self.name, kind, isScheduled }
      const { version, status } = taken
      const { size: bytes } = await stat(taken.path)
      await needSpace(work, bytes, name)
      await sealBackup(
        { ...taken, settings: saved },
        { ...about, version, status, bytes },
        token,
        shelf.path(name),
      )
      const checked = await shelf.verify(name)
      log('info', 'backup.saved', { name, bytes: checked.bytes })
      return checked
    } finally {
      await rm(work, { recursive: true, force: true })
    }
  }

  const save = async (name: string | null, isScheduled: boolean): Promise<SavedBackup> => {
    if (name !== null && !BACKUP_NAME.test(name)) throw noName(name)
    if (name !== null && (await gather(options.cluster())).backups.some(({ about }) => about.name === name))
      throw nameTaken(name)
    return whileSaving(async () => spreadAndList(await inTurn(() => make(name, isScheduled))))
  }

  const whileSaving = async (job: () => Promise<SavedBackup>): Promise<SavedBackup> => {
    saving += 1
    try {
      return await job()
    } finally {
      saving -= 1
    }
  }

  const spreadAndList = async (checked: CheckedBackup): Promise<SavedBackup> => {
    const cluster = clusterNow()
    await spread(cluster, checked)
    void outside.makeUp(cluster)
    await inTurn(() => applyRetention(shelf, cluster, settings.keep, log))
    const { backups } = await gather(cluster)
    looked = seeing(cluster, seenIn(cluster, backups), null)
    const own = { name: cluster.self.name, verifiedAt: Date.now() }
    const found = backups.find(({ id }) => id === checked.id) ?? { ...checked, places: [own] }
    return { ...found, missing: missingAt(cluster, found) }
  }

  const missingAt = (cluster: BackupCluster, { about, places }: ListedBackup): SavedBackup['missing'] => [
    ...cluster.servers
      .filter(({ name, alive }) => alive && !places.some((place) => place.name === name))
      .map(({ name }) => ({
        name,
        why: 'it has not copied the backup',
        hint: `see \`muster logs ${name}\``,
      })),
    ...[...outside.lacking].flatMap(([{ name }, lacks]) => {
      const fault = lacks.get(about.name)
      return fault === undefined ? [] : [{ name, why: fault.message, hint: fault.hint }]
    }),
  ]

  const look = async (): Promise<void> => {
    const cluster = options.cluster()
    if (cluster !== null) await defaultSchedule.noteCluster(cluster.isFounder)
    if (cluster === null || !isServer(cluster)) {
      looked = null
      return
    }
    if (!cluster.isRestoring) await forgetOpened()
    if (performance.now() - caughtUpAt >= CATCH_UP_MS) await inTurn(catchUp)
    // A new backup is already being copied. In the background: a slow upload must not delay a due backup.
    if (saving === 0) void outside.makeUp(cluster)
    const seen = async (): Promise<BackupSeen[]> =>
      backupsOfCluster(cluster.id, await shelf.list()).map(scheduleViewOfStored)
    looked = seeing(cluster, await seen(), looked?.failure ?? null)
    const { schedule } = looked
    if (schedule === null || !cluster.isReady || performance.now() - failedAt < RETRY_MS) return
    if (dueSince(schedule, looked.seen, Date.now()) === null) return
    // Another server may have been faster.
    await inTurn(catchUp)
    const due = dueSince(schedule, await seen(), Date.now())
    const alive = cluster.servers.filter((server) => server.alive).map(({ id }) => id)
    if (due === null || !isOwnTurn(schedule, due, since(), cluster.self.id, alive, Date.now())) return
    try {
      await save(null, true)
    } catch (error) {
      failedAt = performance.now()
      count('backup.failed')
      log('warn', 'backup.failed', { message: errorText(error) })
      looked = { ...looked, failure: errorText(error) }
    }
  }

  /** Opened backups hold secrets. */
  const forgetOpened = async (): Promise<void> => {
    const opened = join(directory, 'open')
    for (const id of await readdir(opened).catch(() => [])) {
      const { mtimeMs } = await stat(join(opened, id))
      if (Date.now() - mtimeMs > OPENED_MS) await rm(join(opened, id), { recursive: true, force: true })
    }
  }

  const endLooks = pollEvery(LOOK_MS, () => {
    if (isLooking) return
    isLooking = true
    void look()
      .catch((error: unknown) => log('warn', 'backup.failed', { message: errorText(error) }))
      .finally(() => {
        isLooking = false
      })
  })

  const find = async (from: string, cluster: BackupCluster): Promise<string> => {
    if (isAbsolute(from)) return from
    const path = join(work, 'found.backup')
    await rm(work, { recursive: true, force: true })
    await makeDirectoryDurably(work)
    if (from.startsWith('s3://')) {
      const unreached = (error: unknown): never => {
        throw error instanceof BackupError
          ? new BackupError(`cannot get ${from}: ${error.message}`, error.hint)
          : error
      }
      const name = (await s3?.nameIn(from).catch(unreached)) ?? null
      if (s3 === null || name === null)
        throw new BackupError(
          `cannot get ${from}: this machine’s configuration has ${s3 === null ? 'no S3 address' : `another S3 address, ${s3.name}`}`,
          'set `backups.s3` and `backups.s3_credentials_file`, then try again',
        )
      await s3.fetch(name, path).catch(unreached)
      return path
    }
    const { backups, silent } = await gather(cluster)
    const meant = backups.filter(
      ({ id, about }) => about.name === from || (from.length >= 8 && id.startsWith(from)),
    )
    const [backup] = meant
    if (backup === undefined || meant.length > 1)
      throw new BackupError(
        backup === undefined
          ? `no backup is called ${from}`
          : `${from} may mean any of ${meant.length} backups`,
        `see \`muster snapshot list\`${silent.length === 0 ? '' : `; no answer from ${silent.map(({ name }) => name).join(', ')}`}`,
      )
    const { name } = backup.about
    const own = { name: cluster.self.name, take: async () => shelf.path(name) }
    const others = [...peersOf(cluster), ...outside.places].map((source) => ({
      name: source.name,
      take: () => source.fetch(name, path).then(() => path),
    }))
    for (const source of [own, ...others].filter((one) => backup.places.some((at) => at.name === one.name))) {
      try {
        const taken = await source.take()
        if ((await checkBackup(taken, name)).id === backup.id) return taken
        throw new Error('it has a different backup under that name')
      } catch (error) {
        log('warn', 'backup.not-copied', { name, from: source.name, message: errorText(error) })
      }
    }
    throw new BackupError(
      `could not get ${name} from any server or other place that has it`,
      'try again; `muster logs` shows why each of them failed',
    )
  }

  const openHere = async (from: string, given: Token | null): Promise<RestorableBackup> => {
    const cluster = clusterNow()
    if (!isServer(cluster))
      throw new BackupError(
        'this node is not a server',
        `run this on a server: ${cluster.servers.map(({ name }) => name).join(', ')}`,
      )
    try {
      const path = await find(from, cluster)
      const tokens = [given, ...options.tokens()].filter((token) => token !== null)
      const checked = await checkBackup(path, from)
      const { about, id } = checked
      if (about.kind !== cluster.kind)
        throw new BackupError(
          `${from} is a backup of ${about.kind}, but this cluster runs ${cluster.kind}`,
          `create a cluster with \`distribution: {kind: ${about.kind}}\`, and restore the backup there`,
        )
      await makeDirectoryDurably(directory)
      await needSpace(directory, about.bytes, from)
      // The plan names one opened backup at most; the same command opens it again.
      const place = openedBackupPath(directory, id)
      const opened = await openBackup(path, tokens, place, from)
      await distribution.checkBackup(opened)
      const { kind, kubernetes } = cluster
      if (kind === 'etcd' || kubernetes === null) return { ...checked, takeover: null }
      const here = { kind, settings: kubernetes, isSame: about.cluster === cluster.id }
      const takeover = takeoverOf(opened.settings, here, from)
      await unpackManifests(opened.settings, takeover, place)
      return { ...checked, takeover }
    } finally {
      await rm(work, { recursive: true, force: true })
    }
  }

  return {
    async join(joined) {
      streams = joined
      await serveBackups(joined, {
        shelf,
        pace: new ByteRateLimit(options.bytesPerSecond),
        mayHave: (peer) => {
          const cluster = options.cluster()
          return cluster !== null && isServer(cluster) && isServer(cluster, peer)
        },
        look: () => inTurn(catchUp),
        isDaily: () => defaultSchedule.isDaily,
      })
    },
    list: () => gather(options.cluster()),
    save: (name) => save(name, false),
    open: (from, token) => inTurn(() => openHere(from, token)),
    async hold(id) {
      const opened = openedBackupPath(directory, id)
      if (!existsSync(join(opened, 'snapshot'))) return null
      await utimes(opened, new Date(), new Date())
      return options.cluster()?.kubernetes == null ? [] : adoptManifests(opened, options.content)
    },
    async beforeChange(rollout) {
      if (rollout === backedUpFor) return
      const warn = (error: unknown): void => log('warn', 'backup.failed', { message: errorText(error) })
      const made = inTurn(() => make(`${BEFORE_CHANGE}${timeText(Date.now())}`, true))
      // The rollout does not wait for the copies.
      void whileSaving(async () => spreadAndList(await made)).catch(warn)
      if (await made.catch(() => null)) backedUpFor = rollout
    },
    newest: () => looked && { at: newestBackup(looked.seen, Date.now()) },
    problems: () => {
      if (looked === null) return []
      const { schedule, seen, failure, isForgotten } = looked
      const late = schedule === null ? null : overdueMs(schedule, seen, since(), Date.now())
      const lacking = new Map<{ readonly name: string }, ReadonlyMap<string, BackupError>>(outside.lacking)
      lacking.set({ name: 'this server' }, uncopied)
      return [...backupProblems(late, failure, lacking), ...(isForgotten ? [UNSCHEDULED] : [])]
    },
    async stop() {
      endLooks()
      stopping.abort(new Error('the daemon stops'))
      // Cancelled work leaves a temporary file, which the next attempt replaces.
      await Promise.race([last, sleep(LAST_MS, undefined, { ref: false })])
    },
  }
}

/** As in BACKUP_NAME. */
const NAME_MAX = 96

const noName = (name: string): BackupError =>
  new BackupError(
    name.length > NAME_MAX
      ? `the name of a backup can have up to ${NAME_MAX} characters, but this one has ${name.length}`
      : `${JSON.stringify(name)} is not a valid name for a backup`,
    `use up to ${NAME_MAX} characters: a-z, 0-9, ., _ and -`,
  )

const nameTaken = (name: string): BackupError =>
  new BackupError(`there is already a backup called ${name}`, 'choose another name')

/** 20261220-073018, UTC. */
const timeText = (at: number): string =>
  new Date(at).toISOString().slice(0, 19).replace(/[-:]/g, '').replace('T', '-')

export function refusalOf(error: unknown): { readonly message: string; readonly hint: string } | null {
  if (error instanceof BackupError || error instanceof ContentError)
    return { message: error.message, hint: error.hint }
  if (error instanceof TokenError)
    return { message: `the token cannot be read: ${error.message}`, hint: error.hint }
  return error instanceof DatastoreError ? error.problem : null
}
