/**
 * Runs one seed in which the datastore goes back several times, and checks rule 34: the app writes only to its newest
 * data, and runs again once the faults have ended. The app is moved, restored and reinstalled in between.
 */
import { errorText } from '../../src/core/base/error-text.ts'
import { submitVolumeRequest } from '../../src/features/volumes/backup-server/submit-request.ts'
import { requestSchema } from '../../src/features/volumes/core/listing.ts'
import { COMMIT_GRACE_MS, obsoletePaths } from '../../src/features/volumes/core/placement.ts'
import { persistentVolumeSchema } from '../../src/host/observe/health/workload-schemas.ts'
import { randomFrom } from '../engine/random.ts'
import type { Objects } from './kubernetes.ts'
import { simulatedReplicas } from './placement-peers.ts'
import { clockOf, SimulatedServer } from './server.ts'
import { CLAIM, FULL_BYTES, Host, MINUTE, World } from './world.ts'

const REWIND_FAULTS = ['crash', 'freeze', 'partition', 'skew', 'reinstall'] as const
type RewindFault = (typeof REWIND_FAULTS)[number]

const FAULT_PHASE_MS = 12 * MINUTE
/** The time that a healthy server gets to notice a new volume. No fault begins within it. */
const NOTICE_MS = 5_000
const CLAIM_METADATA = { name: 'till', namespace: 'shop' }
const POD = { volumes: [{ name: 'data', persistentVolumeClaim: { claimName: 'till' } }] }
const { signal } = new AbortController()

export class RewindScenario {
  readonly world: World
  readonly faults: readonly string[]
  readonly #events = new Set<string>()
  readonly #servers = new Map<Host, SimulatedServer>()
  readonly #snapshots: Objects[] = []
  /** The epoch for which each machine has set its outdated directories aside, which lets its kubelet start. */
  readonly #withdrawnIn = new Map<Host, number>()
  /** When each job's data was put in place, by job ID. */
  readonly #swappedAt = new Map<string, number>()
  #epoch = 1
  #isRestoring = false
  #restoredAt = Number.NEGATIVE_INFINITY
  #activeFaults = 0
  #quietUntil = 0
  /** The directory that the running container has mounted. */
  #container: { readonly host: Host; readonly path: string; readonly pod: unknown } | null = null

  constructor(seed: number, faults?: readonly string[]) {
    this.world = new World(randomFrom(seed, 'volume rewinds'))
    this.faults = faults ?? ['rewind', ...REWIND_FAULTS.filter(() => this.world.random.perMille(500))]
  }

