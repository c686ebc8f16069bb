/**
 * Backs up the datastore soon after an app, a volume or a cluster setting has changed. It also tracks which volumes
 * have their app's Kubernetes objects in an off-site datastore backup (rule 18 of docs/protocol.md). To avoid comparing
 * clocks, it hashes the objects before each backup, and stores the hashes in a ConfigMap once an off-site copy is
 * verified.
 */
import * as z from 'zod'
import { jsonOrNull } from '../../../host/base/files/json.ts'
import { nullOnStatus } from '../../../host/distribution/kubernetes/api-error.ts'
import { listObjects, patchObject, readObject } from '../../../host/distribution/kubernetes/objects.ts'
import { listSchema, metadataSchema, section } from '../../../host/distribution/kubernetes/schemas.ts'
import type { LocalVolume } from '../core/record.ts'
import { hashConfiguration, hashCustomResources, hashValues } from '../kubernetes/configuration.ts'
import { CONFIG_MAPS } from '../kubernetes/records.ts'
import type { BackupServer } from './backup-server.ts'

export interface DatastoreBackups {
  settings(): object
  /** Names the backup directory and S3 bucket. Empty if automatic datastore backups are off. */
  destinations(): readonly string[]
  /** Whether this cluster only tests disaster recovery, and so must not write to the backup directory or S3 bucket. */
  isDrill(): boolean
  afterAppChange(): Promise<{ readonly id: string }>
  /**
   * Lists the locations that have a verified copy of a backup and its container images. Null if the backup no longer
   * exists.
   */
  completeCopies(id: string): Promise<readonly string[] | null>
}

const CONFIG_MAP_NAME = 'muster-saved-apps'
const CONFIG_MAP_PATH = `${CONFIG_MAPS}/${CONFIG_MAP_NAME}`
const WORKLOADS = ['apps/v1/deployments', 'apps/v1/statefulsets', 'apps/v1/daemonsets', 'batch/v1/cronjobs']
/** The minimum time between two datastore backups that app changes trigger. */
const BACKUP_INTERVAL_MS = 2 * 60_000
/**
 * The minimum time between datastore backups if only objects such as ConfigMaps, Secrets or custom resources have
 * changed. It is long, because some controllers rewrite these objects constantly.
 */
const CONFIGURATION_INTERVAL_MS = 10 * 60_000
/** How often custom resources are checked for changes. Each check sends one request per kind. */
const CUSTOM_POLL_INTERVAL_MS = 5 * 60_000
/** The timeout after which a datastore backup is repeated if it has not reached every off-site destination. */
const REPEAT_AFTER_MS = 60 * 60_000
/**
 * The leader normally backs up the datastore after an app changes. The other servers do so after this delay, in case
 * the leader fails to.
 */
const FOLLOWER_DELAY_MS = 5 * 60_000

/**
 * The fields of a workload that trigger a datastore backup when they change. `replicas` is left out, because an
 * autoscaler would otherwise trigger backups constantly.
 */
const workloadSchema = z
  .object({
    metadata: metadataSchema,
    spec: section({ template: z.unknown().optional(), jobTemplate: z.unknown().optional() }),
  })
  .transform(({ metadata: { namespace, uid }, spec }) => {
    const claims = [...JSON.stringify(spec).matchAll(/"claimName":"([^"]+)"/g)].map(
      ([, name]) => `${namespace}/${name}`,
    )
    return { namespace, uid, claims, template: hashValues(spec) }
  })
/**
 * Hashes that show whether a datastore backup is still up to date. `state` is one hash of all watched objects and
 * settings. `volumes` has one hash per volume, which also covers the workloads that mount the volume.
 */
const contentsSchema = z.object({ state: z.string(), volumes: listSchema(z.string()) })
type Contents = z.infer<typeof contentsSchema>
const destinationsSchema = z.record(z.string(), contentsSchema).catch(() => ({}))
const storedSchema = z.object({ metadata: metadataSchema, data: section({ places: z.string().catch('') }) })

export class AppBackups {
  readonly #datastore: DatastoreBackups
  #workloads: readonly z.infer<typeof workloadSchema>[] = []
  /** What the newest datastore backup in each off-site destination is known to contain. */
  #saved: Record<string, Contents> | null = null
  /** The datastore backup that this server has saved and that has not reached all off-site destinations yet, if any. */
  #pending: { readonly id: string; readonly contents: Contents } | null = null
  #lastBackupAt = Number.NEGATIVE_INFINITY
  /** The hash of the cluster settings, workloads and volumes at the time of this server's latest datastore backup. */
  #lastBackupHash: string | null = null
  #outdatedSince: number | null = null
  #wasRestored = false
  #customResources = { hash: '', readAt: Number.NEGATIVE_INFINITY }

