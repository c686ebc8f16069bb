/** Implements the reconciler's backend for k3s and k0s. Their differences are behind the Distro interface. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { KubernetesKind } from '../../../core/base/settings.ts'
import type { KubernetesSettings } from '../../../core/kubernetes/settings.ts'
import type { SkewContext } from '../../../core/kubernetes/version-skew.ts'
import type { DistributionFacts, KubernetesOrder } from '../../../core/plan/orders.ts'
import { sha256Hex } from '../../base/files/checksum.ts'
import { makeDirectoryDurably } from '../../base/files/durable-file.ts'
import type { WriteLog } from '../../base/log/log.ts'
import type { Variables } from '../../base/outbound/settings.ts'
import { type DatastoreError, nothingToSave } from '../datastore-problems.ts'
import { keptClusterIdWarning } from '../etcd/kept-cluster-id.ts'
import { RestartHeartbeat } from '../failover/restart-heartbeat.ts'
import { clearManifests } from '../manifests/files.ts'
import type { DataState } from '../marker.ts'
import type { DrainGuard, NodeDrainer } from '../node-drainer.ts'
import type { DatastoreSnapshot, OpenedBackup } from '../opened-backup.ts'
import type { DatastoreBackend, ReconcilerHandle } from '../reconciler/backend.ts'
import type { ClusterObservation } from '../reconciler/observation.ts'
import { createService } from '../service/create-service.ts'
import type { ExitReason } from '../service/exit-reason.ts'
import { type Launch, type Service, type ServiceManager, serviceManager } from '../service/service.ts'
import { FAILURES_SHOWN } from '../timing.ts'
import { connectKubernetes } from './api.ts'
import { checkClock } from './certificates/expiry.ts'
import { InvalidCertificateWatch } from './certificates/void-watch.ts'
import type { Distro, StartContext } from './distro.ts'
import { HangWatch } from './hang-watch.ts'
import { kubeconfig } from './kubeconfig.ts'
import { checkCgroups } from './machine/cgroups.ts'
import { findExistingCluster } from './machine/existing-cluster.ts'
import { readMachineNetwork } from './machine/machine-network.ts'
import { isNodeDeleted, restartToRegister } from './nodes/deleted-node.ts'
import { localDrainer } from './nodes/drain.ts'
import { type KubernetesPaths, PATH, serverUrl } from './paths.ts'
import { removeBlankCniState } from './power-cut/torn-files.ts'
import { beginBootstrap, finishBootstrap, isBootstrapUnfinished } from './power-cut/unfinished-bootstrap.ts'
import { addressMissing, isBootstrapBroken, notServingYet, wrongCa } from './problems/kubernetes-problems.ts'
import { isTokenError, OutputErrors, STILL_RUNS } from './problems/output-errors.ts'
import { nodeDeleted } from './problems/warnings.ts'
import { artefactsToNote, keptArtefacts } from './program/artefacts.ts'
import { ownArchitecture } from './program/elf.ts'
import { type ArtefactStore, ChecksumCache } from './program/fetch.ts'
import type { AskServers, ProgramOffer, ProgramRequest } from './program/from-servers.ts'
import { K3sSupply, type SupplyOptions } from './program/k3s-supply.ts'
import { FallbackGuard, unlessOlderMinor } from './program/older-minor.ts'
import { Preparations, type PreparedProgram } from './program/preparation.ts'
import { fileIdentity, type InstalledProgram, install } from './program/program.ts'
import { SharedFiles } from './program/shared-files.ts'
import { type Replacement, replacementFor } from './program/skew-guard.ts'
import { EMPTY_VERSION_REPORT, type VersionQuery, type VersionReport } from './program/version-query.ts'
import { isHealthy, isReady, readinessProblems, unreadyPart } from './readiness.ts'
import { ReadyMarker } from './ready-marker.ts'
import { resetPodNetwork } from './restore/reset-pod-network.ts'
import { isRestoring, RestoredNodes } from './restore/restored-nodes.ts'
import { awaitsRebuild, StalePods } from './restore/stale-pods.ts'
import { stopContainers } from './restore/stop-containers.ts'
import { type Hooks, runHooks } from './start/hooks.ts'
import { lastStart, noteStart, readSnapshot, readStarted, writeStarted } from './start/last-start.ts'
import { type DesiredStart, restartReason } from './start/restart-reason.ts'
import { proxyNotApplied, runtimeProxyDigest, runtimeVariables } from './start/runtime-proxy.ts'
import { ServerToJoin } from './start/server-to-join.ts'
import { TokenChoice } from './start/token-choice.ts'

export interface KubernetesOptions {
  /** The root directory for configuration files and service units. It is `/`, except in tests. */
  readonly root: string
  /** The binary's path from `distribution.bin`. If it is null, muster searches the usual install locations. */
  readonly binary: string | null
  readonly hooks: Hooks
  /** Downloads and caches binaries and images. If null, only files that are already on this machine are used. */
  readonly content: ArtefactStore | null
  readonly serviceManager: ServiceManager | null
  readonly drainTimeoutMs: number
  readonly drainGuard?: DrainGuard
  readonly clusterName: string
  /** Whether the machine has unexpectedly fallen back to an earlier OS image. */
  readonly isStandIn?: boolean
  readonly ask?: AskServers | undefined
  /** Enables downloads of official k3s releases. Otherwise, muster downloads only files listed in the settings. */
  readonly releases?: SupplyOptions
  /** This machine's proxy and CA settings, for image pulls. */
  readonly outbound?: Variables
  /** Whether all other servers are at a different site than this machine. */
  isAway?(): boolean
  /** Returns the servers' versions, which limit the versions that this machine may start. */
  skewContext?(): SkewContext
  /** The IP addresses that the other members advertise. */
  memberAddresses?(): readonly string[]
  /** Makes a full cluster backup before a rollout. `snapshot` names the rollout's etcd snapshot. Never throws. */
  backUp?(snapshot: string): Promise<void>
  readonly log: WriteLog
  count(counter: string): void
}