  get events(): string[] {
    return [...this.#events]
  }

  /** Returns the first violation of a rule, or null. */
  async run(): Promise<string | null> {
    const { world } = this
    const { random } = world
    world.everyMs = 2 * MINUTE
    world.hosts = [...'abcd'].map((name, i) => new Host(name, i < 3))
    for (const host of world.hosts) this.#boot(host)
    this.#takeSnapshot()
    this.#install()
    world.every(1_000, () => this.#runKubernetes())
    world.every(1_000, () => this.#followEpoch())

    const sometime = (count: number, run: () => unknown): void => {
      for (let i = 0; i < count; i++) world.after(random.below(FAULT_PHASE_MS), run)
    }
    sometime(4, () => this.#takeSnapshot())
    sometime(2, () => this.#restoreDatastore())
    sometime(5, () => this.#command('move'))
    sometime(2, () => this.#command('restore'))
    for (const fault of REWIND_FAULTS.filter((name) => this.faults.includes(name))) {
      sometime(3, () => this.#inject(fault, random.pick([world.boundTo ?? [], world.hosts].flat())))
    }

    // Snapshots and restores also hit the steps of a job, and restores directly follow it.
    world.atCriticalStep = (host, isUpload) => {
      if (isUpload || world.now >= FAULT_PHASE_MS) return
      if (random.perMille(100)) this.#takeSnapshot()
      if (random.perMille(60)) world.after(random.below(3_000), () => this.#restoreDatastore())
      const fault = random.pick(['crash', 'freeze', 'partition'] as const)
      if (this.faults.includes(fault) && random.perMille(80)) this.#inject(fault, host)
    }

    await world.run(FAULT_PHASE_MS + 7 * MINUTE)
    world.require(34, this.#container, 'the app is still down after the faults have ended')
    for (const event of ['volume.rebound', 'volume.reserved']) {
      if (world.trace.some((line) => line.includes(event))) this.#events.add(event)
    }
    return world.violation
  }

  #boot(host: Host): void {
    host.isUp = true
    if (host.isServer) this.#servers.set(host, new SimulatedServer(this.world, host, this.#servers))
  }

  #takeSnapshot(): void {
    if (!this.world.isApiUp) return
    this.world.log(`SNAPSHOT ${this.#snapshots.length}`)
    this.#snapshots.push(new Map(this.world.kubernetes.objects))
  }

  /** Installs the app with a new volume. The directory of its earlier volume stays, as with the policy Retain. */
  #install(): void {
    const { world } = this
    world.install(world.random.pick(world.hosts), FULL_BYTES)
    const annotations = { 'pv.kubernetes.io/provisioned-by': 'local-path' }
    world.kubernetes.handle('PATCH', `/api/v1/persistentvolumes/${world.volume}`, {
      metadata: { annotations },
    })
    this.#bindClaim(world.volume)
    this.#container = null
    this.#quietUntil = world.now + NOTICE_MS
    world.log(`INSTALL ${world.volume} on ${world.boundTo?.name}`)
  }

  #bindClaim(volumeName: string): void {
    const { kubernetes, claim } = this.world
    const claimRef = { ...CLAIM_METADATA, uid: claim?.metadata.uid }
    kubernetes.handle('PATCH', `/api/v1/persistentvolumes/${volumeName}`, { spec: { claimRef } })
    kubernetes.handle('PATCH', '/api/v1/persistentvolumeclaims/till', { spec: { volumeName } })
  }

  #inject(fault: RewindFault, host: Host): void {
    const { world } = this
    const { random } = world
    if (!host.isUp || world.now < this.#quietUntil) return
    const ms = random.pick([5_000, MINUTE, 3 * MINUTE])
    const other = random.pick(world.hosts.filter((each) => each !== host))

    const until = (end: () => unknown): void => {
      this.#activeFaults += 1
      world.after(ms, () => {
        this.#activeFaults -= 1
        end()
      })
    }

    world.log(`FAULT ${fault} for ${ms} ms (machine ${host.name})`)
    if (fault === 'crash') {
      Object.assign(host, { isUp: false, boot: host.boot + 1 })
      this.#servers.delete(host)
      until(() => this.#boot(host))
      // The operator restores the volume elsewhere, so this machine returns with an outdated copy.
      if (host === world.boundTo) world.after(2_000, () => void this.#command('restore'))
    } else if (fault === 'freeze') {
      host.frozenUntil = Math.max(host.frozenUntil, world.now + ms)
      until(() => undefined)
    } else if (fault === 'partition') {
      host.cutFrom.add(other)
      until(() => host.cutFrom.delete(other))
    } else if (fault === 'skew') {
      host.clockOffset = random.pick([-365, 365]) * 1_440 * MINUTE
    } else if (this.#isCalm && this.#container && !world.record?.order) {
      this.#install()
    }
  }

  /** A claim that is replaced just after a restore gets its earlier data back, like one that the restore has removed. */
  get #isCalm(): boolean {
    return this.#activeFaults === 0 && !this.#isRestoring && this.world.now >= this.#restoredAt + NOTICE_MS
  }

  async #command(kind: 'move' | 'restore'): Promise<void> {
    const { world } = this
    if (this.#servers.size === 0 || this.#isRestoring) return
    const [, { server }] = world.random.pick([...this.#servers])
    await submitVolumeRequest(server, requestSchema.parse({ kind, claim: CLAIM }), signal).catch(
      (error: unknown) => world.log(`${kind} is refused: ${errorText(error)}`),
    )
  }

  /** Begins a new epoch, stops the API at once or a little later, and starts it with the objects of a snapshot. */
  #restoreDatastore(): void {
    const { world } = this
    const { random } = world
    if (this.#isRestoring || world.now < this.#quietUntil) return
    this.#isRestoring = true
    this.#epoch += 1
    const index = random.below(this.#snapshots.length)
    world.log(`RESTORE snapshot ${index} in epoch ${this.#epoch}`)

    const stopsInMs = random.pick([0, 4_000])
    if (stopsInMs === 0) this.#events.add('restore with a dead API')
    world.after(stopsInMs, () => Object.assign(world, { isApiUp: false }))
    world.after(stopsInMs + random.between(10_000, 30_000), () => {
      world.kubernetes.objects = new Map(this.#snapshots[index])
      world.isApiUp = true
      world.log('the API answers again')
      this.#container = null
      this.#isRestoring = false
      this.#restoredAt = world.now
      if (world.hosts.some(({ isUp }) => !isUp)) this.#events.add('restore with a machine off')
      if (world.record?.order) this.#events.add('restore of a running job')
    })
  }

  /** Each machine learns the new epoch, aborts its jobs, and sets its outdated directories aside. */
  #followEpoch(): void {
    const { world } = this
    const epoch = this.#epoch
    for (const host of world.hosts.filter((each) => world.reaches(each, each))) {
      if (host.epoch !== epoch)
        this.#servers.get(host)?.scheduler.abortJobs('the datastore is being restored')
      host.epoch = epoch
      if (this.#hasJustSwapped(host) || this.#withdrawnIn.get(host) === epoch) continue

      simulatedReplicas(world, host, clockOf(world, host))
        .collect()
        .then((placements) => {
          for (const { path, isOutdated } of obsoletePaths(placements, host.name)) {
            if (isOutdated && host.directories.delete(path)) this.#events.add('outdated copy set aside')
          }
          this.#withdrawnIn.set(host, epoch)
        })
        .catch(() => undefined)
    }
  }

  #hasJustSwapped({ incoming }: Host): boolean {
    const { now } = this.world
    const jobs = [...incoming].flatMap(([id, data]) => (data === null ? id : []))
    for (const id of jobs) this.#swappedAt.set(id, this.#swappedAt.get(id) ?? now)
    return jobs.some((id) => now - (this.#swappedAt.get(id) ?? now) < COMMIT_GRACE_MS)
  }

  /** Plays the operator who applies the app again, Kubernetes' controllers, the kubelet, and the app. */
  #runKubernetes(): void {
    const { world } = this
    const { kubernetes, random } = world
    if (world.isApiUp) {
      if (world.claim === undefined && random.perMille(100)) {
        kubernetes.put('persistentvolumeclaims', {
          metadata: { ...CLAIM_METADATA, uid: `applied-${world.now}` },
        })
      }
      const reserved = [...kubernetes.objects].find(([key]) => key.startsWith('persistentvolumes/'))?.[1]
      if (world.claim && !world.claim.spec?.volumeName && reserved) this.#bindClaim(reserved.metadata.name)
      world.volume = String(world.claim?.spec?.volumeName ?? '')
      if (world.volume !== '') world.releaseStaleVolumes()
      this.#startPod()
    }

    const container = this.#container
    if (container === null) return
    const { host, path } = container
    const data = host.directories.get(path)
    const isCurrent = data?.writtenAt === world.lastWrite || world.restored.delete(data)
    // A directory that was set aside under a running container keeps its writes, but the app has to restart.
    if (!host.isUp || data === undefined) {
      this.#container = null
      return
    }
    world.require(34, isCurrent, `the app runs on an outdated copy on ${host.name}`)
    world.lastWrite = world.now
    host.directories.set(path, { writtenAt: world.now, bytes: data.bytes })
  }

  #startPod(): void {
    const { world } = this
    const { kubernetes, boundTo } = world
    if (world.podHost === undefined && boundTo?.isUp) {
      const metadata = {
        ...CLAIM_METADATA,
        uid: `pod-${world.now}`,
        ownerReferences: [{ kind: 'ReplicaSet' }],
      }
      kubernetes.put('pods', { metadata, spec: { ...POD, nodeName: boundTo.name } })
    }

    const pod = kubernetes.objects.get('pods/till')?.metadata.uid
    if (this.#container?.pod !== pod) this.#container = null
    const host = world.podHost
    if (this.#container !== null || host === undefined || host !== boundTo || !host.isUp) return

    const { path } = persistentVolumeSchema.parse(kubernetes.objects.get(`persistentvolumes/${world.volume}`))
    if (path !== null && host.directories.has(path) && this.#withdrawnIn.get(host) === this.#epoch) {
      this.#container = { host, path, pod }
    }
  }
}
