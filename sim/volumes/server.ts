/** Runs the real scheduler and jobs of one server, with fakes for restic, peer calls and the volumes' machines. */
import { AppBackups } from '../../src/features/volumes/backup-server/app-backups.ts'
import type { BackupServer } from '../../src/features/volumes/backup-server/backup-server.ts'
import { listLocalBackups } from '../../src/features/volumes/backup-server/find-backups.ts'
import { HeldClaims } from '../../src/features/volumes/backup-server/held-claims.ts'
import { replicateHandler } from '../../src/features/volumes/backup-server/receive-backups.ts'
import { IDLE_POLL_INTERVAL_MS, Scheduler } from '../../src/features/volumes/backup-server/scheduler.ts'
import { storedBackupHandlers } from '../../src/features/volumes/backup-server/stored-backups.ts'
import type { BackupStore } from '../../src/features/volumes/backup-server/stores.ts'
import {
  type CallHandlers,
  type CallMachine,
  NoResponseError,
  type StandbyCallName,
} from '../../src/features/volumes/calls.ts'
import type { ClusterView } from '../../src/features/volumes/core/record.ts'
import { NoSpaceError } from '../../src/features/volumes/free-space.ts'
import { reconcilePlacements } from '../../src/features/volumes/placement/reconcile.ts'
import { DamagedRepository } from '../../src/features/volumes/restic.ts'
import type { Clock } from '../../src/host/base/clock.ts'
import { KubernetesApiError } from '../../src/host/distribution/kubernetes/api-error.ts'
import { simulatedReplicas } from './placement-peers.ts'
import { nodeObjectOf, pathStateOf } from './targets.ts'
import {
  addressOf,
  BUCKET,
  CLAIM,
  type Data,
  type Host,
  hasData,
  type StoredSnapshot,
  type World,
} from './world.ts'

const EPOCH = Date.UTC(2026, 11, 20)
export const NODE = {
  isServer: false,
  version: null,
  resourceVersion: null,
  isCordoned: false,
  isTerminating: false,
  finalizers: [],
  labels: {},
  annotations: {},
  addresses: [],
  taints: [],
}

export class SimulatedServer {
  readonly server: BackupServer
  readonly scheduler: Scheduler
  readonly #apps: AppBackups
  readonly #world: World
  readonly #host: Host
  readonly #peers: ReadonlyMap<Host, SimulatedServer>
  readonly #clock: Clock
  #woken = new AbortController()
  /** The repositories that are being served, by address, each with the snapshot that a machine has uploaded. */
  readonly #served = new Map<string, Omit<StoredSnapshot, 'id' | 'storedAt'> | null>()

  constructor(world: World, host: Host, peers: ReadonlyMap<Host, SimulatedServer>) {
    this.#world = world
    this.#host = host
    this.#peers = peers
    this.#clock = clockOf(world, host)
    this.server = {
      clock: this.#clock,
      api: {
        request: (method, path, body) => this.#request(method, path, body),
        nodes: async () => world.hosts.map(({ name, isUp }) => ({ ...NODE, name, ready: isUp })),
      },
      call: this.#call,
      placements: simulatedReplicas(world, host, this.#clock),
      localStore: this.#store('server', host.name),
      offSiteStores: [this.#store('bucket', BUCKET)],
      tools: this.#tools(),
      log: (_, event, fields) => world.log(`${host.name} ${event} ${JSON.stringify(fields)}`),
      view: () => this.#view(),
      host: () => host.name,
      key: async () => 'key',
      exec: () => Promise.reject(new Error('the simulated app has no dump command')),
    }
    this.scheduler = new Scheduler({
      ...this.server,
      withServer: (use) => use(this.server),
      wake: () => this.#woken.abort(),
    })
    this.#apps = new AppBackups({
      settings: () => ({}),
      destinations: () => [BUCKET],
      isDrill: () => false,
      async afterAppChange() {
        const id = String(world.datastoreBackups.length)
        world.datastoreBackups.push({
          id,
          objects: new Map(world.kubernetes.objects),
          isInBucket: world.isBucketUp,
        })
        return { id }
      },
      async completeCopies(id) {
        const backup = world.datastoreBackups.find((each) => each.id === id)
        if (backup === undefined) return null
        return backup.isInBucket ? [BUCKET] : []
      },
    })
    void this.#scheduleJobs()
    void this.#backUpApps()
    void this.#releaseClaims()
    void this.#followPlacements()
  }

