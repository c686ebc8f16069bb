/** The simulated surroundings of volume jobs: virtual time, machines, the bucket, and one app that keeps writing. */
import { setImmediate } from 'node:timers/promises'
import type { Placement } from '../../src/features/volumes/core/placement.ts'
import { recordSchema, type VolumeRecord } from '../../src/features/volumes/core/record.ts'
import type { Snapshot } from '../../src/features/volumes/core/snapshots.ts'
import { recordName } from '../../src/features/volumes/kubernetes/records.ts'
import { createQueue } from '../engine/queue.ts'
import type { Random } from '../engine/random.ts'
import { FakeKubernetes, type Objects, type StoredObject } from './kubernetes.ts'

export const CLAIM = 'shop/till'
export const BUCKET = 'bucket'
/** Returns the key of a claim's repository in `World.repositories`. */
export const addressOf = (place: string, claim: string): string =>
  claim === CLAIM ? place : `${place}/${claim}`
export const MINUTE = 60_000
export const FULL_BYTES = 50e6
export const EMPTY_BYTES = 4_096

/** The contents of a directory. `writtenAt` is the virtual time of the app's last write. */
export interface Data {
  readonly writtenAt: number
  readonly bytes: number
}

/** A snapshot with the facts that only the oracles know. */
export interface StoredSnapshot extends Snapshot {
  readonly data: Data
  readonly startedAt: number
  readonly storedAt: number
  /** True if a move made the snapshot to carry the data. muster never records it as the volume's newest backup. */
  readonly isForMove?: boolean
}

/** A period in which the backups in some places cannot be listed. */
interface Outage {
  readonly from: number
  readonly until: number
  hides(place: string, from: Host): boolean
}

export class Host {
  readonly name: string
  readonly isServer: boolean
  isUp = true
  /** True while muster has replaced this server, which is then not a member of the cluster. */
  isReplaced = false
  /** Counts crashes. Timers of an earlier boot never fire. */
  boot = 0
  frozenUntil = 0
  clockOffset = 0
  /** How many milliseconds pass on this machine's monotonic clock in one virtual millisecond. */
  clockSpeed = 1
  isFull = false
  /** The datastore's epoch, as far as this machine knows. */
  epoch = 1
  /** The placements on this machine's disk, by claim. */
  readonly placements = new Map<string, Placement>()
  /** The drains in progress. While there is one, no pod starts on the machine. */
  readonly drains = new Set<object>()
  readonly cutFrom = new Set<Host>()
  readonly directories = new Map<string, Data>()
  /** The paths at which a swap fails. */
  readonly stuckPaths = new Set<string>()
  /** The copies that were made in one pause, by path. */
  readonly captures = new Map<string, { moment: string; startedAt: number; data: Data }>()
  /** Data that waits to be swapped in, by job ID and path. It is null after the swap. */
  readonly incoming = new Map<string, Data | null>()

  constructor(name: string, isServer: boolean) {
    this.name = name
    this.isServer = isServer
  }
}

export class World {
  now = 0
  cluster = 'first'
  hosts: Host[] = []
  everyMs = 0
  isBucketUp = true
  isApiUp = true
  hasRsync = true
  /** The name of the claim's current PersistentVolume. */
  volume = ''
  /** When each PersistentVolume was created. */
  readonly installedAt = new Map<string, number>()
  readonly outages: Outage[] = []
  lastWrite = 0
  violation: string | null = null
  /** Lets faults hit critical moments: a write to a PersistentVolume, a swap, or an upload to the bucket. */
  atCriticalStep: (host: Host, isUpload?: boolean) => void = () => undefined
  readonly kubernetes = new FakeKubernetes()
  /** The snapshots of each repository, by server name or BUCKET for the claim CLAIM. */
  readonly repositories = new Map<string, StoredSnapshot[]>()
  /** When each damaged repository became damaged. */
  readonly damagedAt = new Map<string, number>()
  readonly snapshots: StoredSnapshot[] = []
  readonly datastoreBackups: { readonly id: string; readonly objects: Objects; isInBucket: boolean }[] = []
  readonly random: Random
  readonly trace: string[] = []
  readonly #queue = createQueue()

  constructor(random: Random) {
    this.random = random
  }

  log(text: string): void {
    this.trace.push(`${(this.now / 1_000).toFixed(1).padStart(7)} ${text}`)
  }

  require(rule: number, holds: unknown, otherwise: string): void {
    if (!holds) this.violation ??= `rule ${rule}: ${otherwise}`
  }

  after(ms: number, run: () => void): void {
    this.#queue.add(this.now + ms, run)
  }

  every(ms: number, run: () => void): void {
    this.after(ms, () => {
      run()
      this.every(ms, run)
    })
  }

  async run(ms: number): Promise<void> {
    const end = this.now + ms
    while (this.violation === null && this.#queue.nextAt() <= end) {
      this.now = this.#queue.nextAt()
      this.#queue.take()?.()
      // Run all promise callbacks that the event has triggered before virtual time advances.
      await setImmediate()
    }
  }

  host(name: unknown): Host | undefined {
    return this.hosts.find((host) => host.name === name)
  }