interface DesiredProgramStart extends DesiredStart {
  readonly program: InstalledProgram | null
  /** Whether `program` runs in place of the machine's own binary. */
  readonly isSubstitute: boolean
}

export class KubernetesBackend implements DatastoreBackend<KubernetesOrder, DesiredProgramStart> {
  readonly kind: KubernetesKind
  readonly service: Service
  readonly drainer: NodeDrainer
  readonly data: DatastoreBackend<KubernetesOrder, DesiredProgramStart>['data']
  readonly #options: KubernetesOptions
  readonly #distro: Distro
  readonly #reconciler: ReconcilerHandle
  readonly #paths: KubernetesPaths
  readonly #preparations: Preparations
  /**
   * Downloads k3s if it is not installed. This field is null if the cluster runs k0s or has disabled such downloads.
   */
  readonly #supply: K3sSupply | null
  readonly #target: ServerToJoin
  readonly #tokens = new TokenChoice()
  readonly #outputErrors = new OutputErrors()
  readonly #certificates: InvalidCertificateWatch
  readonly #hang = new HangWatch()
  readonly #shared: SharedFiles
  readonly #checksums = new ChecksumCache()
  /** The revision of the cluster settings for which the k3s or k0s binary and all images have been downloaded. */
  #prepared: number | null = null
  /** Whether the service has been enabled for boot since it was last started. */
  #isEnabled = false
  /** Whether the running k3s or k0s is known to use the cluster's current join token. It is reset at each start. */
  #isRenewed = false
  /** Whether the keys and certificates that k3s or k0s wrote at its last start have been flushed to disk. */
  #isSynced = false
  #isRemoved = false
  /** The error message with which k3s or k0s first exited in the current crash loop. */
  #firstExit: string | null = null
  /**
   * When the node was last seen ready, or -Infinity if it has not been ready since k3s or k0s started. When the daemon
   * starts, it assumes that an already running k3s or k0s was ready until then.
   */
  #readyAt = performance.now()
  /**
   * The SHA-256 of the k3s or k0s binary that this server shares on request, in addition to the configured downloads.
   */
  #offeredSha256: string | null = null
  readonly #wasReady: ReadyMarker
  readonly #fallback: FallbackGuard
  readonly #stalePods: StalePods
  readonly #restoredNodes: RestoredNodes
  readonly #heartbeat: RestartHeartbeat

