/**
 * Models one daemon's access to its disk. It follows the contracts of Fence, StandbyCopies and VolumeMachine, which
 * have their own tests with real files.
 */
import type { CallHandlers } from '../../src/features/volumes/calls.ts'
import { supersedes } from '../../src/features/volumes/core/standby-copies.ts'
import type { CopyJob } from '../../src/features/volumes/standby/copies.ts'
import type { PairedMachineOptions } from '../../src/features/volumes/standby/paired-machine.ts'
import type { StoredList } from '../../src/features/volumes/standby/stored-list.ts'
import type { Clock } from '../../src/host/base/clock.ts'
import { type Directory, type Disk, isSetAside, type StandbyCopy, type Step, stepsOf } from './disk.ts'
import type { Endpoint, Network } from './network.ts'
import type { Site, SiteMachine } from './site.ts'

/** How late a fence's guard may kill the pods. */
export const GUARD_DELAY_MAX_MS = 1_000
const COPY_TIMEOUT_MS = 45_000

export interface StoragePeer extends Endpoint {
  readonly storage: Storage
  acceptedPaths(pairing: string, from: string): readonly string[] | null
}

type DirectoryHandlers = Pick<
  CallHandlers,
  'look' | 'clear' | 'receive' | 'send' | 'seal' | 'swap' | 'retire' | 'directories'
>

export class Storage {
  /** When a job last put its data in place, in virtual time. */
  swappedAt = Number.NEGATIVE_INFINITY
  readonly #site: Site
  readonly #host: SiteMachine
  readonly #disk: Disk
  readonly #clock: Clock
  readonly #network: Pick<Network<StoragePeer>, 'call'>

  constructor(site: Site, { host, clock }: Endpoint, network: Pick<Network<StoragePeer>, 'call'>) {
    this.#site = site
    this.#host = host
    this.#disk = host.disk
    this.#clock = clock
    this.#network = network
  }

  list<Key extends 'tenures' | 'grants'>(key: Key): StoredList<Disk[Key][number]> {
    return {
      initial: this.#disk[key],
      write: async (items) => {
        await this.#write(() => Object.assign(this.#disk, { [key]: items }))
        // The directory's sync can fail after the rename.
        await this.#write(() => undefined)
      },
    }
  }

