/** Wires the real failover code, scheduler and jobs of one machine to the simulated site, as volumes.ts does. */
import { backOffMs } from '../../src/core/base/back-off.ts'
import type { StandbyStatus } from '../../src/core/status/apps/standbys.ts'
import type { BackupServer } from '../../src/features/volumes/backup-server/backup-server.ts'
import {
  BUSY_POLL_INTERVAL_MS,
  IDLE_POLL_INTERVAL_MS,
  Scheduler,
} from '../../src/features/volumes/backup-server/scheduler.ts'
import type { CallHandlers, CallMachine } from '../../src/features/volumes/calls.ts'
import { COMMIT_GRACE_MS, obsoletePaths } from '../../src/features/volumes/core/placement.ts'
import { standbyStatuses } from '../../src/features/volumes/core/standby-status.ts'
import { reconcilePlacements } from '../../src/features/volumes/placement/reconcile.ts'
import type { PlacementReplicas } from '../../src/features/volumes/placement/replicas.ts'
import { answerSync } from '../../src/features/volumes/standby/answer-sync.ts'
import {
  HANDOVER_CALL,
  RENEW_CALL,
  SUCCESSORS_CALL,
  SYNC_CALL,
  type SyncAnswer,
  type SyncRequest,
} from '../../src/features/volumes/standby/calls.ts'
import { Coordinator } from '../../src/features/volumes/standby/coordinator.ts'
import { Grants } from '../../src/features/volumes/standby/grants.ts'
import { observePairings } from '../../src/features/volumes/standby/observe.ts'
import { PairedMachine } from '../../src/features/volumes/standby/paired-machine.ts'
import { findSuccessors } from '../../src/features/volumes/standby/successors.ts'
import type { Clock } from '../../src/host/base/clock.ts'
import { ControllerLoop } from '../../src/host/base/controller-loop.ts'
import type { WriteLog } from '../../src/host/base/log/log.ts'
import { firstResponse } from '../../src/host/net/rpc/collect.ts'
import { simulatedReplicas } from '../volumes/placement-peers.ts'
import { clockOf, NODE } from '../volumes/server.ts'
import { pathStateOf } from '../volumes/targets.ts'
import { Network } from './network.ts'
import type { Site, SiteMachine } from './site.ts'
import { Storage } from './storage.ts'

const FAILOVER_AFTER_MS = 6_000
const VOLUME_CALL_TIMEOUT_MS = 45_000
const CRITICAL_CALLS: readonly string[] = ['takeOver', 'flush', 'stage', 'swap', 'keepAsSeed']

/** The site makes no backups, so a job that falls back to restic fails. */
const NO_RESTIC: never = new Proxy({} as never, {
  get: () => () => Promise.reject(new Error('restic is not installed')),
})

export class Daemon {
  readonly host: SiteMachine
  readonly clock: Clock
  readonly storage: Storage
  readonly server: BackupServer
  readonly coordinator: Coordinator
  readonly #site: Site
  readonly #network: Network<Daemon>
  readonly #grants: Grants
  readonly #machine: PairedMachine
  readonly #scheduler: Scheduler
  readonly #handlers: Partial<CallHandlers>
  #placedState: string | null = null

