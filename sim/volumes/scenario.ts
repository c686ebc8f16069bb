/**
 * Runs one seed and checks rules 18 to 21 and 33. A run has faults and commands, then usually a fault-free phase, and finally
 * the loss of all machines.
 */
import { errorText } from '../../src/core/base/error-text.ts'
import { submitVolumeRequest } from '../../src/features/volumes/backup-server/submit-request.ts'
import { requestSchema, toListedVolume, type VolumeRequest } from '../../src/features/volumes/core/listing.ts'
import { recordName } from '../../src/features/volumes/kubernetes/records.ts'
import { randomFrom } from '../engine/random.ts'
import { ClaimDeletion } from './claim-deletion.ts'
import { Departures } from './departure.ts'
import { NEW_CLAIM_MS, RestoreChoice } from './restore-choice.ts'
import { SimulatedServer } from './server.ts'
import {
  BUCKET,
  CLAIM,
  EMPTY_BYTES,
  FULL_BYTES,
  Host,
  hasData,
  isNewer,
  MINUTE,
  type StoredSnapshot,
  World,
} from './world.ts'

export const FAULTS = [
  'crash',
  'freeze',
  'partition',
  'skew',
  'jump',
  'full',
  'bucket',
  'wipe',
  'reinstall',
  'old-release',
  'delete',
  'replace',
  'damage',
  'depart',
] as const
export type Fault = (typeof FAULTS)[number]

/** The record fields that 0.3.0 keeps when it rewrites a record. */
const OLD_FIELDS =
  'volume claim cluster since cameFrom left keeper backup copies triedAt fault order outcome'.split(' ')
const FAULT_PHASE_MS = 10 * MINUTE
const { signal } = new AbortController()

export class Scenario {
  readonly world: World
  readonly faults: readonly Fault[]
  readonly #events = new Set<string>()
  readonly #choice: RestoreChoice
  readonly #deletion: ClaimDeletion
  readonly #departures: Departures
  readonly #servers = new Map<Host, SimulatedServer>()
  readonly #orders = new Map<string, { readonly kind: string; readonly at: number }>()
  /** The backup that the status last reported as off site with its app. */
  #promised: StoredSnapshot | undefined

  constructor(seed: number, faults?: readonly Fault[]) {
    this.world = new World(randomFrom(seed, 'volumes'))
    this.faults = faults ?? FAULTS.filter(() => this.world.random.perMille(300))
    this.#choice = new RestoreChoice(this.world)
    this.#deletion = new ClaimDeletion(this.world, this.#servers)
    this.#departures = new Departures(this.world, this.#servers)
  }