  readonly fence: PairedMachineOptions['fence'] = {
    list: () => [...this.#disk.fences.keys()],
    permit: async (id, paths, until) => {
      const { fences } = this.#disk
      if (!fences.has(id) && this.#site.has(this.#host, 'fence'))
        throw new Error('the volume cannot be fenced')
      if (!fences.has(id)) await this.#write(() => undefined)
      const leftMs = (until - this.#clock.monotonic()) / this.#host.clockSpeed
      fences.set(id, {
        paths,
        closesAt: this.#site.now + leftMs + this.#site.random.below(GUARD_DELAY_MAX_MS),
      })
    },
    release: async (id) => {
      if (!this.#disk.fences.has(id)) return
      await this.#write(() => this.#disk.fences.delete(id))
      this.#log(`releases the fence ${id.slice(0, 4)}`)
    },
    evict: async (id, paths, setAside) => {
      const host = this.#host
      const fenced = [...(this.#disk.fences.get(id)?.paths ?? []), ...paths]
      await this.#write(() => this.#disk.fences.set(id, { paths: fenced, closesAt: 0 }))

      for (const { pod } of fenced.flatMap((path) => host.containersUsing(path))) host.evictedPods.add(pod)
      host.containers = host.containers.filter(({ pod }) => !host.evictedPods.has(pod))
      this.#site.atCriticalStep(host)
      for (const path of paths) await setAside(path, path)
    },
  }

  readonly machine: PairedMachineOptions['machine'] = {
    whileUnused: async (path, job) => {
      this.#requireUnused(path)
      await job(path)
    },
    withdraw: ({ path, isOutdated }) =>
      this.#write(() => (isOutdated ? this.#disk.setAside(path, this.#clock.now()) : null)),
  }

  readonly copies: PairedMachineOptions['copies'] = {
    send: (job, signal) => this.#send(job, signal),
    sendFinal: async (job, signal) => {
      for (const path of job.paths) this.#requireUnused(path)
      await this.#send(job, signal)
      this.#site.atCriticalStep(this.#host, true)
      await this.#clock.sleep(1)
      for (const path of job.paths) this.#requireUnused(path)
    },
    keepAsSeed: (path) =>
      this.#write(() => {
        this.#requireUnused(path)
        this.#keepAsSeed(path)
      }),
    store: {
      stage: async (pairing, path, order, signal) => {
        // The standby may first have to apply a committed pass.
        const isSlow = this.#site.has(this.#host, 'copies')
        await this.#clock.sleep(isSlow ? 10_000 : this.#site.random.pick([0, 0, 3_000]), signal)
        await this.#write(() => this.#stage(pairing, path, order))
      },
      keepAsSeed: (path) => this.#write(() => this.#keepAsSeed(path)),
      confirmAncestry: (path) => this.#write(() => this.#disk.directories.get(path)?.ancestry ?? []),
      list: async () => [...this.#disk.copies].map(([path, { source }]) => ({ path, source })),
      setAside: ({ path, source }) =>
        this.#write(() => (this.#disk.copies.get(path)?.source === source ? this.#setCopyAside(path) : null)),
      discard: ({ path, source }) =>
        this.#write(() => {
          if (this.#disk.copies.get(path)?.source !== source) return
          this.#replaceCopy(path, null)
          this.#log(`discards its copy of ${path}`)
        }),
    },
  }

  readonly handlers: DirectoryHandlers = {
    look: async ({ path }) => {
      this.#requireUnfenced(path)
      return this.#disk.directories.has(path) ? 'known' : 'missing'
    },
    clear: ({ path }, signal) => this.#step(path, signal, () => void this.#disk.incoming.delete(path)),
    receive: async ({ path }, signal) => {
      await this.#step(path, signal, () => undefined)
      return { port: 1, secret: '' }
    },
    send: async ({ path, order, to, isFinal }, signal) => {
      if (isFinal) this.#requireUnused(path)
      const kind = isSetAside(path) ? 'restore' : 'move'
      const directory = { head: this.#marked(kind, this.#read(path).head) }
      await this.#clock.sleep(this.#site.random.between(200, 4_000), signal)
      if (!isFinal) return null

      const volumePath = path.replace(/\.aside-.*/, '')
      const store = ({ storage }: StoragePeer, abandoned: AbortSignal): Promise<null> =>
        storage.#step(volumePath, abandoned, () => {
          storage.#disk.incoming.set(volumePath, { order, source: { directory, hasData: true } })
        })
      return await this.#network.call(to.host, COPY_TIMEOUT_MS, store, signal)
    },
    seal: ({ path }, signal) => this.#step(path, signal, () => undefined),
    swap: ({ path, order }, signal) => this.#step(path, signal, () => this.#swap(path, order)),
    retire: ({ path }, signal) =>
      this.#step(path, signal, () => {
        this.#requireUnused(path)
        this.#disk.setAside(path, this.#clock.now())
      }),
    directories: async () => ({
      setAside: [...this.#disk.directories.keys()].filter(isSetAside).map((path) => ({ path })),
      unclaimed: [],
    }),
  }

  async #send({ pairing, paths, to }: CopyJob, signal: AbortSignal) {
    const site = this.#site
    await this.#clock.sleep(site.random.between(20, 500), signal)
    if (site.has(this.#host, 'copies')) throw new Error('the changes cannot be copied in the pause')

    const takenAt = this.#clock.monotonic()
    const passes = paths.map((path) => {
      const volume = this.#read(path)
      const proven = volume.ancestry ?? []
      const source = proven.findLast((entry) => entry.startsWith(pairing)) ?? `${pairing} ${site.now}`
      const directory = { head: volume.head, ancestry: [...new Set([...proven, source])] }
      const copy = { pairing, source, directory, takenAt: site.now, isStaged: false, hasData: true }
      return { path, proven, copy, volume }
    })
    // The real sender stores the new source between its two calls.
    for (const { volume, copy } of passes) volume.ancestry = copy.directory.ancestry
    await this.#clock.sleep(site.random.between(20, 2_500), signal)

    const commit = (peer: StoragePeer, abandoned: AbortSignal): Promise<void> =>
      peer.storage.#write(() => {
        abandoned.throwIfAborted()
        const accepted = peer.acceptedPaths(pairing, this.#host.name)
        for (const { path, proven, copy } of passes) {
          const old = peer.host.disk.copies.get(path)
          const isOther = old?.hasData === true && !supersedes(proven, old.source)
          const isRefused =
            old?.pairing === pairing && (old.isStaged || old.takenAt > copy.takenAt || isOther)
          if (isRefused || !accepted?.includes(path)) throw new Error(`no copy of ${path} is accepted`)
        }
        for (const { path, proven, copy } of passes) peer.storage.#storeCopy(path, copy, proven)
      })
    await this.#network.call(to.name, COPY_TIMEOUT_MS, commit, signal)
    return { takenAt, pausedMs: 0 }
  }

  #keepAsSeed(path: string): void {
    const directory = this.#disk.directories.get(path)
    if (directory === undefined) return

    const { ancestry = [] } = directory
    const source = ancestry.at(-1) ?? 'unknown'
    this.#disk.directories.delete(path)
    this.#storeCopy(
      path,
      { pairing: null, source, directory, takenAt: 0, isStaged: false, hasData: true },
      ancestry,
    )
  }

