/**
 * Runs one seed with a pod that writes to two claims, and checks the part of rule 21 that is about sets: the app never
 * starts on data of two moments, and no job leaves the claims on different machines.
 */
import { errorText } from '../../src/core/base/error-text.ts'
import { submitVolumeRequest } from '../../src/features/volumes/backup-server/submit-request.ts'
import { requestSchema, type VolumeRequest } from '../../src/features/volumes/core/listing.ts'
import { recordSchema, type VolumeRecord } from '../../src/features/volumes/core/record.ts'
import { recordName } from '../../src/features/volumes/kubernetes/records.ts'
import { randomFrom } from '../engine/random.ts'
import { SimulatedServer } from './server.ts'
import { addressOf, BUCKET, CLAIM, FULL_BYTES, Host, MINUTE, World } from './world.ts'

export const SET_FAULTS = ['crash', 'freeze', 'partition', 'bucket', 'stuck-swap'] as const
type SetFault = (typeof SET_FAULTS)[number]

/** This claim sorts before CLAIM, so its record is the commit point of the set's jobs. */
export const LOG_CLAIM = 'shop/log'
const LOG_VOLUME = 'pvc-log'
export const LOG_PATH = `/storage/${LOG_VOLUME}`
const POD = {
  volumes: ['till', 'log'].map((name) => ({ name, persistentVolumeClaim: { claimName: name } })),
}
const FAULT_PHASE_MS = 10 * MINUTE
const { signal } = new AbortController()

export class SetWorld extends World {
  get logRecord(): VolumeRecord | null {
    const text = this.kubernetes.objects.get(`configmaps/${recordName(LOG_VOLUME)}`)?.data?.record
    return text === undefined ? null : recordSchema.parse(JSON.parse(text))
  }

  get logBoundTo(): Host | undefined {
    return this.machineOf(LOG_VOLUME)
  }

  /** @param logHost differs from `host` for a set that an earlier release has split */
  installSet(host: Host, logHost = host): void {
    const { kubernetes } = this
    this.install(host, FULL_BYTES)
    const metadata = { name: 'log', namespace: 'shop', uid: '00000000-0000-4000-8000-100000000000' }
    const matchExpressions = [{ key: 'kubernetes.io/hostname', operator: 'In', values: [logHost.name] }]
    const spec = {
      claimRef: metadata,
      local: { path: LOG_PATH },
      persistentVolumeReclaimPolicy: 'Delete',
      nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions }] } },
    }
    kubernetes.put('persistentvolumeclaims', { metadata })
    kubernetes.put('persistentvolumes', { metadata: { name: LOG_VOLUME }, spec })
    kubernetes.put('deployments', {
      metadata: { name: 'till', namespace: 'shop', uid: this.volume },
      spec: { template: { spec: POD } },
    })
    logHost.directories.set(LOG_PATH, { writtenAt: this.now, bytes: FULL_BYTES })
  }

  override runApp(): void {
    const { boundTo } = this
    const metadata = { name: 'till', namespace: 'shop', ownerReferences: [{ kind: 'ReplicaSet' }] }
    if (this.podHost === undefined && boundTo?.isUp && boundTo === this.logBoundTo)
      this.kubernetes.put('pods', { metadata, spec: { ...POD, nodeName: boundTo.name } })
    const host = this.podHost
    if (!host?.isUp) return

    const [data, log] = [this.path, LOG_PATH].map((path) => host.directories.get(path))
    this.require(
      21,
      data?.writtenAt === log?.writtenAt,
      `the app runs on ${host.name} with data of two moments`,
    )
    super.runApp()
    host.directories.set(LOG_PATH, { writtenAt: this.now, bytes: FULL_BYTES })
  }
}

export class SetScenario {
  readonly world: SetWorld
  readonly faults: readonly SetFault[]
  readonly #events = new Set<string>()
  readonly #servers = new Map<Host, SimulatedServer>()

  constructor(seed: number, faults?: readonly string[]) {
    this.world = new SetWorld(randomFrom(seed, 'sets'))
    this.faults = SET_FAULTS.filter((fault) => faults?.includes(fault) ?? this.world.random.perMille(500))
  }