  constructor(datastore: DatastoreBackups) {
    this.#datastore = datastore
  }

  /** Names the off-site destinations whose datastore backup contains the volume's app. Null until that is known. */
  readonly destinationsWithApp = (volume: LocalVolume): string[] | null =>
    this.#saved &&
    Object.entries(this.#saved).flatMap(([destination, { volumes }]) =>
      volumes.includes(this.#keyOf(volume)) ? destination : [],
    )

  /** Call this after a datastore restore. It discards the cached hashes of the off-site backups, which may be stale. */
  onDatastoreRestored(): void {
    this.#wasRestored = true
    this.#saved = null
    this.#lastBackupHash = null
    this.#pending = null
  }

  async reconcile({ api, clock, view }: BackupServer, volumes: readonly LocalVolume[]): Promise<void> {
    if (this.#wasRestored) await nullOnStatus(404, api.request('DELETE', CONFIG_MAP_PATH))
    this.#wasRestored = false

    const stored = await readObject(api, CONFIG_MAP_PATH, storedSchema)
    const saved = destinationsSchema.parse(jsonOrNull(stored?.data.places ?? ''))
    const lists = await Promise.all(
      WORKLOADS.map((kind) => listObjects(api, `/apis/${kind}`, workloadSchema)),
    )
    this.#workloads = lists.flat().filter(({ namespace }) => namespace !== 'kube-system')
    this.#saved = saved

    const { cluster, isLeader } = view()
    const backedUp = volumes.filter(({ record }) => record?.backup)
    const volumeKeys = backedUp.map((volume) => this.#keyOf(volume))
    const appsHash = hashValues(
      cluster,
      this.#datastore.settings(),
      this.#workloads,
      volumeKeys,
      backedUp.map(({ machine }) => machine),
    )

    if (isLeader && clock.monotonic() - this.#customResources.readAt >= CUSTOM_POLL_INTERVAL_MS) {
      // Record the attempt first. If listing the custom resources keeps throwing, it then fails only once per interval,
      // instead of blocking every datastore backup.
      this.#customResources.readAt = clock.monotonic()
      this.#customResources.hash = await hashCustomResources(api)
    }

    const state = hashValues(
      appsHash,
      isLeader ? [await hashConfiguration(api), this.#customResources.hash] : null,
    )
    const outdatedDestinations = this.#datastore
      .destinations()
      .filter((destination) =>
        isLeader
          ? saved[destination]?.state !== state
          : volumeKeys.some((key) => !saved[destination]?.volumes.includes(key)),
      )
    // Skip the backup if there are no apps. An empty cluster may be the replacement for a lost cluster, and its backup
    // must not be mistaken for the one to restore.
    if (outdatedDestinations.length === 0 || volumeKeys.length + this.#workloads.length === 0) {
      this.#outdatedSince = null
      this.#pending = null
      return
    }

    const now = clock.monotonic()
    this.#outdatedSince ??= now
    if (!isLeader && now - this.#outdatedSince < FOLLOWER_DELAY_MS) return
    const intervalMs = appsHash === this.#lastBackupHash ? CONFIGURATION_INTERVAL_MS : BACKUP_INTERVAL_MS
    if (
      now - this.#lastBackupAt >=
      (this.#pending?.contents.state === state ? REPEAT_AFTER_MS : intervalMs)
    ) {
      this.#lastBackupAt = now
      this.#pending = {
        id: (await this.#datastore.afterAppChange()).id,
        contents: { state, volumes: volumeKeys },
      }
      this.#lastBackupHash = appsHash
    }

    if (this.#pending === null) return
    const { id, contents } = this.#pending
    const copies = await this.#datastore.completeCopies(id)
    if (copies === null) {
      this.#pending = null
      this.#lastBackupHash = null
    }

    const updatedDestinations = outdatedDestinations.filter((destination) => copies?.includes(destination))
    if (updatedDestinations.length === 0) return
    for (const destination of updatedDestinations) saved[destination] = contents
    const data = { places: JSON.stringify(saved) }
    if (stored === null) await api.request('POST', CONFIG_MAPS, { metadata: { name: CONFIG_MAP_NAME }, data })
    else await patchObject(api, CONFIG_MAP_PATH, stored, { data })
  }

  /**
   * Returns a volume's entry in `Contents.volumes`. It changes when a workload that mounts the volume is added or
   * replaced.
   */
  #keyOf({ name, claim, record }: LocalVolume): string {
    const users = this.#workloads.flatMap(({ uid, claims }) => (claims.includes(claim) ? uid : []))
    return hashValues(name, claim, record?.cluster, users)
  }
}