  /** Like the daemon, runs a pass when a PersistentVolume or the epoch changes, and when the API comes back. */
  async #followPlacements(): Promise<void> {
    const { kubernetes } = this.#world
    let seen: string | null = null
    for (;;) {
      await this.#clock.sleep(1_000)
      const volumes = [...kubernetes.objects].filter(([key]) => key.startsWith('persistentvolumes/'))
      const state = `${this.#world.isApiUp} ${this.#host.epoch} ${volumes.map(([, { metadata }]) => metadata.resourceVersion)}`
      if (state === seen) continue
      const pass = await reconcilePlacements(this.server).catch(() => null)
      for (const { message } of pass?.problems ?? []) this.#world.log(`${this.#host.name}: ${message}`)
      seen = pass?.hadWork === false && !pass.hasJobs ? state : null
      if (seen === null) await this.#clock.sleep(2_000)
    }
  }

  async #scheduleJobs(): Promise<void> {
    for (;;) {
      this.#woken = new AbortController()
      const restMs = await this.scheduler
        .reconcile(this.server, this.#woken.signal)
        .catch(() => IDLE_POLL_INTERVAL_MS)
      await this.#clock.sleep(restMs, this.#woken.signal).catch(() => undefined)
    }
  }

  async #backUpApps(): Promise<void> {
    for (;;) {
      await this.#clock.sleep(IDLE_POLL_INTERVAL_MS)
      const { volumes } = this.scheduler
      if (volumes !== null)
        await this.#apps
          .reconcile(this.server, volumes)
          .catch((error: unknown) => this.#world.log(String(error)))
    }
  }

  async #releaseClaims(): Promise<void> {
    const held = new HeldClaims()
    const { signal } = new AbortController()
    for (;;) {
      await this.#clock.sleep(IDLE_POLL_INTERVAL_MS)
      await held.reconcile(this.server, signal).catch((error: unknown) => this.#world.log(String(error)))
    }
  }

  #view(): ClusterView {
    const { hosts, cluster, everyMs } = this.#world
    const members = hosts.filter(({ isReplaced }) => !isReplaced)
    const machines = members.map((host) => {
      const { name, isServer } = host
      return {
        id: name,
        name,
        address: name,
        isServer,
        isReady: true,
        alive: this.#world.reaches(this.#host, host),
      }
    })
    const self = this.#host.name
    const isLeader = machines.find(({ alive }) => alive)?.id === self
    return {
      cluster,
      self,
      isLeader,
      machines,
      removed: [],
      backupIntervalMs: everyMs,
      now: this.#clock.now(),
      offSiteLocations: [BUCKET],
      destinationsWithApp: this.#apps.destinationsWithApp,
    }
  }

  async #request(method: string, path: string, body: unknown): Promise<string> {
    const world = this.#world
    const changesVolume = method !== 'GET' && path.includes('/persistentvolumes')
    if (changesVolume) world.atCriticalStep(this.#host)
    await this.#clock.sleep(world.random.between(1, 40))
    if (!world.isApiUp)
      throw new KubernetesApiError('MUSTER_E_KUBERNETES_UNREACHABLE', 'the API is down', null)
    if (path.startsWith('/api/v1/nodes?'))
      return JSON.stringify({
        items: world.hosts.map(({ name, isUp }) => nodeObjectOf({ name, ready: isUp })),
      })
    const answer = JSON.stringify(world.kubernetes.handle(method, path, body))
    if (changesVolume) world.log(`${this.#host.name} ${method} ${path}`)
    if (changesVolume && method === 'DELETE')
      world.require(20, answer.includes('"Retain"'), 'the provisioner deletes the data of a withdrawn volume')
    if (method !== 'GET' && this.#host.cutFrom.size > 0 && world.random.perMille(100))
      throw new KubernetesApiError('MUSTER_E_KUBERNETES_UNREACHABLE', 'the response was lost', null)
    return answer
  }

  readonly #call: CallMachine = async (to, name, asked, signal) => {
    const host = this.#world.host(to.name)
    const travel = async (): Promise<Host> => {
      await this.#clock.sleep(this.#world.random.between(1, 200), signal)
      if (host === undefined || !this.#world.reaches(this.#host, host)) throw new NoResponseError(to.name)
      return host
    }
    if (name === 'swap') this.#world.atCriticalStep(this.#host)
    const answer = await (this.#handlers(await travel()) as CallHandlers)[name](asked, signal)
    await travel()
    return answer
  }

  #handlers(host: Host): Omit<CallHandlers, Exclude<StandbyCallName, 'standbyCopies'>> {
    const world = this.#world
    const { captures } = host
    const read = (path: string, isStopped: boolean): Data => {
      const data = host.directories.get(path)
      if (data === undefined || (isStopped && world.podHost === host))
        throw new Error('it is missing or in use')
      return data
    }
    const receive = (target: Host | undefined, key: string, data: Data | null | undefined): null => {
      if (!data || !target?.isUp || target.isFull) throw new Error('the data cannot be stored')
      target.incoming.set(key, data)
      return null
    }
    const expectRequest = async (): Promise<null> => {
      this.#peers.get(host)?.scheduler.expectRequest()
      return null
    }
    return {
      paths: async ({ paths }) => paths.map(pathStateOf),
      look: async ({ path }) => (host.directories.has(path) ? 'known' : 'missing'),
      async capture({ paths, moment }) {
        for (const path of paths)
          captures.set(path, { moment, startedAt: world.now, data: read(path, false) })
        return null
      },
      save: async ({ path, repository, method, about }, signal) => {
        const isCaptured = method.kind === 'paused' && about.moment !== undefined
        if (isCaptured && captures.get(path)?.moment !== about.moment) throw new Error('the copy is gone')
        const { startedAt, data } = (isCaptured && captures.get(path)) || {
          startedAt: world.now,
          data: read(path, method.kind === 'stopped'),
        }
        const isForMove = world.record?.order?.kind === 'move'
        await this.#transfer(signal)
        const saved = { kind: 'consistent', bytes: data.bytes } as const
        this.#served.set(repository.address, { ...about, ...saved, data, startedAt, isForMove })
        return { ...saved, pausedMs: 0, misfit: null }
      },
      async clear({ path }) {
        for (const key of host.incoming.keys()) if (key.endsWith(` ${path}`)) host.incoming.delete(key)
        return null
      },
      fetch: async ({ path, repository, snapshot, order }, signal) => {
        await this.#transfer(signal)
        const stored = world.repositories.get(repository.address)?.find(({ id }) => id === snapshot)
        if (stored && !world.isReadable(repository.address, stored)) throw new Error('the backup is damaged')
        return receive(host, `${order} ${path}`, stored?.data)
      },
      async receive({ path }) {
        if (!world.hasRsync) throw new Error('rsync is not installed')
        return { port: 1, secret: path }
      },
      send: async ({ path, order, to, isFinal }, signal) => {
        const data = read(path, isFinal)
        await this.#transfer(signal)
        return receive(world.host(to.host), `${order}.part ${to.secret}`, data)
      },
      seal: async ({ path, order, isFinal }) =>
        isFinal ? receive(host, `${order} ${path}`, host.incoming.get(`${order}.part ${path}`)) : null,
      async swap({ path, order }) {
        const data = host.incoming.get(`${order} ${path}`)
        if (data === null) return null
        if (host.stuckPaths.has(path)) throw new Error('the directory cannot be renamed')
        if (data === undefined || world.podHost === host) throw new Error('it is missing or in use')
        if (world.record?.order?.kind === 'restore') world.restored.add(data)
        host.directories.set(path, data)
        host.incoming.set(`${order} ${path}`, null)
        return null
      },
      discardUnclaimed: () => Promise.reject(new Error('the simulated operator discards nothing')),
      standbyCopies: async () => [],
      directories: async ({ paths, claimed }) => ({
        setAside: [],
        unclaimed: paths.flatMap((path) =>
          host.directories.has(path) && !claimed.includes(path) ? { path } : [],
        ),
      }),
      async retire({ path }) {
        if (world.podHost === host) throw new Error('it is in use')
        host.directories.delete(path)
        return null
      },
      backups: async (asked, signal) => {
        const peer = this.#peers.get(host)
        const timeout = this.#clock.sleep(45_000).then(() => Promise.reject(new NoResponseError(host.name)))
        return await (peer === undefined
          ? timeout
          : Promise.race([timeout, listLocalBackups(peer.server, asked, signal)]))
      },
      ...storedBackupHandlers({
        localStore: this.#store('server', host.name),
        tools: { ...this.server.tools, copySnapshots: this.#upload(host) },
        savedKey: this.server.key,
      }),
      replicate: async (asked, signal) => {
        const peer = this.#peers.get(host)
        if (peer === undefined) throw new NoResponseError(host.name)
        // The call ends when either side stops responding, as its keepalives ensure.
        const ended = new AbortController()
        const watch = async (): Promise<never> => {
          do await this.#clock.sleep(20_000, ended.signal)
          while (this.#peers.get(host) === peer && world.reaches(this.#host, host))
          throw new NoResponseError(host.name)
        }
        const handle = replicateHandler(peer.scheduler, (use) => use(peer.server))
        const work = handle(asked, AbortSignal.any([signal, ended.signal]))
        return await Promise.race([work, watch()]).finally(() => ended.abort())
      },
      wake: expectRequest,
      expectSet: expectRequest,
    }
  }

  /** Uploads backups from a machine to this server. Like restic, it fails on damaged data. */
  #upload(source: Host): BackupServer['tools']['copySnapshots'] {
    const world = this.#world
    return async (from, to, ids, { signal }) => {
      await this.#clock.sleep(world.random.between(500, 3_000), signal)
      const wanted = world.repositories.get(from.address)?.filter(({ id }) => ids.includes(id)) ?? []
      if (!world.reaches(this.#host, source)) throw new NoResponseError(source.name)
      if (wanted.some((one) => !world.isReadable(from.address, one))) throw new Error('a backup is damaged')
      world.repositories.set(to.address, [
        ...new Set([...(world.repositories.get(to.address) ?? []), ...wanted]),
      ])
      return ''
    }
  }

  /** Waits for a simulated transfer. Like restic, it blocks without failing while the bucket is unreachable. */
  async #transfer(signal: AbortSignal, ...addresses: string[]): Promise<void> {
    do await this.#clock.sleep(this.#world.random.between(1_000, 12_000), signal)
    while (addresses.some((address) => address.startsWith(BUCKET)) && !this.#world.isBucketUp)
  }

  #store(kind: BackupStore['kind'], place: string): BackupStore {
    const { repositories } = this.#world
    const repositoryOf = (claim: string) => ({ address: addressOf(place, claim), password: '' })
    const find = async (_key: string, claim: string) => {
      const repository = repositoryOf(claim)
      if (kind === 'server' || this.#world.isBucketUp)
        return repositories.has(repository.address) ? repository : null
      await this.#clock.sleep(33_000)
      throw new Error('no answer')
    }
    return {
      kind,
      locationName: () => place,
      find,
      claims: async () => (repositories.has(place) ? [CLAIM] : []),
      async findOrCreate(key, claim) {
        if ((await find(key, claim)) === null) repositories.set(addressOf(place, claim), [])
        return repositoryOf(claim)
      },
    }
  }

  #tools(): BackupServer['tools'] {
    const world = this.#world
    const snapshotsIn = (address: string): StoredSnapshot[] => world.repositories.get(address) ?? []
    const requireRoom = async (): Promise<void> => {
      if (this.#host.isFull) throw new NoSpaceError('the disk is full', 'make room')
    }
    return {
      requireRoom,
      readTemplate: () => Promise.reject(new Error('a simulated repository has no files')),
      withinRoom: (_directory, _purpose, signal, job) => requireRoom().then(() => job(signal)),
      listSnapshots: async ({ address }) => [...snapshotsIn(address)],
      readBack: async ({ address }, percent, { signal }) => {
        await this.#transfer(signal, address)
        if (world.damagedAt.has(address) && world.random.perMille(10 * percent))
          throw new DamagedRepository('repository contains errors')
        return ''
      },
      copySnapshots: async (from, to, ids, { signal }) => {
        const wanted = snapshotsIn(from.address).filter(({ id }) => ids.length === 0 || ids.includes(id))
        world.atCriticalStep(this.#host, true)
        await this.#transfer(signal, from.address, to.address)
        world.repositories.set(to.address, [...new Set([...snapshotsIn(to.address), ...wanted])])
        return ''
      },
      async forgetAndPrune({ address }, ids) {
        const kept = snapshotsIn(address).filter(({ id }) => !ids.includes(id))
        // No run lasts for the eight weeks after which a deleted volume's backups expire.
        for (const { volume, storedAt } of snapshotsIn(address).filter(hasData))
          world.require(
            20,
            kept.some((one) => one.volume === volume && hasData(one) && one.storedAt >= storedAt),
            `pruning deletes the newest sound backup of ${volume} on ${address}`,
          )
        world.repositories.set(address, kept)
      },
      lend: async (repository, { signal, mayAppend }, job) => {
        world.require(21, !this.#served.has(repository.address), 'two jobs use one repository')
        this.#served.set(repository.address, null)
        try {
          const given = await job(repository, signal)
          const uploaded = this.#served.get(repository.address) ?? null
          if (!mayAppend || uploaded === null) return { given, snapshot: null }
          await requireRoom()
          const stored = {
            ...uploaded,
            id: String(world.snapshots.length).padStart(64, '0'),
            storedAt: world.now,
          }
          world.snapshots.push(stored)
          snapshotsIn(repository.address).push(stored)
          return { given, snapshot: stored.id }
        } finally {
          this.#served.delete(repository.address)
        }
      },
    }
  }
}

/** A machine's clock in virtual time. Its timers pause while the machine is frozen, and never fire after a crash. */
export function clockOf(world: World, host: Host): Clock {
  const [boot, bootedAt] = [host.boot, world.now]
  const deliver = (settle: () => void): void => {
    if (host.frozenUntil > world.now) world.after(host.frozenUntil - world.now, () => deliver(settle))
    else if (host.boot === boot) settle()
  }
  return {
    now: () => EPOCH + world.now + host.clockOffset,
    monotonic: () => (world.now - bootedAt) * host.clockSpeed,
    sleep(ms, signal) {
      const { promise, resolve, reject } = Promise.withResolvers<void>()
      const abort = (): void => deliver(() => reject(signal?.reason))
      if (signal?.aborted) abort()
      signal?.addEventListener('abort', abort)
      world.after(ms / host.clockSpeed, () => deliver(resolve))
      return promise.finally(() => signal?.removeEventListener('abort', abort))
    },
  }
}