  get events(): string[] {
    return [...this.#events]
  }

  /** Returns the first violation of a rule, or null. */
  async run(): Promise<string | null> {
    const { world } = this
    const { random } = world
    world.everyMs = random.pick([2, 60]) * MINUTE
    world.hasRsync = random.perMille(700)
    this.#form('abcd')
    world.installSet(random.pick(world.hosts))
    world.every(1_000, () => world.runApp())
    world.every(1_000, () => this.#checkSet())

    for (const fault of [...this.faults, ...this.faults])
      world.after(random.below(FAULT_PHASE_MS), () => this.#inject(fault, random.pick(world.hosts)))
    this.#injectBetweenRecords()
    world.atCriticalStep = (host, isUpload) => {
      const fault = isUpload ? 'bucket' : random.pick(['crash', 'freeze', 'partition'] as const)
      if (this.faults.includes(fault) && random.perMille(150))
        world.after(random.below(500), () => this.#inject(fault, host))
    }
    for (const kind of ['save', 'restore', 'restore', 'restore', 'move', 'move', 'move', 'cancel'] as const)
      world.after(MINUTE + random.below(FAULT_PHASE_MS - MINUTE), () => void this.#command(kind))
    await world.run(FAULT_PHASE_MS)

    if (random.perMille(700)) await this.#calm()
    else await this.#disaster()
    return world.violation
  }

  /** Lets a fault hit a job's server when it has written a new step to only the first record. */
  #injectBetweenRecords(): void {
    const { world } = this
    const put = world.kubernetes.put.bind(world.kubernetes)
    world.kubernetes.put = (plural, object) => {
      const previous = world.logRecord?.order?.step
      const stored = put(plural, object)
      const order = world.logRecord?.order
      const executor = world.host(order?.by)
      if (
        executor !== undefined &&
        order?.step !== previous &&
        world.random.perMille(order?.step === 'swap' ? 400 : 50)
      ) {
        const fault = world.random.pick(['crash', 'crash', 'freeze'] as const)
        if (this.faults.includes(fault)) this.#inject(fault, executor)
      }
      return stored
    }
  }

  #form(names: string): void {
    this.world.hosts = [...names].map((name, i) => new Host(name, i < 3))
    for (const host of this.world.hosts) this.#boot(host)
  }

  #boot(host: Host): void {
    if (!this.world.hosts.includes(host)) return
    host.isUp = true
    if (host.isServer) this.#servers.set(host, new SimulatedServer(this.world, host, this.#servers))
  }

  #crash(host: Host): void {
    host.isUp = false
    host.boot += 1
    host.captures.clear()
    this.#servers.delete(host)
  }

  #inject(fault: SetFault, host: Host): void {
    const { world } = this
    const { random } = world
    const ms = Math.min(random.pick([5_000, MINUTE, 3 * MINUTE]), FAULT_PHASE_MS - world.now)
    if (ms <= 0) return
    const during = (set: (isOn: boolean) => unknown): void => {
      set(true)
      world.after(ms, () => set(false))
    }
    const [other, path] = [random.pick(world.hosts), random.pick([world.path, LOG_PATH])]
    const faults: Record<SetFault, () => unknown> = {
      crash: () => host.isUp && during((isOn) => (isOn ? this.#crash(host) : this.#boot(host))),
      freeze: () => Object.assign(host, { frozenUntil: world.now + ms }),
      partition: () => other !== host && during((isOn) => host.cutFrom[isOn ? 'add' : 'delete'](other)),
      bucket: () => during((isOn) => Object.assign(world, { isBucketUp: !isOn })),
      'stuck-swap': () =>
        during((isOn) => world.hosts.map(({ stuckPaths }) => stuckPaths[isOn ? 'add' : 'delete'](path))),
    }
    world.log(`FAULT ${fault} for ${ms} ms (machine ${host.name})`)
    faults[fault]()
  }

  async #command(kind: VolumeRequest['kind']): Promise<void> {
    const { world } = this
    if (this.#servers.size === 0) return
    const [, { server }] = world.random.pick([...this.#servers])
    const request = requestSchema.parse({ kind, claim: world.random.pick([CLAIM, LOG_CLAIM]) })
    // An operator goes on only if all claims are restored to one moment.
    const isWhole = async (): Promise<boolean> => {
      const { warnings } = await submitVolumeRequest(server, { ...request, dryRun: true }, signal)
      return !warnings.some((warning) => /made separately|is not restored|no backup to restore/.test(warning))
    }
    try {
      if (kind !== 'restore' || (await isWhole())) await submitVolumeRequest(server, request, signal)
    } catch (error) {
      world.log(`${kind} is refused: ${errorText(error)}`)
    }
  }

  #checkSet(): void {
    const { world } = this
    const { record, logRecord } = world
    if (record?.order?.isOneWay) this.#events.add('set waited for its remaining swaps')
    if (record?.order || logRecord?.order || world.cluster !== 'first') return

    world.require(20, world.boundTo && world.logBoundTo, 'a PersistentVolume of the set is lost')
    world.require(21, world.boundTo === world.logBoundTo, 'a job has left the set on two machines')
    if (record?.outcome) this.#events.add(`job of a set ${record.outcome.ok ? 'succeeded' : 'failed'}`)
  }

  async #calm(): Promise<void> {
    const { world } = this
    await world.run(5 * MINUTE)
    // A restore that can be neither completed nor undone waits for the operator to repeat it.
    if (world.record?.order?.isOneWay || world.logRecord?.order?.isOneWay) {
      void this.#command('restore')
      await world.run(3 * MINUTE)
    }
    const isIdle = !world.record?.order && !world.logRecord?.order
    world.require(21, isIdle && world.podHost, 'the app of a set is still down after the faults have ended')
  }

  /** Loses all machines, perhaps while the bucket has the newest backup of only one claim. */
  async #disaster(): Promise<void> {
    const { world } = this
    const [data = [], log = []] = [CLAIM, LOG_CLAIM].map((claim) =>
      world.repositories.get(addressOf(BUCKET, claim)),
    )
    // The copy of the newest backup may not have reached the bucket yet.
    if (world.random.perMille(500)) log.pop()
    const objects = world.datastoreBackups.findLast(({ isInBucket }) => isInBucket)?.objects
    const hasRecords = [world.volume, LOG_VOLUME].every((name) =>
      objects?.has(`configmaps/${recordName(name)}`),
    )
    if (!hasRecords || !data.some(({ moment }) => log.some((other) => other.moment === moment))) return

    world.log('DISASTER')
    for (const host of world.hosts) this.#crash(host)
    world.kubernetes.objects = new Map(objects)
    Object.assign(world, { cluster: 'second', isBucketUp: true, atCriticalStep: () => undefined })
    this.#form('wxyz')
    await world.run(4 * MINUTE)
    world.require(21, world.podHost, 'the set does not come back after a disaster')
    this.#events.add('set recovered')
  }
}
