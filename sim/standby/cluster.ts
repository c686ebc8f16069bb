/** Sets up a seed's site, daemons and apps, and provides what faults and operators do to them. */
import { errorText } from '../../src/core/base/error-text.ts'
import { submitVolumeRequest } from '../../src/features/volumes/backup-server/submit-request.ts'
import { requestSchema } from '../../src/features/volumes/core/listing.ts'
import { END_AFTER_MS } from '../../src/features/volumes/core/pairing.ts'
import { PREPARE_STOP_TIMEOUT_MS } from '../../src/host/daemon/exit.ts'
import { randomFrom } from '../engine/random.ts'
import type { Objects } from '../volumes/kubernetes.ts'
import { App, runNodeController } from './app.ts'
import { Daemon } from './daemon.ts'
import { Site, type SiteMachine } from './site.ts'

const DRAIN_TIMEOUT_MS = 120_000
const STATUS_INTERVAL_MS = 7_000

/** A healthy cluster, and the machines of one of its apps. */
export interface Setting {
  readonly cluster: Cluster
  readonly app: App
  readonly primary: SiteMachine
  readonly standby: SiteMachine
}

export class Cluster {
  readonly site: Site
  readonly apps: readonly [App, ...App[]]
  readonly #daemons = new Map<SiteMachine, Daemon>()
  /** When a failover of each claim would last have been accepted. */
  readonly #acceptableAt = new Map<string, number>()
  /** When each machine last began to shut down. */
  readonly #shutDownAt = new Map<string | null, number>()
  /** When the newest status that showed no risk for any claim was requested. */
  #protectedAt = Number.NEGATIVE_INFINITY