  constructor(site: Site, host: SiteMachine, daemons: ReadonlyMap<SiteMachine, Daemon>) {
    const clock = clockOf(site, host)
    const log: WriteLog = (level, event, fields) => {
      if (level === 'debug') return
      site.events.add(event)
      site.log(`${host.name} ${event} ${JSON.stringify(fields)}`)
    }
    this.#site = site
    this.host = host
    this.clock = clock
    this.#network = new Network(site, this, daemons)
    this.storage = new Storage(site, this, this.#network)
    this.server = this.#backupServer(log, simulatedReplicas(site, host, clock))

    const shared = {
      clock,
      log,
      machines: () => site.membersSeenBy(host),
      withServer: <T>(use: (server: BackupServer) => Promise<T>) => use(this.server),
    }
    this.#scheduler = new Scheduler({ ...shared, wake: () => jobs.wake() })
    this.coordinator = new Coordinator({
      ...shared,
      isInCharge: () => site.isInCharge(host),
      failoverAfterMs: () => FAILOVER_AFTER_MS,
      lockHolder: () => site.lockHolder?.name ?? null,
      hasAnnotatedClaims: () => this.#hasAnnotatedClaims(),
      recordFailovers: async () => undefined,
    })
    this.#grants = new Grants(this.storage.list('grants'), clock)
    this.#machine = new PairedMachine({
      ...shared,
      self: host.name,
      grants: this.#grants,
      tenures: this.storage.list('tenures'),
      fence: this.storage.fence,
      copies: this.storage.copies,
      machine: this.storage.machine,
      renew: (standby, renewal) =>
        this.#network.call(standby, RENEW_CALL.timeoutMs, (peer) => peer.#machine.renew(renewal, host.name)),
      sync: (request) => this.#sync(request),
      findSuccessors: (paths) =>
        this.#askServers(SUCCESSORS_CALL.timeoutMs, ({ server }) => findSuccessors(server, paths)),
    })
    const expectRequest = async (): Promise<null> => {
      this.#scheduler.expectRequest()
      this.coordinator.wake()
      return null
    }
    this.#handlers = {
      ...this.storage.handlers,
      ...this.#machine.handlers,
      paths: async ({ paths }) => paths.map(pathStateOf),
      wake: expectRequest,
      expectSet: expectRequest,
    }

    const jobs = new ControllerLoop({
      clock,
      reconcile: (woken) => this.#scheduleJobs(woken),
      onError: (_, failures) => backOffMs(failures, BUSY_POLL_INTERVAL_MS, IDLE_POLL_INTERVAL_MS),
    })
    new ControllerLoop({ clock, reconcile: () => this.#followPlacements(), onError: () => 1_000 })
  }

  acceptedPaths(pairing: string, from: string): readonly string[] | null {
    return this.#grants.acceptedPaths(pairing, from)
  }

  async standbys(): Promise<StandbyStatus[]> {
    return standbyStatuses(await observePairings(this.server, FAILOVER_AFTER_MS))
  }

  /** Asks the leader to move this machine's volumes, and returns whether its drain may go on. */
  async handOver(): Promise<boolean> {
    const { leader } = this.#site
    const ask = (peer: Daemon): Promise<string[]> => peer.coordinator.handOver(this.host.name)
    const leaving =
      leader && (await this.#network.call(leader.name, HANDOVER_CALL.timeoutMs, ask).catch(() => null))
    return leaving === null ? !this.#machine.isPrimary : leaving.length === 0
  }

  prepareStop(isShuttingDown: boolean): Promise<void> {
    return this.#machine.prepareStop(async () => isShuttingDown)
  }

  #hasAnnotatedClaims(): boolean {
    return this.#scheduler.volumes?.some(({ policy }) => policy.hasFailover) ?? false
  }

  async #scheduleJobs(woken: AbortSignal): Promise<number> {
    if (!this.host.isServer) return IDLE_POLL_INTERVAL_MS
    // A server polls quickly while its k3s starts.
    if (!this.#site.servesApi(this.host)) return BUSY_POLL_INTERVAL_MS

    const hadAnnotatedClaims = this.#hasAnnotatedClaims()
    const restMs = await this.#scheduler.reconcile(this.server, woken)
    if (!hadAnnotatedClaims && this.#hasAnnotatedClaims()) this.coordinator.wake()
    return restMs
  }

  /** Like PlacementController, follows the datastore's epoch, and runs a pass when a PersistentVolume changes. */
  async #followPlacements(): Promise<number> {
    const site = this.#site
    const { host, server, storage } = this
    const { epoch } = site
    if (host.epoch !== epoch && site.leader !== null && site.reaches(host, site.leader)) {
      this.#scheduler.abortJobs('the datastore is being restored')
      host.epoch = epoch
    }
    if (host.epoch === epoch && host.withdrawnIn !== epoch) {
      await this.clock.sleep(Math.max(0, storage.swappedAt + COMMIT_GRACE_MS - site.now))
      for (const obsolete of obsoletePaths(await server.placements.collect(), host.name)) {
        await storage.machine.withdraw(obsolete)
      }
      Object.assign(host, { withdrawnIn: epoch, containers: [] })
    }
    if (!host.isServer) return 1_000

    const volumes = [...site.kubernetes.objects].filter(([key]) => key.startsWith('persistentvolumes/'))
    const state = `${site.servesApi(host)} ${host.epoch} ${volumes.map(([, { metadata }]) => metadata.resourceVersion)}`
    if (state === this.#placedState) return 1_000

    const { hadWork, hasJobs } = await reconcilePlacements(server)
    this.#placedState = hadWork || hasJobs ? null : state
    return this.#placedState === null ? BUSY_POLL_INTERVAL_MS : 1_000
  }

  #sync(request: SyncRequest): Promise<SyncAnswer> {
    return this.#askServers(SYNC_CALL.timeoutMs, async ({ server, coordinator }) => {
      const answer = await answerSync(server, request, this.host.name)
      coordinator.noteSync(answer)
      return answer
    })
  }

  async #askServers<T>(timeoutMs: number, respond: (peer: Daemon) => Promise<T>): Promise<T> {
    const site = this.#site
    const servers = site
      .membersSeenBy(this.host)
      .flatMap(({ name, isServer, alive }) => (isServer && alive ? name : []))
      .sort((a, b) => Number(b === site.leader?.name) - Number(a === site.leader?.name))

    const answer = await firstResponse(servers, (name) =>
      this.#network.call(name, timeoutMs, respond).catch(() => null),
    )
    if (answer === null) throw new Error('no server can read the pairings')
    return answer
  }

  readonly #call: CallMachine = (to, name, request, signal) => {
    const target = this.#site.host(to.name)
    if (target && CRITICAL_CALLS.includes(name)) this.#site.atCriticalStep(target)

    const handle = (peer: Daemon, abandoned: AbortSignal) =>
      (peer.#handlers as CallHandlers)[name](request, abandoned)
    return this.#network.call(to.name, VOLUME_CALL_TIMEOUT_MS, handle, signal)
  }

  #backupServer(log: WriteLog, placements: PlacementReplicas): BackupServer {
    const site = this.#site
    const { host, clock } = this
    const readNode = ({ name, isUp }: SiteMachine) => {
      const isCordoned = site.kubernetes.objects.get(`nodes/${name}`)?.spec?.unschedulable === true
      return { ...NODE, name, isCordoned, ready: isUp }
    }
    return {
      clock,
      log,
      placements,
      api: {
        request: (method, path, body) => this.#network.request(method, path, body),
        nodes: async () => site.hosts.map(readNode),
      },
      call: this.#call,
      tools: NO_RESTIC,
      localStore: NO_RESTIC,
      offSiteStores: [],
      view: () => ({
        cluster: site.cluster,
        self: host.name,
        isLeader: site.isInCharge(host),
        machines: site.membersSeenBy(host),
        removed: [],
        backupIntervalMs: 0,
        now: clock.now(),
        offSiteLocations: [],
        destinationsWithApp: () => null,
      }),
      host: () => host.name,
      key: async () => 'key',
      exec: () => Promise.reject(new Error('the simulated app has no dump command')),
    }
  }
}