  #storeCopy(path: string, copy: StandbyCopy, ancestry: readonly string[]): void {
    if (!supersedes(ancestry, this.#disk.copies.get(path)?.source ?? null)) this.#setCopyAside(path)
    this.#replaceCopy(path, copy)
  }

  #setCopyAside(path: string): string | null {
    const copy = this.#disk.copies.get(path)
    const aside = copy?.hasData ? this.#disk.keepAside(path, copy.directory, this.#clock.now()) : null
    if (aside !== null) this.#site.events.add('standby copy set aside')
    this.#replaceCopy(path, null)
    return aside
  }

  /** Every copy is deleted or overwritten here, which rule 41 allows only if its newest write exists elsewhere. */
  #replaceCopy(path: string, copy: StandbyCopy | null): void {
    const { copies, incoming } = this.#disk
    const old = copies.get(path)
    if (incoming.get(path)?.source === old) incoming.delete(path)
    if (copy === null) copies.delete(path)
    else copies.set(path, copy)
    if (!old?.hasData) return

    const newest = stepsOf(old.directory.head).find(({ kind }) => kind === 'write')
    const others = this.#site.hosts.flatMap(({ disk }) => [
      ...disk.directories.values(),
      ...disk.copies.values().flatMap(({ hasData, directory }) => (hasData ? [directory] : [])),
    ])
    const isKept =
      newest === undefined || others.some(({ head }) => stepsOf(head).some((step) => step === newest))
    this.#site.require(41, isKept, `${this.#host.name} destroys the only copy of ${path}`)
  }

  #stage(pairing: string, path: string, order: string): void {
    const { copies, directories, incoming } = this.#disk
    const copy = copies.get(path)
    if (copy?.pairing !== pairing || !(copy.hasData || directories.get(path) === copy.directory)) {
      throw new Error(`there is no complete standby copy of ${path}`)
    }

    const { move, lostWrites } = this.#site.pairings.find(({ id }) => id === pairing) ?? {}
    const toVirtual = (at: number): number => this.#site.now + at - this.#clock.now()
    const reported = lostWrites && { from: toVirtual(lostWrites.from), to: toVirtual(lostWrites.to) }
    if (move !== 'handover')
      copy.directory.head = { ...this.#marked('failover', copy.directory.head), reported }
    copy.isStaged = true
    incoming.set(path, { order, source: copy })
  }

  #swap(path: string, order: string): void {
    const incoming = this.#disk.incoming.get(path)
    if (incoming?.order !== order) throw new Error('the staging directory is missing')
    if (!incoming.source.hasData) return

    this.#requireUnused(path)
    this.#disk.setAside(path, this.#clock.now())
    this.#disk.directories.set(path, incoming.source.directory)
    incoming.source.hasData = false
    this.swappedAt = this.#site.now
    this.#log(`swaps ${path} in`)
  }

  /** Runs a job's step, which a closed fence refuses. */
  #step(path: string, signal: AbortSignal, run: () => void): Promise<null> {
    return this.#write(() => {
      signal.throwIfAborted()
      this.#requireUnfenced(path)
      run()
      return null
    })
  }

  async #write<T>(change: () => T): Promise<T> {
    const site = this.#site
    await this.#clock.sleep(site.random.between(1, 30))
    if (site.has(this.#host, 'disk') && site.random.perMille(400)) throw new Error('input/output error')
    return change()
  }

  #read(path: string): Directory {
    this.#requireUnfenced(path)
    const directory = this.#disk.directories.get(path)
    if (directory === undefined) throw new Error(`${path} is missing`)
    return directory
  }

  #requireUnfenced(path: string): void {
    if (this.#disk.isFenced(path, this.#site.now)) throw new Error('the volume is fenced')
  }

  #requireUnused(path: string): void {
    this.#requireUnfenced(path)
    if (this.#host.containersUsing(path).length > 0) throw new Error(`a pod still uses ${path}`)
  }

  #marked(kind: Step['kind'], previous: Step): Step {
    return { kind, at: this.#site.now, previous }
  }

  #log(text: string): void {
    this.#site.log(`${this.#host.name} ${text}`)
  }
}