  /** The events that occurred in this run, which show what a campaign has covered. */
  get events(): string[] {
    return [...this.#events, ...this.#choice.events, ...this.#deletion.events, ...this.#departures.events]
  }

  /** Returns the first violation of a rule, or null. */
  async run(): Promise<string | null> {
    const { world } = this
    const { random } = world
    world.everyMs = random.pick([2, 60]) * MINUTE
    world.hasRsync = random.perMille(700)
    this.#form('abcd')
    world.install(random.pick(world.hosts), FULL_BYTES)
    world.every(1_000, () => world.runApp())
    world.every(1_000, () => world.releaseStaleVolumes())
    world.every(1_000, () => this.#deletion.runKubernetes())
    world.every(5_000, () => this.#deletion.checkServers())
    world.every(5_000, () => this.#departures.checkStatus())
    world.every(2_000, () => this.#checkOrders())
    world.every(5_000, () => this.#checkStatus())
    for (const fault of [...this.faults, ...this.faults])
      world.after(random.below(FAULT_PHASE_MS), () => this.#inject(fault, random.pick(world.hosts)))
    world.atCriticalStep = (host, isUpload) => {
      const fault = isUpload ? 'bucket' : random.pick(['crash', 'freeze', 'partition'] as const)
      if (this.#has(fault) && world.now < FAULT_PHASE_MS && random.perMille(400)) this.#inject(fault, host)
    }
    for (const kind of ['save', 'save', 'save', 'restore', 'restore', 'move', 'move', 'cancel'] as const)
      world.after(random.below(FAULT_PHASE_MS), () => void this.#command(kind, false))
    for (let at = MINUTE; at < FAULT_PHASE_MS; at += MINUTE)
      world.after(at, () => void this.#command('restore', true))
    await world.run(FAULT_PHASE_MS)
    if (random.perMille(700)) {
      await this.#calm()
      const isRecreated = world.installedAt.size > 1 && world.isInstalled
      if (isRecreated && !this.#choice.established.has(world.volume)) await this.#restoreMuchLater()
    }
    await this.#disaster()
    return world.violation
  }

  #has(...faults: Fault[]): boolean {
    return faults.some((fault) => this.faults.includes(fault))
  }

  /** Whether all machines run and reach each other throughout the run. */
  get #isStable(): boolean {
    return !this.#has('crash', 'freeze', 'partition', 'replace')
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
    this.#servers.delete(host)
  }

  /** Crashes a server, and takes it out of the cluster as muster does after `replace_after`. It returns after `ms`. */
  #replace(host: Host, ms: number): void {
    const { world } = this
    if (!host.isServer || !host.isUp) return
    this.#crash(host)
    host.isReplaced = true
    // Kubernetes deletes the pods of a deleted Node.
    if (world.podHost === host) world.kubernetes.objects.delete('pods/till')
    world.after(ms, () => {
      host.isReplaced = false
      this.#boot(host)
    })
  }

  /** Deletes the claim, often together with a fault that hits its final backup. The app may be installed again. */
  #deleteClaim(next: Host): void {
    const { world } = this
    const { random } = world
    void this.#deletion.begin()
    for (const fault of ['bucket', 'replace', 'damage'] as const)
      if (this.#has(fault) && random.perMille(500)) this.#inject(fault, world.boundTo ?? next)
    const ms = random.between(MINUTE, 5 * MINUTE)
    if (world.now + ms < FAULT_PHASE_MS) world.after(ms, () => world.claim ?? this.#inject('reinstall', next))
  }

  /** Damages a repository for the rest of the run. At most two are damaged, so that one server's stays sound. */
  #damage(place: string): void {
    const { damagedAt, now } = this.world
    if (damagedAt.size < 2 && !damagedAt.has(place)) damagedAt.set(place, now)
  }

  #inject(fault: Fault, host: Host): void {
    const { world } = this
    const { random, record } = world
    const ms = Math.min(random.pick([5_000, MINUTE, 3 * MINUTE, 8 * MINUTE]), FAULT_PHASE_MS - world.now)
    const during = (set: (isOn: boolean) => unknown): void => {
      set(true)
      world.after(ms, () => set(false))
    }
    const backupServer = world.host(record?.keeper) ?? host
    const [other, offset] = [random.pick(world.hosts), random.pick([-365, 365, 365]) * 1_440 * MINUTE]
    const hidesHost = (place: string, from: Host): boolean => place === host.name || from === host
    const hidden: Partial<Record<Fault, typeof hidesHost>> = {
      crash: hidesHost,
      freeze: hidesHost,
      replace: hidesHost,
      partition: (place, from) =>
        (from === host && place === other.name) || (from === other && place === host.name),
      bucket: (place) => place === BUCKET,
    }
    const hides = hidden[fault]
    if (hides !== undefined) world.outages.push({ from: world.now, until: world.now + ms, hides })
    this.#choice.hasLostHistory ||= fault === 'old-release'
    this.#choice.hadWrongClock ||= fault === 'skew' || fault === 'jump'
    const faults: Record<Fault, () => unknown> = {
      crash: () => host.isUp && during((isOn) => (isOn ? this.#crash(host) : this.#boot(host))),
      freeze: () => Object.assign(host, { frozenUntil: world.now + ms }),
      partition: () => other !== host && during((isOn) => host.cutFrom[isOn ? 'add' : 'delete'](other)),
      skew: () => Object.assign(host, { clockOffset: random.pick([-130_000, 130_000]) }),
      jump: () => during((isOn) => Object.assign(backupServer, { clockOffset: isOn ? offset : 0 })),
      full: () => during((isFull) => Object.assign(backupServer, { isFull })),
      bucket: () => during((isOn) => Object.assign(world, { isBucketUp: !isOn })),
      wipe: () =>
        world.podHost?.directories.set(world.path, { writtenAt: world.lastWrite, bytes: EMPTY_BYTES }),
      reinstall: () =>
        !record?.order &&
        !this.#deletion.isUnderWay &&
        world.install(host, random.pick([EMPTY_BYTES, FULL_BYTES])),
      delete: () => this.#deleteClaim(host),
      replace: () => this.#replace(host, ms),
      damage: () => this.#damage(random.pick([backupServer.name, BUCKET])),
      depart: () =>
        this.#departures.attempt(
          random.pick([host, backupServer, world.boundTo ?? host]),
          other,
          random.pick(['remove', 'remove', 'demote'] as const),
          random.perMille(800),
        ),
      'old-release': () =>
        record &&
        world.kubernetes.put('configmaps', {
          metadata: { name: recordName(world.volume) },
          data: {
            record: JSON.stringify(
              Object.fromEntries(Object.entries(record).filter(([key]) => OLD_FIELDS.includes(key))),
            ),
          },
        }),
    }
    world.log(`FAULT ${fault} for ${ms} ms (machine ${host.name}, backup server ${backupServer.name})`)
    faults[fault]()
  }

  async #command(kind: VolumeRequest['kind'], dryRun: boolean): Promise<void> {
    const { world } = this
    if (this.#servers.size === 0) return
    const [host, { server }] = world.random.pick([...this.#servers])
    const checkChoice = this.#choice.begin(host)
    try {
      const planned = await submitVolumeRequest(
        server,
        requestSchema.parse({ kind, claim: CLAIM, dryRun }),
        signal,
      )
      if (kind === 'cancel') this.#orders.delete(planned.id)
      else if (!dryRun) this.#orders.set(planned.id, { kind, at: world.now })
      if (kind === 'restore') checkChoice(planned)
    } catch (error) {
      const text = errorText(error)
      world.log(`${kind} is refused: ${text}`)
      world.require(21, kind !== 'restore' || !text.startsWith('a save'), 'a save blocks a restore')
      const isCopying = /^a move .*: (copying|saving|bringing)/.test(text)
      world.require(21, kind !== 'restore' || !isCopying, 'a move blocks a restore')
    }
  }

  #checkOrders(): void {
    const { world } = this
    const { order, outcome } = world.record ?? {}
    const needsVolume = world.claim !== undefined && world.cluster === 'first'
    world.require(20, order || world.boundTo || !needsVolume, 'the PersistentVolume is lost')
    const ended = this.#orders.get(outcome?.id ?? '')
    if (ended && outcome?.ok) this.#choice.established.add(world.volume)
    if (ended) this.#events.add(`${ended.kind} ${outcome?.ok ? 'succeeded' : 'failed'}`)
    if (ended && outcome?.message.includes('by a restore'))
      this.#events.add(`${ended.kind} gave way to a restore`)
    if (!this.#isStable || world.cluster !== 'first') return
    const failure = ended && !outcome?.ok ? (outcome?.message ?? '') : ''
    world.require(21, !failure.includes('interrupted'), 'the order of a healthy server is taken over')
    world.require(
      21,
      ended?.kind !== 'save' || !failure.includes('full'),
      'a save fails although a server has room',
    )
    world.require(
      21,
      world.now - (this.#orders.get(order?.id ?? '')?.at ?? world.now) < 3 * MINUTE,
      'an order hangs',
    )
  }

  /** Returns the time of the backup that each server reports as off site with its app. */
  #reported(): (number | undefined)[] {
    return [...this.#servers.values()].map(({ server, scheduler }) => {
      const volume = scheduler.volumes?.find(({ name }) => name === this.world.volume)
      return volume && toListedVolume(volume, server.view()).offSite?.at
    })
  }

  #checkStatus(): void {
    const { world } = this
    if (world.isBucketUp) for (const backup of world.datastoreBackups) backup.isInBucket = true
    if (!world.isInstalled) return
    for (const at of this.#reported().filter((at) => at !== undefined)) {
      const reported = world.snapshots.find((one) => one.at === at)
      // Pruning may already have replaced the reported backup with a newer one.
      const replaces = (one: StoredSnapshot): boolean =>
        reported !== undefined && isNewer(one, reported) && (hasData(one) || !hasData(reported))
      this.#promised = world.repositories.get(BUCKET)?.find((one) => one.at === at || replaces(one))
      const app = world.datastoreBackups
        .findLast(({ isInBucket }) => isInBucket)
        ?.objects.get('deployments/till')
      world.require(18, this.#promised, 'the bucket lacks a backup that is reported as off site')
      world.require(
        18,
        app?.metadata.uid === world.volume,
        'the bucket lacks the app of a volume that is reported as off site',
      )
    }
  }

  async #calm(): Promise<void> {
    const { world } = this
    await world.run(MINUTE)
    const newest = world.snapshots.findLast(({ at }) => at === world.record?.backup?.at)
    await world.run(7 * MINUTE)
    this.#deletion.checkSettled()
    this.#departures.checkSettled(FAULT_PHASE_MS)
    if (!world.isInstalled) return
    world.require(
      21,
      !world.record?.order && world.podHost,
      'the app is still down after the faults have ended',
    )
    if (!world.snapshots.every(hasData) || world.damagedAt.has(BUCKET)) return
    const isCurrent = this.#promised && !(newest && isNewer(newest, this.#promised))
    world.require(
      18,
      isCurrent && !this.#reported().includes(undefined),
      'the off-site copy does not catch up',
    )
  }

  /** Plans a restore once a recreated claim is no longer new. Its machine may have been down, without backups. */
  async #restoreMuchLater(): Promise<void> {
    const { world } = this
    const down = world.random.perMille(700) ? world.boundTo : undefined
    if (down !== undefined) {
      this.#crash(down)
      world.outages.push({
        from: world.now,
        until: Number.POSITIVE_INFINITY,
        hides: (place) => place === down.name,
      })
    }
    await world.run(NEW_CLAIM_MS)
    void this.#command('restore', true)
    await world.run(MINUTE)
  }

  /** Makes the bucket or a new server unreachable for a while. The automatic restore must wait for it. */
  async #hideStore(): Promise<void> {
    const { world } = this
    const down = this.#has('bucket') ? undefined : world.host('y')
    // A reused server still has an old backup, which the restore could take instead.
    world.repositories.set('x', world.repositories.get(BUCKET)?.slice(0, 1) ?? [])
    if (down === undefined) world.isBucketUp = false
    else this.#crash(down)
    for (let seconds = 0; seconds < 90; seconds++) {
      await world.run(1_000)
      world.require(19, !world.podHost, 'the automatic restore does not wait for an unreachable store')
    }
    if (down === undefined) world.isBucketUp = true
    else this.#boot(down)
    this.#events.add('recovery waited for a store')
  }

  async #disaster(): Promise<void> {
    const { world } = this
    const promised = this.#promised
    if (promised?.volume !== world.volume || !world.isInstalled || world.violation !== null) return
    if (world.damagedAt.has(BUCKET)) return
    world.log('DISASTER')
    for (const host of world.hosts) {
      this.#crash(host)
      world.repositories.delete(host.name)
    }
    world.kubernetes.objects = new Map(
      world.datastoreBackups.findLast(({ isInBucket }) => isInBucket)?.objects,
    )
    Object.assign(world, { cluster: 'second', isBucketUp: true, atCriticalStep: () => undefined })
    world.datastoreBackups.length = 0
    this.#form('wxyz')
    if (this.#has('bucket', 'crash') && world.random.perMille(500)) await this.#hideStore()
    let restored: StoredSnapshot | undefined
    for (let seconds = 0; seconds < 180 && world.podHost === undefined; seconds++) {
      await world.run(1_000)
      restored = world.snapshots.find(({ id }) => id === world.record?.order?.snapshot?.id) ?? restored
      // If a backup is nearly empty, the automatic recovery may wait for an operator to start the restore.
      if (seconds === 60 && !world.snapshots.every(hasData)) void this.#command('restore', false)
    }
    world.require(
      18,
      world.podHost && restored && !isNewer(promised, restored),
      'the reported backup does not come back after a disaster',
    )
    this.#events.add('recovered')
  }
}