  constructor(seed: number, purpose: string) {
    const site = new Site(randomFrom(seed, purpose))
    const { random, hosts } = site
    this.site = site
    runNodeController(site)

    const till = new App(site, 'till', random.pick([1, 2, 2]), random.pick(hosts))
    this.apps = random.perMille(200) ? [till, new App(site, 'stock', 1, random.pick(hosts))] : [till]
    for (const host of hosts) this.startDaemon(host)
    site.every(500, () => this.#noteAcceptableFailovers())
    site.every(STATUS_INTERVAL_MS, () => void this.#checkStatus())
  }

  /** Runs until a condition holds, and returns false if it does not within the time. */
  async runUntil(timeoutMs: number, condition: () => boolean): Promise<boolean> {
    const { site } = this
    const deadline = site.now + timeoutMs
    while (!condition() && site.now < deadline && site.violation === null) await site.run(1_000)
    return condition()
  }

  /** Runs until all apps write, and a new status shows no risk. */
  runUntilProtected(timeoutMs: number): Promise<boolean> {
    const since = this.site.now
    return this.runUntil(
      timeoutMs,
      () => this.#protectedAt > since && this.apps.every((app) => this.isRunning(app)),
    )
  }

  isRunning({ ledger }: App): boolean {
    return ledger.writer.isUp && this.site.now - ledger.writtenAt <= 1_000
  }

  /** Returns the codes of the leader's problems about the app's claims. */
  problemsOf({ claims }: App): string[] {
    const problems = (this.site.leader && this.#daemons.get(this.site.leader))?.coordinator.problems ?? []
    return problems.map(({ code }) => code).filter((code) => claims.some((claim) => code.endsWith(claim)))
  }

  async requireRunningOrStranded(app: App, withinMs: number): Promise<void> {
    const isStranded = (): boolean => this.problemsOf(app).some((code) => code.startsWith('volume.stranded.'))
    const isSettled = await this.runUntil(withinMs, () => this.isRunning(app) || isStranded())
    this.site.check('liveness', isSettled, `${app.name} is down, and no problem says so`)
  }

  standbyOf({ claims }: App): SiteMachine | undefined {
    const pairing = this.site.pairings.find(({ volumes }) =>
      volumes.some(({ claim }) => claims.includes(claim)),
    )
    return this.site.host(pairing?.standby.name)
  }

  startDaemon(host: SiteMachine): void {
    if (!host.isUp || host.hasDaemon) return
    this.site.log(`${host.name} starts its daemon`)
    host.hasDaemon = true
    this.#daemons.set(host, new Daemon(this.site, host, this.#daemons))
  }

  killDaemon(host: SiteMachine): void {
    Object.assign(host, { hasDaemon: false, boot: host.boot + 1, frozenUntil: 0 })
    host.heardAt.clear()
    this.#daemons.delete(host)
    if (this.site.leader === host) this.site.beginElection()
  }

  /** Sends SIGTERM to the daemon. It never resolves if the daemon is killed in the meantime. */
  async stopDaemon(host: SiteMachine, isShuttingDown = false): Promise<void> {
    const daemon = this.#daemons.get(host)
    if (daemon === undefined) return
    await Promise.race([daemon.prepareStop(isShuttingDown), daemon.clock.sleep(PREPARE_STOP_TIMEOUT_MS)])
    if (this.#daemons.get(host) === daemon) this.killDaemon(host)
  }

  /** Powers a machine off as systemd does. The kubelet stops first, and the pods end independently of the daemon. */
  async shutDown(host: SiteMachine, podsEndMs: number): Promise<void> {
    const { site } = this
    const { containers } = host
    this.#shutDownAt.set(host.name, site.now)
    host.faultUntil.kubelet = Number.POSITIVE_INFINITY
    site.after(podsEndMs, () => {
      host.containers = host.containers.filter((container) => !containers.includes(container))
    })

    await this.stopDaemon(host, true)
    this.cutPower(host)
    host.faultUntil.kubelet = 0
  }

  cutPower(host: SiteMachine): void {
    const { site } = this
    this.killDaemon(host)
    Object.assign(host, { isUp: false, containers: [] })
    host.evictedPods.clear()
    for (const fence of host.disk.fences.values()) fence.closesAt = 0
    // etcd may have to elect a leader.
    if (host.isServer) site.apiDownUntil = Math.max(site.apiDownUntil, site.now + site.random.below(5_000))
  }

  powerOn(host: SiteMachine): void {
    host.isUp = true
    this.startDaemon(host)
  }

  isolate(host: SiteMachine): void {
    for (const other of this.site.hosts.filter((each) => each !== host)) this.disconnect(host, other)
  }

  disconnect(a: SiteMachine, b: SiteMachine): void {
    a.cutFrom.add(b)
    b.cutFrom.add(a)
  }

  reconnect(a: SiteMachine, b: SiteMachine): void {
    a.cutFrom.delete(b)
    b.cutFrom.delete(a)
  }

  /** Begins a new epoch, stops the API, and starts it again with the objects of a snapshot. */
  restoreDatastore(snapshot: Objects): void {
    const { site } = this
    Object.assign(site, { isRestoring: true, epoch: site.epoch + 1 })
    site.after(site.random.between(10_000, 30_000), () => {
      site.log('the restored datastore answers')
      site.kubernetes.objects = new Map(snapshot)
      site.isRestoring = false
    })
  }

  /** Ends all faults, and undoes the operators' cordons and annotations. The machine `spared` stays as it is. */
  endFaults(spared?: SiteMachine): void {
    const { site } = this
    site.log('the faults end')
    Object.assign(site, { apiDownUntil: 0, lockHolder: null })
    for (const host of site.hosts) {
      host.cutFrom.clear()
      for (const fault of Object.keys(host.faultUntil)) Object.assign(host.faultUntil, { [fault]: 0 })
      if (host !== spared) this.powerOn(host)
      this.cordon(host, false)
    }
    for (const app of this.apps) for (const claim of app.claims) app.annotate(claim, true)
  }

  /** Gives former primaries time to set their directories aside, and then looks for each acknowledged write. */
  async requireAllWrites(): Promise<void> {
    for (const { name, ledger } of this.apps) {
      await this.runUntil(120_000, () => ledger.findDroppedWrite() === null)
      const droppedAt = ledger.findDroppedWrite()
      this.site.require(41, droppedAt === null, `the write of ${name} at ${droppedAt} ms was dropped`)
    }
  }

  cordon(host: SiteMachine, unschedulable: boolean): void {
    this.site.kubernetes.handle('PATCH', `/api/v1/nodes/${host.name}`, { spec: { unschedulable } })
  }

  /** Cordons a machine and evicts its pods. muster's own drain waits for the volumes before and after that. */
  async drain(host: SiteMachine, by: 'muster' | 'kubectl'): Promise<void> {
    const { site } = this
    const daemon = this.#daemons.get(host)
    const deadline = site.now + DRAIN_TIMEOUT_MS
    const waitForVolumes = async (): Promise<void> => {
      while (by === 'muster' && daemon && site.now < deadline && !(await daemon.handOver())) {
        await daemon.clock.sleep(2_000)
      }
    }

    this.cordon(host, true)
    await waitForVolumes()
    if (site.kubeletReachesApi(host)) for (const app of this.apps) app.evictFrom(host)
    await waitForVolumes()
  }

  /** Runs `muster volume move` or `muster volume restore` on a random server. */
  async command(request: { readonly kind: 'move' | 'restore'; readonly claim: string; readonly to: string }) {
    const { site } = this
    const daemon = this.#daemons.get(site.random.pick(site.servers))
    if (daemon === undefined) return

    const path = `/storage/${request.claim.split('/')[1]}.aside-19700101T000000.000Z`
    const from = request.kind === 'restore' ? { machine: request.to, path } : undefined
    await daemon.clock.sleep(0)
    await submitVolumeRequest(
      daemon.server,
      requestSchema.parse({ ...request, from }),
      new AbortController().signal,
    ).catch((error: unknown) => site.log(`the ${request.kind} is refused: ${errorText(error)}`))
  }

  #noteAcceptableFailovers(): void {
    for (const { disk } of this.site.hosts) {
      for (const { pairing, isCurrent } of disk.grants) {
        const copies = pairing.volumes.map(({ path }) => disk.copies.get(path))
        if (!isCurrent || !copies.every((copy) => copy?.pairing === pairing.id && copy.hasData)) continue
        for (const { claim } of pairing.volumes)
          this.#acceptableAt.set(`${claim} ${pairing.standby.name}`, this.site.now)
      }
    }
  }

  /** A status that shows no risk must have been true at some time while it was gathered. */
  async #checkStatus(): Promise<void> {
    const { site } = this
    const server = site.random.pick(site.servers)
    const askedAt = site.now
    if (!site.reaches(server, server)) return
    this.#noteAcceptableFailovers()
    const statuses =
      (await this.#daemons
        .get(server)
        ?.standbys()
        .catch(() => null)) ?? []
    this.#noteAcceptableFailovers()

    const safe = statuses.filter(({ risk }) => risk === null)
    for (const { claim, standby } of safe) {
      // A primary learns only from its missing grants that its standby has shut down.
      if (askedAt - (this.#shutDownAt.get(standby) ?? Number.NEGATIVE_INFINITY) < 2 * END_AFTER_MS) continue

      const wasTrue = (this.#acceptableAt.get(`${claim} ${standby}`) ?? -1) >= askedAt
      site.check('status', wasTrue, `${claim} has no risk, but ${standby} would refuse a failover`)
    }
    if (safe.length === this.apps.flatMap(({ claims }) => claims).length) this.#protectedAt = askedAt
  }
}