  reaches(from: Host, to: Host): boolean {
    return to.isUp && to.frozenUntil <= this.now && !from.cutFrom.has(to) && !to.cutFrom.has(from)
  }

  /** Whether a fault kept a server from listing a place at any time in a period. */
  wasHidden(place: string, server: Host, from: number, until = this.now): boolean {
    return this.outages.some((each) => each.from <= until && each.until >= from && each.hides(place, server))
  }

  /** As with restic, a backup into a damaged repository succeeds, but reuses the damaged data. */
  isReadable(place: string, { storedAt }: StoredSnapshot): boolean {
    return storedAt < (this.damagedAt.get(place) ?? Number.POSITIVE_INFINITY)
  }

  get claim(): StoredObject | undefined {
    return this.kubernetes.objects.get('persistentvolumeclaims/till')
  }

  /** Whether the claim exists, and is not being deleted. */
  get isInstalled(): boolean {
    return this.claim !== undefined && !this.claim.metadata.deletionTimestamp
  }

  get path(): string {
    return `/storage/${this.volume}`
  }

  get record(): VolumeRecord | null {
    const text = this.kubernetes.objects.get(`configmaps/${recordName(this.volume)}`)?.data?.record
    return text === undefined ? null : recordSchema.parse(JSON.parse(text))
  }

  /** The machine to which Kubernetes binds the volume now. */
  get boundTo(): Host | undefined {
    return this.machineOf(this.volume)
  }

  machineOf(volumeName: string): Host | undefined {
    const volume = this.kubernetes.objects.get(`persistentvolumes/${volumeName}`)
    if (volume === undefined || volume.metadata.deletionTimestamp) return undefined
    return this.host(/"values":\["(\w+)"/.exec(JSON.stringify(volume.spec))?.[1])
  }

  get podHost(): Host | undefined {
    return this.host(this.kubernetes.objects.get('pods/till')?.spec?.nodeName)
  }

  /** Installs the app with a new volume, in place of any earlier one. */
  install(host: Host, bytes: number): void {
    const { kubernetes } = this
    kubernetes.objects.delete(`persistentvolumes/${this.volume}`)
    kubernetes.objects.delete('pods/till')
    this.volume = `pvc-${this.now}`
    this.installedAt.set(this.volume, this.now)
    this.lastWrite = this.now
    const metadata = { name: 'till', namespace: 'shop', uid: this.volume }
    const matchExpressions = [{ key: 'kubernetes.io/hostname', operator: 'In', values: [host.name] }]
    const spec = {
      claimRef: metadata,
      local: { path: this.path },
      persistentVolumeReclaimPolicy: this.random.pick(['Delete', 'Retain']),
      nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions }] } },
    }
    kubernetes.put('deployments', { metadata, spec: { template: { spec: POD } } })
    const uid = `00000000-0000-4000-8000-${String(this.now).padStart(12, '0')}`
    kubernetes.put('persistentvolumeclaims', { metadata: { ...metadata, uid } })
    kubernetes.put('persistentvolumes', { metadata: { name: this.volume }, spec })
    host.directories.set(this.path, { writtenAt: this.now, bytes })
  }

  /** Like Kubernetes, releases a PersistentVolume that a job has recreated after its claim was replaced. */
  releaseStaleVolumes(): void {
    for (const [key, object] of this.kubernetes.objects) {
      // A PersistentVolume whose claim has no UID is only reserved.
      const wasBound = key.startsWith('persistentvolumes/') && 'uid' in Object(object.spec?.claimRef)
      const isStale = wasBound && object.metadata.name !== this.volume
      if (isStale && object.status === undefined)
        this.kubernetes.put('persistentvolumes', { ...object, status: { phase: 'Released' } })
    }
  }

  /** Starts the app's pod if its volume is bound, and lets a running pod write. */
  runApp(): void {
    const metadata = { name: 'till', namespace: 'shop', ownerReferences: [{ kind: 'ReplicaSet' }] }
    if (
      this.podHost === undefined &&
      this.isInstalled &&
      this.boundTo?.isUp &&
      this.boundTo.drains.size === 0
    )
      this.kubernetes.put('pods', { metadata, spec: { ...POD, nodeName: this.boundTo.name } })
    const host = this.podHost
    if (!host?.isUp) return
    const data = host.directories.get(this.path)
    const isCurrent = data?.writtenAt === this.lastWrite || this.restored.delete(data)
    this.require(20, isCurrent, `the app runs on ${host.name} without its latest writes`)
    this.lastWrite = this.now
    host.directories.set(this.path, { writtenAt: this.now, bytes: data?.bytes ?? 0 })
  }

  /** Data that a restore has put in place. Only this may lack the app's latest writes. */
  readonly restored = new Set<Data | undefined>()
}

const POD = { volumes: [{ name: 'data', persistentVolumeClaim: { claimName: 'till' } }] }

/** Whether `a` was started after `b` was complete. Backups that overlap in time have no order. */
export const isNewer = (a: StoredSnapshot, b: StoredSnapshot): boolean => a.startedAt > b.storedAt
export const hasData = ({ bytes }: Snapshot): boolean => bytes > EMPTY_BYTES