  constructor(options: KubernetesOptions, distro: Distro, reconciler: ReconcilerHandle) {
    const { root, binary, content, serviceManager: chosenManager, ask, releases, count } = options
    const { paths } = distro
    this.#options = options
    this.#distro = distro
    this.#reconciler = reconciler
    this.#paths = paths
    this.kind = paths.program.kind
    this.data = { path: paths.server, markerPath: paths.marker, etcd: paths.etcd }
    this.#certificates = new InvalidCertificateWatch(paths.data)
    this.#wasReady = new ReadyMarker(paths.run)
    this.#fallback = new FallbackGuard(this.kind, paths.state, options.isStandIn === true)
    this.#stalePods = new StalePods(paths.state)
    this.#restoredNodes = new RestoredNodes(distro.hasNode)
    this.#heartbeat = new RestartHeartbeat({
      connect: async (address) => connectKubernetes(serverUrl(address), await distro.adminCredentials()),
      log: options.log,
    })
    this.#shared = new SharedFiles(content, count)
    this.#target = new ServerToJoin(distro.isReachable)
    this.drainer = localDrainer(
      distro,
      { order: () => reconciler.loop.order, isAlone: () => reconciler.facts().nodes.length === 1 },
      options,
    )
    const sources = { paths, local: binary, store: content, checksums: this.#checksums, path: PATH, ask }
    this.#supply =
      this.kind === 'k3s' && releases !== undefined && content !== null
        ? new K3sSupply(releases, { ...sources, store: content }, () => this.#ownOrder())
        : null
    this.#preparations = new Preparations(
      { ...sources, supply: this.#supply?.find.bind(this.#supply) },
      () => reconciler.loop.wake(),
      () => count('content.not-offered'),
    )
    this.service = createService(chosenManager ?? serviceManager(root), paths, root, {
      ...reconciler.owner,
      exitProblem: (reason, how, failures) => this.#exitProblem(reason, how, failures),
    })
  }

  #ownOrder(): KubernetesOrder | null {
    const { order } = this.#reconciler.loop
    return order?.kind === this.kind ? order : null
  }

  #exitProblem(reason: ExitReason, how: string, failures: number): HostProblem | null {
    const own = this.#ownOrder()
    if (own?.kind === 'k3s' && own.role === 'server') {
      this.#heartbeat.onExit(reason, own.self.name, own.servers)
    }
    if (isTokenError(reason) && !this.#distro.hasFormerToken(own)) this.#tokens.switchToken()
    // Remember the first error of a crash loop, which may show the root cause. `failures === 1` marks a new crash loop,
    // except during cluster bootstrap (`initialise`), where every retry resets the counter.
    const isFirst = failures === 1 && own?.action !== 'initialise'
    const first = isFirst ? reason.text : (this.#firstExit ?? reason.text)
    this.#firstExit = first
    return this.#distro.exitProblem(first === reason.text ? reason : { ...reason, first }, how, failures, own)
  }

  // --- Data directory ---

  readData(): DataState {
    return this.#distro.readData()
  }

  isExternal({ settings }: KubernetesOrder): boolean {
    return settings.external
  }

  isBootstrapBroken(order: KubernetesOrder): boolean {
    return isBootstrapBroken(order, this.service.failure)
  }

  isUnfinished({ action }: KubernetesOrder): boolean {
    if (action === 'initialise') return isBootstrapUnfinished(this.#paths)
    // A join is unfinished if etcd created its database but not yet its write-ahead log. k0s would assume that it has
    // joined, and etcd would create a new cluster. Such data can safely be moved aside, because the member never voted.
    return action === 'join' && this.readData().hasLog && !existsSync(join(this.#paths.etcd, 'member/wal'))
  }

  wasRemoved(): boolean {
    const { isPresent, isTombstone } = this.#distro.readData()
    return this.#isRemoved || (isPresent && isTombstone)
  }

  explainForeign(): DatastoreError | null {
    return findExistingCluster(this.#paths, this.#distro.readData(), this.#options.root)
  }

  undoRestore(order: KubernetesOrder): Promise<boolean> {
    return this.#distro.undoRestore(order)
  }

  async setAside(epoch: number): Promise<string> {
    const path = await this.#distro.setAside(epoch)
    this.#isRemoved = false
    return path
  }

  aside(): string[] {
    return this.#distro.aside()
  }

  async reset(order: KubernetesOrder): Promise<void> {
    const program = this.#programFor(order)
    if (program === null) return
    await this.#reconciler.end('the datastore is reset to this one member')
    await this.#clearManifests()
    const by = { ...this.#reconciler, install: () => this.#repairAndInstall(order, program) }
    const machine = readMachineNetwork(order.self.address, this.#options.memberAddresses?.())
    await this.#distro.reset(order, { machine, target: null, version: program.version }, by)
  }

  // --- Startup ---

  prepare(order: KubernetesOrder): boolean {
    const [now, next] = this.#preparationsFor(order)
    this.#prepared = next?.program != null ? order.prepare.revision : null
    for (const prepared of [now, next]) this.#reconciler.loop.addProblem(prepared?.problem ?? null)
    this.#shared.keep(this.#kept(order))
    return now?.program != null
  }

  async desired(order: KubernetesOrder): Promise<DesiredProgramStart> {
    const { role, revision, self } = order
    await this.#stalePods.adopt(order)
    const program = this.#programFor(order)
    const isSubstitute = this.#replacementFor(order.settings)?.substitute != null
    const machine = readMachineNetwork(
      self.address,
      this.#options.memberAddresses?.(),
      this.#options.isAway?.() === true,
    )
    const last = readStarted(this.#paths.state)
    const { ready } = this.#reconciler.facts()
    const target = await this.#target.choose(order, last?.target ?? null, ready, performance.now())
    const context: StartContext = { machine, target, version: program?.version ?? last?.k3s ?? null }
    for (const warning of await this.#distro.warnings(order, context)) {
      this.#reconciler.loop.addProblem(warning)
    }
    this.#reconciler.loop.addProblem(await keptClusterIdWarning(this.#paths.state, order))

    const digestWith = (version: string | null): string =>
      sha256Hex(this.#distro.restartFingerprint({ ...order, version }, context))

    const proxy = runtimeProxyDigest(this.#options.outbound ?? {}, order)
    if (ready && last?.revision === revision && last.proxy !== proxy) {
      this.#reconciler.loop.addProblem(proxyNotApplied(this.#paths.program.services[role]))
    }
    const started = { role, name: self.name, revision, digest: digestWith(order.version), target }
    return { ...context, program, isSubstitute, started, alike: [null, context.version].map(digestWith) }
  }

  async whyRestart(order: KubernetesOrder, wanted: DesiredProgramStart): Promise<string | null> {
    const { program, machine } = wanted
    const last = lastStart(this.#paths.state)
    const now = performance.now()
    if (this.#reconciler.facts().ready) this.#readyAt = now
    const why = restartReason(order, wanted, program, {
      ...last,
      hasLog: this.readData().hasLog,
      sinceReadyMs: now - this.#readyAt,
      isCutOff: this.#distro.isPodNetworkLost(),
      hasStalePods: this.#stalePods.exist(order),
      answers: (address) => this.#target.answers(address),
    })
    if (why === null) return null
    await this.#distro.check(order, machine)
    await checkCgroups(order, last.started, program, this.#distro)
    if (order.role === 'server') await this.#distro.renewToken(order)
    return why
  }

  async start(order: KubernetesOrder, wanted: DesiredProgramStart): Promise<Launch | null> {
    const { machine, target, version, started, program } = wanted
    const { state } = this.#paths
    const { loop } = this.#reconciler
    if (program === null) return null
    if ((await fileIdentity(program.path)) !== program.identity) {
      this.#preparations.forget()
      return null
    }
    await this.#distro.check(order, machine)
    if (machine.interface === null) throw addressMissing(this.kind, order.self.address)
    const { hasLog } = this.readData()
    if (order.action === 'initialise' && !hasLog) checkClock(this.kind)
    this.#target.check(order, target, hasLog)
    await this.#distro.checkPorts(order)
    await runHooks('before', this.#options.hooks, order, state)
    loop.throwIfSuperseded(order)
    await this.#clearManifests()
    await this.#writeFiles(order, wanted)
    const binary = await this.#repairAndInstall(order, program)
    await this.#stalePods.clear(order, () => this.#stopPods(order, wanted))
    const isJoiningWithoutData = order.action === 'join' && !hasLog && target !== null
    if (isJoiningWithoutData && (await this.#distro.removeStaleLearner?.(order, target)) === true) {
      this.#reconciler.note('datastore.evicted', { name: order.self.name })
    }
    const isNew = order.action === 'initialise' && !hasLog && !order.settings.external
    loop.throwIfSuperseded(order)
    const ran = artefactsToNote(order.settings, readStarted(state), this.#supply?.checksumFor(order.settings))
    if (isNew) {
      await beginBootstrap(this.#paths)
      await this.#distro.createAuthorities?.()
    }
    await makeDirectoryDurably(state)
    const { outbound = {} } = this.#options
    const proxy = runtimeProxyDigest(outbound, order)
    const substitute = wanted.isSubstitute ? { isSubstitute: true as const } : {}
    await noteStart(state, order, { ...started, ...ran, ...substitute, proxy, k3s: program.version })
    await this.#certificates.noteStart(order)
    this.#readyAt = Number.NEGATIVE_INFINITY
    this.#wasReady.clear()
    this.#isEnabled = false
    this.#isRenewed = false
    this.#isSynced = false
    this.#outputErrors.forget()
    this.close()
    const launch = this.#distro.launch(order, { machine, target, version, isNew })
    const environment = { ...launch.environment, ...runtimeVariables(outbound, order, machine) }
    return { ...launch, environment, binary }
  }

  // --- Monitoring and membership ---

  async observe(order: KubernetesOrder): Promise<ClusterObservation> {
    const pods = (await this.#distro.restartStrandedPods?.()) ?? 0
    if (pods > 0) this.#reconciler.note('pods.readdressed', { pods })
    const observed = await this.#withUnreadyPart(order, await this.#distro.observe(order))
    // Flush keys and certificates before first reporting this member as healthy, because the cluster then relies on it.
    if (!this.#isSynced && isHealthy(order, observed)) {
      if (order.action !== 'run') await this.#distro.sync()
      await finishBootstrap(this.#paths)
      this.#isSynced = true
    }
    if (!isRestoring(order)) return observed
    const api = observed.apiReady ? this.#distro.currentApi() : null
    const isAnnotated = api !== null && (await this.#restoredNodes.annotate(order, api, performance.now()))
    // Reporting a cluster ID tells the other machines that the restore has finished. Report none until the restored
    // Nodes have the annotation that muster later uses to find and delete obsolete Nodes.
    return isAnnotated ? observed : { ...observed, clusterId: null }
  }

  async #withUnreadyPart(order: KubernetesOrder, observed: ClusterObservation): Promise<ClusterObservation> {
    const hasNode = this.#distro.hasNode(order)
    if (isReady(order, observed, hasNode)) {
      await this.#wasReady.set()
      return observed
    }
    // A kubelet adopts a terminating Node, and so needs the same restart as after the deletion of a ready Node.
    if (order.role === 'agent' && observed.self?.isTerminating === true) await this.#wasReady.set()
    if (!this.#wasReady.isSet) return observed
    const unready = { ...observed, unready: unreadyPart(order, observed) }
    const isDeleted = hasNode && (await isNodeDeleted(order, unready, this.#distro.currentApi()))
    return isDeleted ? { ...unready, restartToRegister: restartToRegister(order) } : unready
  }

  wrongCluster(order: KubernetesOrder, found: string, recorded: string): DatastoreError {
    return wrongCa(order, found, recorded)
  }

  async promote(
    _order: KubernetesOrder,
    { target }: DesiredProgramStart,
    observed: ClusterObservation,
  ): Promise<boolean> {
    return target !== null && this.#distro.promote(observed, target)
  }

  async whyEnd(
    order: KubernetesOrder,
    wanted: DesiredProgramStart,
    observed: ClusterObservation,
  ): Promise<string | null> {
    const isAgent = order.role === 'agent'
    if (order.action !== 'reset' && (await this.#certificates.mustRestart(order))) {
      return 'its certificates are not valid by this machine’s clock, and a start renews them'
    }
    if (!isAgent && this.#hang.isHung(observed, performance.now())) {
      return 'it hangs: neither its API nor its datastore has answered for minutes'
    }
    if (wanted.program !== null) await this.#updateFiles(order, wanted, wanted.program)
    if (!this.#isRenewed && (isAgent || isHealthy(order, observed))) {
      this.#isRenewed = isAgent || (await this.#distro.renewToken(order))
      if (!this.#isRenewed) return 'it restarts with its new token'
    }
    if (isReady(order, observed, this.#distro.hasNode(order))) {
      this.#firstExit = null
      this.#outputErrors.forget()
      return null
    }
    if (observed.restartToRegister !== undefined) {
      if (observed.restartToRegister === 'at-once' || order.mayRestart) {
        return 'its Node was deleted, and a start registers the Node again'
      }
      this.#reconciler.loop.addProblem(nodeDeleted(this.kind, observed.restartToRegister === 'under-lock'))
    }
    const reason = await this.#outputErrors.read(this.service, performance.now())
    if (reason !== null && isTokenError(reason) && isAgent && order.otherAgentSecret !== null) {
      this.#tokens.switchToken()
      return 'the servers refuse its token, so it tries the other one'
    }
    if (reason?.cause === 'removed') {
      this.#isRemoved = true
      return 'the datastore has removed its member'
    }
    if (reason?.cause === 'no-etcd' && !this.readData().hasLog) {
      return 'its etcd could not start, and it kept running without one'
    }
    // Restart k3s if it is stuck on an expired certificate. Its etcd member is not running, so the restart cannot break
    // the quorum and needs no coordination with the other servers (rule 6 of docs/protocol.md).
    if (reason?.cause === 'expired-port' && observed.memberState === 'unknown') {
      return 'it has renewed its certificate, but still serves the expired certificate'
    }
    const problem = reason && this.#distro.exitProblem(reason, STILL_RUNS, FAILURES_SHOWN, order)
    const { loop } = this.#reconciler
    // k3s or k0s is still running and may recover, so report its logged error as a warning, which fails no rollout.
    if (problem !== null) {
      loop.addProblem({ ...problem, severity: 'warning' })
    }
    // Keep reporting why k3s or k0s last exited, so that a crash loop halts a rollout. The report ends when the node is
    // ready or, during a join, when the local etcd responds.
    else if (!(order.action === 'join' && observed.memberState !== 'unknown')) {
      loop.addProblem(this.service.failure)
    }
    return null
  }

  isJoined(order: KubernetesOrder, observed: ClusterObservation): boolean {
    return order.role === 'agent' ? this.isReady(order, observed) : isHealthy(order, observed)
  }

  async maintain(
    order: KubernetesOrder,
    wanted: DesiredProgramStart,
    observed: ClusterObservation,
  ): Promise<boolean> {
    const { program } = wanted
    if (!this.#isEnabled && program !== null) {
      this.#reconciler.loop.throwIfSuperseded(order)
      await this.service.enable(await this.#nextLaunch(order, wanted, program))
      this.#isEnabled = true
    }
    await this.#shared.offer(this.#distro.sharedFiles(order))
    if (this.isReady(order, observed)) await runHooks('after', this.#options.hooks, order, this.#paths.state)
    if (order.role === 'server' && observed.apiReady) await this.#maintainCluster(order, observed, program)
    return order.evict.length > 0 || order.gone.length > 0
  }

  onExit(): void {
    this.#wasReady.clear()
    this.close()
    this.#target.askAgain()
  }

  close(): void {
    this.#hang.forget()
    this.#distro.close()
  }

  // --- Status reporting ---

  isHealthy(order: KubernetesOrder, observed: ClusterObservation): boolean {
    return isHealthy(order, observed)
  }

  isReady(order: KubernetesOrder, observed: ClusterObservation): boolean {
    return this.#isRenewed && !awaitsRebuild(order) && isReady(order, observed, this.#distro.hasNode(order))
  }

  version(): string | null {
    return readStarted(this.#paths.state)?.k3s ?? null
  }

  recorded(): Pick<DistributionFacts, 'revision' | 'prepared' | 'snapshot'> {
    const { state } = this.#paths
    return {
      revision: readStarted(state)?.revision ?? null,
      prepared: this.#prepared,
      snapshot: readSnapshot(state),
    }
  }

  readinessProblems(
    order: KubernetesOrder,
    observed: ClusterObservation,
    shown: readonly HostProblem[],
  ): HostProblem[] {
    const { isRunning } = this.service
    const hasNode = this.#distro.hasNode(order)
    return readinessProblems(order, {
      observed,
      isRunning,
      unreachable: this.#target.unreachable,
      told: shown,
      hasNode,
    })
  }

  // --- API requests ---

  async kubeconfig(order: KubernetesOrder | null, address: string): Promise<string> {
    if (order === null) throw notServingYet(this.kind)
    const machine = readMachineNetwork(order.self.address, this.#options.memberAddresses?.())
    return kubeconfig(
      address,
      order,
      machine,
      await this.#distro.adminCredentials(),
      this.#options.clusterName,
    )
  }

  async save(order: KubernetesOrder, directory: string): Promise<DatastoreSnapshot> {
    const program = order.settings.external ? null : this.#programFor(order)
    if (program === null) throw nothingToSave()
    return this.#distro.save(order, program, directory, PATH)
  }

  async checkBackup(backup: OpenedBackup): Promise<void> {
    this.#distro.checkBackup(backup)
  }

  async offerProgram(
    order: KubernetesOrder | null,
    { kind, arch, version }: ProgramRequest,
  ): Promise<ProgramOffer | null> {
    if (order?.role !== 'server' || order.kind !== kind || arch !== ownArchitecture()) return null

    const fits = ({ program }: PreparedProgram): boolean =>
      program !== null && (version === null || program.version === version)

    const program = this.#preparationsFor(order).find(fits)?.program ?? null
    const sha256 = program && (await this.#checksums.sha256(program.path))
    // Do not offer a binary that was replaced after its version was checked.
    if (program === null || sha256 === null || (await fileIdentity(program.path)) !== program.identity) {
      return null
    }
    this.#offeredSha256 = sha256
    await this.#shared.offer([{ sha256, path: program.path }])
    return { version: program.version, sha256 }
  }

  async versionReport(request: VersionQuery): Promise<VersionReport> {
    return (await this.#supply?.versionReport(request)) ?? EMPTY_VERSION_REPORT
  }

  stop(): void {
    this.#heartbeat.stop()
    this.#preparations.stop()
    this.#supply?.stop()
  }

  #preparationsFor(order: KubernetesOrder): PreparedProgram[] {
    const { kind, settings, prepare } = order
    const last = readStarted(this.#paths.state)
    if (this.#supply?.mustChooseAgain(order) === true) this.#preparations.forget()
    const again = this.#fallback.hasRefused && last !== null ? [{ ...settings, version: last.k3s }] : []
    const replacements = [settings, prepare.settings].map((each) => this.#replacementFor(each))
    const substitutes = replacements.flatMap((each) => each?.substitute ?? [])
    const all = this.#preparations.want(
      [settings, prepare.settings, ...again, ...substitutes],
      performance.now(),
    )
    return all.slice(0, 2).map((prepared, at) => {
      const revision = at === 0 ? order : prepare
      const isOfSystem = last !== null && revision.settings.version === null
      const instead = isOfSystem ? this.#fallback.inPlaceOf(prepared, all[2], last) : null
      return instead ?? replacements[at]?.prepared ?? unlessOlderMinor(kind, prepared, revision, last)
    })
  }

  #replacementFor(settings: KubernetesSettings): Replacement | null {
    const { skewContext } = this.#options
    if (skewContext === undefined) return null
    return replacementFor(
      this.kind,
      settings,
      this.#preparations,
      readStarted(this.#paths.state),
      skewContext,
    )
  }

  #programFor(order: KubernetesOrder): InstalledProgram | null {
    return this.#preparationsFor(order)[0]?.program ?? null
  }

  #kept(order: KubernetesOrder): string[] {
    const shared = this.#distro.sharedFiles(order).map(({ sha256 }) => sha256)
    const given = this.#offeredSha256 === null ? [] : [this.#offeredSha256]
    const named = keptArtefacts([order.settings, order.prepare.settings], readStarted(this.#paths.state))
    return [...named, ...shared, ...given, ...(this.#supply?.kept(order) ?? [])]
  }

  async #repairAndInstall(order: KubernetesOrder, program: InstalledProgram): Promise<string> {
    const own = await this.#distro.repair(program.version)
    const torn = [...own, ...(await removeBlankCniState(this.#options.root))]
    if (torn.length > 0) this.#reconciler.note('datastore.repaired', { torn: torn.join(' ') })
    return this.#install(order, program)
  }

  async #stopPods(order: KubernetesOrder, { machine }: StartContext): Promise<void> {
    // Tests run muster with a root directory other than `/`. Do nothing in that case, so that a test never stops the
    // host's real containers or deletes its network interfaces.
    if (this.#options.root !== '/' || !this.#distro.hasNode(order)) return
    this.#reconciler.loop.throwIfSuperseded(order)
    const pods = await stopContainers()
    await resetPodNetwork(this.#distro.podNetworkState(order, machine))
    this.#reconciler.note('pods.stopped', { pods, epoch: order.epoch })
  }

  #install(order: KubernetesOrder, program: InstalledProgram): Promise<string> {
    return install(program, this.#paths, new Set(this.#kept(order)))
  }

  /** Keeps the configuration files current while k3s or k0s runs, because the service manager may restart it. */
  async #updateFiles(order: KubernetesOrder, wanted: DesiredStart, program: InstalledProgram): Promise<void> {
    await this.#writeFiles(order, wanted)
    const last = readStarted(this.#paths.state)
    if (last === null || last.revision === order.revision || last.k3s !== program.version) return
    // Record the new settings revision as applied without a restart, because it changes nothing for this node.
    await writeStarted(this.#paths.state, { ...last, revision: wanted.started.revision })
  }

  async #writeFiles(order: KubernetesOrder, wanted: DesiredStart): Promise<void> {
    await this.#distro.writeFiles(this.#tokens.orderWithToken(order), wanted)
  }

  /**
   * Removes the app manifests before k3s or k0s starts, because they may be outdated. The manifest reconciler writes
   * them again once it knows that they are current.
   */
  #clearManifests(): Promise<void> {
    return clearManifests({ kind: this.kind, path: this.#paths.manifests })
  }

  /** Builds the command with which the service starts k3s or k0s after a reboot. It never creates a new cluster. */
  async #nextLaunch(
    order: KubernetesOrder,
    wanted: DesiredStart,
    program: InstalledProgram,
  ): Promise<Launch> {
    const binary = await this.#install(order, program)
    return { ...this.#distro.launch(order, { ...wanted, isNew: false }), binary, extra: [] }
  }

  async #maintainCluster(
    order: KubernetesOrder,
    observed: ClusterObservation,
    program: InstalledProgram | null,
  ): Promise<void> {
    const { note } = this.#reconciler
    const api = this.#distro.currentApi()
    const now = performance.now()
    const lost = api === null ? [] : await this.#restoredNodes.release(order, observed.nodes, api, now)
    const gone = [...new Set([...order.gone, ...lost])]
    for (const { event, name } of await this.#distro.removeDepartedNodes({ ...order, gone }, observed, now)) {
      note(event, { name })
    }
    for (const name of await this.#distro.syncLabels(order, observed)) note('node.marked', { name })
    const { snapshot, settings } = order
    if (snapshot === null || settings.external || program === null) return
    // Skip the backup during a token rotation, because a k3s backup from that time could not be restored.
    if (order.renews && readSnapshot(this.#paths.state) !== snapshot) await this.#options.backUp?.(snapshot)
    await this.#distro.ensureSnapshot(snapshot, program, PATH)
  }
}
