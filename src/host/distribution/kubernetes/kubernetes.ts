/** Implements the reconciler's backend for k3s and k0s. Their differences are behind the Distro interface. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { KubernetesKind } from '../../../core/base/settings.ts'
import { type DataVersion, minorsAhead } from '../../../core/kubernetes/data-version.ts'
import type { SkewContext } from '../../../core/kubernetes/version-skew.ts'
import type { Revision } from '../../../core/plan/settings-rollout.ts'
import type { KubernetesSpec, ObservedDistributionState } from '../../../core/plan/specs.ts'
import { sha256Hex } from '../../base/files/checksum.ts'
import { makeDirectoryDurably } from '../../base/files/durable-file.ts'
import type { WriteLog } from '../../base/log/log.ts'
import type { Variables } from '../../base/outbound/settings.ts'
import { type DatastoreError, nothingToSave } from '../datastore-problems.ts'
import { unchangedClusterIdWarning } from '../etcd/unchanged-cluster-id.ts'
import { clearManifests } from '../manifests/files.ts'
import type { DataState } from '../marker.ts'
import type { DrainGuard, NodeDrainer } from '../node-drainer.ts'
import type { DatastoreSnapshot, OpenedBackup } from '../opened-backup.ts'
import type { DatastoreBackend, ReconcilerHandle } from '../reconciler/backend.ts'
import { type ClusterObservation, NOTHING_OBSERVED } from '../reconciler/observation.ts'
import { createService } from '../service/create-service.ts'
import type { ExitReason } from '../service/exit-reason.ts'
import { type Launch, type Service, type ServiceManager, serviceManager } from '../service/service.ts'
import { REPORT_AFTER_EXITS } from '../timing.ts'
import { connectKubernetes } from './api.ts'
import { artefactsToRecord, keptArtefacts } from './binary/artefacts.ts'
import {
  activateBinary,
  type BinarySources,
  fileIdentity,
  type InstalledBinary,
  keepCopy,
} from './binary/binary.ts'
import { guardData, readDataVersion, recordReset, recordRunningVersion } from './binary/data-guard.ts'
import { hostArchitecture } from './binary/elf.ts'
import { type ArtefactStore, ChecksumCache } from './binary/fetch.ts'
import type { BinaryOffer, BinaryRequest, RequestBinary } from './binary/from-servers.ts'
import { K3sSupply, type SupplyOptions } from './binary/k3s-supply.ts'
import { Preparations, type PreparedBinary } from './binary/preparation.ts'
import { SharedFiles } from './binary/shared-files.ts'
import { findReplacement, type Replacement } from './binary/skew-guard.ts'
import { EMPTY_VERSION_REPORT, type VersionQuery, type VersionReport } from './binary/version-query.ts'
import { checkClock } from './certificates/expiry.ts'
import { InvalidCertificateWatch } from './certificates/invalid-certificate-watch.ts'
import type { Distro, StartContext } from './distro.ts'
import { HangHandler } from './hang-handler.ts'
import { buildKubeconfig } from './kubeconfig.ts'
import { checkCgroups } from './machine/cgroups.ts'
import { findExistingCluster } from './machine/existing-cluster.ts'
import { readMachineNetwork } from './machine/machine-network.ts'
import { isNodeDeleted, restartToRegister } from './nodes/deleted-node.ts'
import { localDrainer } from './nodes/drain.ts'
import { type KubernetesPaths, SEARCH_PATH, serverUrl } from './paths.ts'
import { removeBlankCniState } from './power-cut/torn-files.ts'
import { beginBootstrap, finishBootstrap, isBootstrapUnfinished } from './power-cut/unfinished-bootstrap.ts'
import { addressMissing, isBootstrapBroken, notServingYet, wrongCa } from './problems/kubernetes-problems.ts'
import { isTokenError, OutputErrors, STILL_RUNS } from './problems/output-errors.ts'
import { nodeDeleted } from './problems/warnings.ts'
import { isHealthy, isReady, readinessProblems, unreadyPart } from './readiness.ts'
import { ReadyMarker } from './ready-marker.ts'
import { IsolatedStart, type RestoreCorrection } from './restore/isolated-start.ts'
import { resetPodNetwork } from './restore/reset-pod-network.ts'
import { isRestoring, RestoredNodes } from './restore/restored-nodes.ts'
import { awaitsRebuild, StalePods } from './restore/stale-pods.ts'
import { stopContainers } from './restore/stop-containers.ts'
import { type Hooks, runHooks } from './start/hooks.ts'
import {
  readLastStart,
  readLastStartWithCa,
  readSnapshotName,
  recordStart,
  writeLastStart,
} from './start/last-start.ts'
import { type DesiredStart, restartReason } from './start/restart-reason.ts'
import { proxyNotApplied, runtimeProxyDigest, runtimeVariables } from './start/runtime-proxy.ts'
import { ServerToJoin } from './start/server-to-join.ts'
import { TokenChoice } from './start/token-choice.ts'
import { VolatileDirectoryGuard } from './start/volatile-directories.ts'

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
  /** Whether to refuse data directories that a reboot would erase. */
  readonly refusesVolatileData?: boolean
  readonly requestBinary?: RequestBinary | undefined
  /** Enables downloads of official k3s releases. Otherwise, muster downloads only files listed in the settings. */
  readonly releases?: SupplyOptions
  /** This machine's proxy and CA settings, for image pulls. */
  readonly outbound?: Variables
  /** Whether all other servers are at a different site than this machine. */
  isAway?(): boolean
  /** The names of the members that do not respond. */
  unreachableMachines?(): readonly string[]
  /** Returns the servers' versions, which limit the versions that this machine may start. */
  skewContext?(): SkewContext
  /** The IP addresses that the other members advertise. */
  memberAddresses?(): readonly string[]
  /** Makes a full cluster backup before a settings rollout. Throws if the rollout must not start without one. */
  backUp?(): Promise<void>
  /** Prepares this machine's disk for the pods of a restored datastore. An error delays the start. */
  beforePodsRestart?(): Promise<void>
  restoreCorrections?(): readonly RestoreCorrection[]
  readonly log: WriteLog
  count(counter: string): void
}

interface DesiredBinaryStart extends DesiredStart {
  readonly installedBinary: InstalledBinary | null
  /** Whether `installedBinary` runs in place of the machine's own binary. */
  readonly isSubstitute: boolean
}

export class KubernetesBackend implements DatastoreBackend<KubernetesSpec, DesiredBinaryStart> {
  readonly kind: KubernetesKind
  readonly service: Service
  readonly drainer: NodeDrainer
  readonly data: DatastoreBackend<KubernetesSpec, DesiredBinaryStart>['data']
  readonly #options: KubernetesOptions
  readonly #distro: Distro
  readonly #reconciler: ReconcilerHandle
  readonly #paths: KubernetesPaths
  readonly #sources: BinarySources
  readonly #preparations: Preparations
  /**
   * Downloads k3s if it is not installed. This field is null if the cluster runs k0s or has disabled such downloads.
   */
  readonly #supply: K3sSupply | null
  readonly #serverToJoin: ServerToJoin
  readonly #tokens = new TokenChoice()
  readonly #outputErrors = new OutputErrors()
  readonly #certificates: InvalidCertificateWatch
  readonly #sharedFiles: SharedFiles
  readonly #checksums = new ChecksumCache()
  /** The revision of the cluster settings for which the k3s or k0s binary and all images have been downloaded. */
  #preparedRevision: number | null = null
  /** Whether the service has been enabled for boot since it was last started. */
  #isEnabled = false
  /** Whether the running k3s or k0s is known to use the cluster's current join token. It is reset at each start. */
  #usesCurrentToken = false
  /** Whether the keys and certificates that k3s or k0s wrote at its last start have been flushed to disk. */
  #areKeysFlushed = false
  /** Whether the log has shown that etcd removed this member. */
  #isRemoved = false
  /** The error message with which k3s or k0s first exited in the current crash loop. */
  #firstExitMessage: string | null = null
  /**
   * When the node was last seen ready, or -Infinity if it has not been ready since k3s or k0s started. When the daemon
   * starts, it assumes that an already running k3s or k0s was ready until then.
   */
  #readyAt = performance.now()
  /**
   * The SHA-256 of the k3s or k0s binary that this server shares on request, in addition to the configured downloads.
   */
  #offeredSha256: string | null = null
  /** Records whether the node has been ready since k3s or k0s last started. */
  readonly #wasReady: ReadyMarker
  readonly #stalePods: StalePods
  readonly #isolation: IsolatedStart
  readonly #volatile: VolatileDirectoryGuard
  readonly #restoredNodes: RestoredNodes
  readonly #hangs: HangHandler

  constructor(options: KubernetesOptions, distro: Distro, reconciler: ReconcilerHandle) {
    const { root, binary, content, serviceManager: chosenManager, requestBinary, releases, count } = options
    const { paths } = distro

    this.#options = options
    this.#distro = distro
    this.#reconciler = reconciler
    this.#paths = paths
    this.kind = paths.binaryInfo.kind
    this.data = { path: paths.server, markerPath: paths.marker, etcd: paths.etcd }

    this.#certificates = new InvalidCertificateWatch(paths.data)
    this.#wasReady = new ReadyMarker(paths.run)
    this.#volatile = new VolatileDirectoryGuard(paths, root, options.refusesVolatileData === true)
    this.#stalePods = new StalePods(paths.state)
    this.#isolation = new IsolatedStart({
      stateDirectory: paths.state,
      log: options.log,
      corrections: () => options.restoreCorrections?.() ?? [],
      connect: async () => connectKubernetes(serverUrl('127.0.0.1'), await distro.adminCredentials()),
    })
    this.#restoredNodes = new RestoredNodes(distro.hasNode)
    this.#hangs = new HangHandler(distro, () => this.#currentSpec(), options)

    this.#sharedFiles = new SharedFiles(content, count)
    this.#serverToJoin = new ServerToJoin(distro.isReachable)
    this.drainer = localDrainer(
      distro,
      { order: () => reconciler.loop.spec, isAlone: () => reconciler.observedState().nodes.length === 1 },
      options,
    )

    this.#sources = {
      paths,
      configuredBinary: binary,
      store: content,
      checksums: this.#checksums,
      searchPath: SEARCH_PATH,
      requestBinary,
    }
    this.#supply =
      this.kind === 'k3s' && releases !== undefined && content !== null
        ? new K3sSupply(releases, { ...this.#sources, store: content }, () => this.#currentSpec())
        : null
    this.#preparations = new Preparations(
      { ...this.#sources, supplyBinary: this.#supply?.find.bind(this.#supply) },
      () => reconciler.loop.wake(),
      () => count('content.not-offered'),
    )

    this.service = createService(chosenManager ?? serviceManager(root), paths, root, {
      ...reconciler.owner,
      exitProblem: (reason, exitStatus, failures) => this.#exitProblem(reason, exitStatus, failures),
    })
  }

  #currentSpec(): KubernetesSpec | null {
    const { spec } = this.#reconciler.loop
    return spec?.kind === this.kind ? spec : null
  }

  #exitProblem(reason: ExitReason, exitStatus: string, failures: number): HostProblem | null {
    const spec = this.#currentSpec()
    this.#hangs.onExit(reason)

    if (isTokenError(reason) && !this.#distro.hasFormerToken(spec)) this.#tokens.switchToken()
    // Remember the first error of a crash loop, which may show the root cause. `failures === 1` marks a new crash loop,
    // except during cluster bootstrap (`initialise`), where every retry resets the counter.
    const isFirst = failures === 1 && spec?.action !== 'initialise'
    const first = isFirst ? reason.text : (this.#firstExitMessage ?? reason.text)
    this.#firstExitMessage = first
    return this.#distro.exitProblem(
      first === reason.text ? reason : { ...reason, firstError: first },
      exitStatus,
      failures,
      spec,
    )
  }

  // --- Data directory ---

  readData(): DataState {
    return this.#distro.readData()
  }

  isExternal({ settings }: KubernetesSpec): boolean {
    return settings.external
  }

  isBootstrapBroken(spec: KubernetesSpec): boolean {
    if (isBootstrapBroken(spec, this.service.failure)) return true
    // A datastore that has never been healthy holds nothing yet, so a version that cannot use it starts a new one.
    const isUnused = spec.action === 'initialise' && isBootstrapUnfinished(this.#paths)
    return isUnused && this.#preparationsFor(spec)[0]?.isRefused === true
  }

  isUnfinished({ action }: KubernetesSpec): boolean {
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

  undoRestore(spec: KubernetesSpec): Promise<boolean> {
    return this.#distro.undoRestore(spec)
  }

  async quarantineData(epoch: number): Promise<string> {
    const path = await this.#distro.quarantineData(epoch)
    this.#isRemoved = false
    return path
  }

  quarantinedPaths(): string[] {
    return this.#distro.quarantinedPaths()
  }

  async reset(spec: KubernetesSpec): Promise<void> {
    const installedBinary = this.#binaryFor(spec)
    if (installedBinary === null || (await this.#forgetIfReplaced(installedBinary))) return

    this.#volatile.check(spec)
    await this.#reconciler.stopService('the datastore is reset to this one member')
    await this.#clearManifests()
    await recordReset(spec, this.readData(), this.#paths.state, installedBinary.version)

    const resetContext = { ...this.#reconciler, install: () => this.#repairAndInstall(spec, installedBinary) }
    const machine = readMachineNetwork(spec.self.address, this.#options.memberAddresses?.())
    await this.#distro.reset(spec, { machine, target: null, version: installedBinary.version }, resetContext)
  }

  // --- Startup ---

  prepare(spec: KubernetesSpec): boolean {
    const [current, upcoming] = this.#preparationsFor(spec)
    this.#preparedRevision = upcoming?.installedBinary != null ? spec.prepare.revision : null

    for (const prepared of [current, upcoming]) this.#reconciler.loop.addProblem(prepared?.problem ?? null)
    this.#sharedFiles.keep(this.#checksumsToKeep(spec))
    return current?.installedBinary != null
  }

  /** Determines what a start would use now, for comparison with the last start. It also reports warnings. */
  async desired(spec: KubernetesSpec): Promise<DesiredBinaryStart> {
    const { role, revision, self } = spec
    await this.#stalePods.adopt(spec)
    await this.#volatile.adopt(spec)

    const installedBinary = this.#binaryFor(spec)
    const isSubstitute = this.#replacementFor(spec, spec)?.substitute != null
    const machine = readMachineNetwork(
      self.address,
      this.#options.memberAddresses?.(),
      this.#options.isAway?.() === true,
    )

    const previousStart = readLastStart(this.#paths.state)
    const { ready } = this.#reconciler.observedState()
    const target = await this.#serverToJoin.choose(
      spec,
      previousStart?.target ?? null,
      ready,
      performance.now(),
    )
    const context: StartContext = {
      machine,
      target,
      version: installedBinary?.version ?? previousStart?.k3s ?? null,
    }

    for (const warning of await this.#distro.warnings(spec, context)) {
      this.#reconciler.loop.addProblem(warning)
    }
    this.#reconciler.loop.addProblem(await unchangedClusterIdWarning(this.#paths.state, spec))

    const digestWith = (version: string | null): string =>
      sha256Hex(this.#distro.restartFingerprint({ ...spec, version }, context))

    const proxy = runtimeProxyDigest(this.#options.outbound ?? {}, spec)
    if (ready && previousStart?.revision === revision && previousStart.proxy !== proxy) {
      this.#reconciler.loop.addProblem(proxyNotApplied(this.#paths.binaryInfo.services[role]))
    }

    const started = { role, name: self.name, revision, digest: digestWith(spec.version), target }
    return {
      ...context,
      installedBinary,
      isSubstitute,
      started,
      equivalentDigests: [null, context.version].map(digestWith),
    }
  }

  async restartReason(spec: KubernetesSpec, desired: DesiredBinaryStart): Promise<string | null> {
    const { installedBinary, machine } = desired
    const previousStart = readLastStartWithCa(this.#paths.state)
    const now = performance.now()
    if (this.#reconciler.observedState().ready) this.#readyAt = now

    const reason = restartReason(spec, desired, installedBinary, {
      ...previousStart,
      hasLog: this.readData().hasLog,
      sinceReadyMs: now - this.#readyAt,
      isCutOff: this.#distro.isPodNetworkLost(),
      hasStalePods: this.#stalePods.exist(spec),
      isReachable: (address) => this.#serverToJoin.isReachable(address),
    })
    if (reason === null) return null

    this.#volatile.check(spec)
    await this.#distro.check(spec, machine)
    await checkCgroups(spec, previousStart.lastStart, installedBinary, this.#distro)
    if (spec.role === 'server') await this.#distro.renewToken(spec)
    return reason
  }

  async start(spec: KubernetesSpec, desired: DesiredBinaryStart): Promise<Launch | null> {
    const { machine, target, version, started, installedBinary } = desired
    const { state } = this.#paths
    const { loop } = this.#reconciler
    if (installedBinary === null || (await this.#forgetIfReplaced(installedBinary))) return null

    const volatile = this.#volatile.check(spec)
    await this.#distro.check(spec, machine)
    if (machine.interface === null) throw addressMissing(this.kind, spec.self.address)
    const { hasLog } = this.readData()
    if (spec.action === 'initialise' && !hasLog) checkClock(this.kind)
    this.#serverToJoin.check(spec, target, hasLog)
    await this.#distro.checkPorts(spec)

    await runHooks('before', this.#options.hooks, spec, state)
    loop.throwIfSuperseded(spec)
    const isIsolated = await this.#isolation.beginStart(spec, performance.now())
    await this.#clearManifests()
    await this.#writeFiles(spec, { ...desired, isIsolated })
    const binary = await this.#repairAndInstall(spec, installedBinary)
    if (this.#stalePods.exist(spec)) await this.#options.beforePodsRestart?.()
    await this.#stalePods.clear(spec, () => this.#stopPods(spec, desired))

    const isJoiningWithoutData = spec.action === 'join' && !hasLog && target !== null
    if (isJoiningWithoutData && (await this.#distro.removeStaleLearner?.(spec, target)) === true) {
      this.#reconciler.logEvent('datastore.evicted', { name: spec.self.name })
    }

    // A hook may have replaced the binary.
    if (await this.#forgetIfReplaced(installedBinary)) return null
    await this.#keepForFallback(spec, installedBinary)

    const isNewCluster = spec.action === 'initialise' && !hasLog && !spec.settings.external
    loop.throwIfSuperseded(spec)
    const artefacts = artefactsToRecord(
      spec.settings,
      readLastStart(state),
      this.#supply?.checksumFor(spec.settings),
    )

    if (isNewCluster) {
      await beginBootstrap(this.#paths)
      await this.#distro.createAuthorities?.()
    }

    await makeDirectoryDurably(state)
    const { outbound = {} } = this.#options
    const proxy = runtimeProxyDigest(outbound, spec)
    const substitute = desired.isSubstitute ? { isSubstitute: true as const } : {}
    await recordStart(state, spec, {
      ...started,
      ...artefacts,
      ...substitute,
      volatile,
      proxy,
      k3s: installedBinary.version,
    })
    await this.#certificates.recordStart(spec)
    this.#resetProcessState()

    const launch = this.#distro.launch(spec, { machine, target, version, isIsolated, isNew: isNewCluster })
    const environment = { ...launch.environment, ...runtimeVariables(outbound, spec, machine) }
    return { ...launch, environment, binary }
  }

  /** Returns whether the file was replaced after its version was checked. The next pass then checks it again. */
  async #forgetIfReplaced(binary: InstalledBinary): Promise<boolean> {
    const isReplaced = (await fileIdentity(binary.path)) !== binary.fileIdentity
    if (isReplaced) this.#preparations.reset()
    return isReplaced
  }

  /**
   * Keeps a copy of a newer minor version before it first runs on the data. If the machine then falls back to its
   * previous OS image, whose binary can no longer use that data, it runs the copy.
   */
  async #keepForFallback(spec: KubernetesSpec, binary: InstalledBinary): Promise<void> {
    const data = this.#dataVersion(spec)
    if (spec.version !== null || data === null || minorsAhead(binary.version, data.version) <= 0) return
    await keepCopy(binary, this.#sources, new Set(this.#checksumsToKeep(spec)))
  }

  /** Forgets everything that was learned about the previous process, because a new process is about to start. */
  #resetProcessState(): void {
    this.#readyAt = Number.NEGATIVE_INFINITY
    this.#wasReady.clear()
    this.#isEnabled = false
    this.#usesCurrentToken = false
    this.#areKeysFlushed = false
    this.#outputErrors.reset()
    this.close()
  }

  // --- Monitoring and membership ---

  async observe(spec: KubernetesSpec): Promise<ClusterObservation> {
    if (this.#isolation.isActive(spec)) {
      await this.#isolation.correct(spec, performance.now())
      // Report nothing, because the other machines must wait for the normal start.
      return NOTHING_OBSERVED
    }

    const restartedPods = (await this.#distro.restartStrandedPods?.()) ?? 0
    if (restartedPods > 0) this.#reconciler.logEvent('pods.readdressed', { pods: restartedPods })

    const observed = await this.#withUnreadyPart(spec, await this.#distro.observe(spec))
    if (spec.role === 'server' && observed.version !== null) {
      await recordRunningVersion(this.#paths.state, observed.version)
    }

    // Flush keys and certificates before first reporting this member as healthy, because the cluster then relies on it.
    if (!this.#areKeysFlushed && isHealthy(spec, observed)) {
      if (spec.action !== 'run') await this.#distro.sync()
      await finishBootstrap(this.#paths)
      this.#areKeysFlushed = true
    }
    if (!isRestoring(spec)) return observed

    const api = observed.apiReady ? this.#distro.currentApi() : null
    const isAnnotated = api !== null && (await this.#restoredNodes.annotate(spec, api, performance.now()))
    // Reporting a cluster ID tells the other machines that the restore has finished. Report none until the restored
    // Nodes have the annotation that muster later uses to find and delete obsolete Nodes.
    return isAnnotated ? observed : { ...observed, clusterId: null }
  }

  /** If a node that was ready is no longer, adds which part fails, and how to restart it if its Node was deleted. */
  async #withUnreadyPart(spec: KubernetesSpec, observed: ClusterObservation): Promise<ClusterObservation> {
    const hasNode = this.#distro.hasNode(spec)
    if (isReady(spec, observed, hasNode)) {
      await this.#wasReady.set()
      return observed
    }

    // A kubelet adopts a terminating Node, and so needs the same restart as after the deletion of a ready Node.
    if (spec.role === 'agent' && observed.self?.isTerminating === true) await this.#wasReady.set()
    if (!this.#wasReady.isSet) return observed

    const unready = { ...observed, unready: unreadyPart(spec, observed) }
    const isDeleted = hasNode && (await isNodeDeleted(spec, unready, this.#distro.currentApi()))
    return isDeleted ? { ...unready, restartToRegister: restartToRegister(spec) } : unready
  }

  wrongCluster(spec: KubernetesSpec, reportedId: string, recordedId: string): DatastoreError {
    return wrongCa(spec, reportedId, recordedId)
  }

  async promote(
    _spec: KubernetesSpec,
    { target }: DesiredBinaryStart,
    observed: ClusterObservation,
  ): Promise<boolean> {
    return target !== null && this.#distro.promote(observed, target)
  }

  async stopReason(
    spec: KubernetesSpec,
    desired: DesiredBinaryStart,
    observed: ClusterObservation,
  ): Promise<string | null> {
    const isAgent = spec.role === 'agent'

    if (this.#isolation.isActive(spec)) {
      this.#reconciler.loop.addProblem(this.service.failure)
      if (this.#isolation.isOver(spec, performance.now())) return 'its isolated start has ended'
      // The service manager restarts a process that has refused its token, and the other token must be in place then.
      await this.#writeFiles(spec, { ...desired, isIsolated: true })
      return null
    }
    if (spec.action !== 'reset' && (await this.#certificates.mustRestart(spec))) {
      return 'its certificates are not valid by this machine’s clock, and a start renews them'
    }
    const hangReason = await this.#hangs.stopReason(spec, observed, this.service.pid)
    if (hangReason !== null) return hangReason

    if (desired.installedBinary !== null) await this.#updateFiles(spec, desired, desired.installedBinary)
    if (!this.#usesCurrentToken && (isAgent || isHealthy(spec, observed))) {
      this.#usesCurrentToken = isAgent || (await this.#distro.renewToken(spec))
      if (!this.#usesCurrentToken) return 'it restarts with its new token'
    }

    if (isReady(spec, observed, this.#distro.hasNode(spec))) {
      this.#firstExitMessage = null
      this.#outputErrors.reset()
      return null
    }

    if (observed.restartToRegister !== undefined) {
      if (observed.restartToRegister === 'at-once' || spec.mayRestart) {
        return 'its Node was deleted, and a start registers the Node again'
      }
      this.#reconciler.loop.addProblem(nodeDeleted(this.kind, observed.restartToRegister === 'under-lock'))
    }

    const loggedError = await this.#outputErrors.read(this.service, performance.now())
    const stopReason = this.#stopReasonFromLog(spec, observed, loggedError)
    if (stopReason === null) this.#reportUnready(spec, observed, loggedError)
    return stopReason
  }

  /** Returns a reason to stop the running k3s or k0s if the error in its log requires that, and null otherwise. */
  #stopReasonFromLog(
    spec: KubernetesSpec,
    observed: ClusterObservation,
    reason: ExitReason | null,
  ): string | null {
    if (reason !== null && isTokenError(reason) && spec.role === 'agent' && spec.otherAgentSecret !== null) {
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
    return null
  }

  /** Reports why a running k3s or k0s is not ready: the error in its log, or else the reason for its last exit. */
  #reportUnready(spec: KubernetesSpec, observed: ClusterObservation, reason: ExitReason | null): void {
    const problem = reason && this.#distro.exitProblem(reason, STILL_RUNS, REPORT_AFTER_EXITS, spec)
    const { loop } = this.#reconciler

    // k3s or k0s is still running and may recover, so report its logged error as a warning, which fails no rollout.
    if (problem !== null) {
      loop.addProblem({ ...problem, severity: 'warning' })
      return
    }

    // Keep reporting why k3s or k0s last exited, so that a crash loop halts a rollout. The report ends when the node is
    // ready or, during a join, when the local etcd responds.
    const isJoinProgressing = spec.action === 'join' && observed.memberState !== 'unknown'
    if (!isJoinProgressing) loop.addProblem(this.service.failure)
  }

  isJoined(spec: KubernetesSpec, observed: ClusterObservation): boolean {
    return spec.role === 'agent' ? this.isReady(spec, observed) : isHealthy(spec, observed)
  }

  async maintain(
    spec: KubernetesSpec,
    desired: DesiredBinaryStart,
    observed: ClusterObservation,
  ): Promise<boolean> {
    const { installedBinary } = desired

    if (!this.#isEnabled && installedBinary !== null) {
      this.#reconciler.loop.throwIfSuperseded(spec)
      await this.service.enable(await this.#nextLaunch(spec, desired, installedBinary))
      this.#isEnabled = true
    }

    await this.#sharedFiles.offer(this.#distro.sharedFiles(spec))
    if (this.isReady(spec, observed)) await runHooks('after', this.#options.hooks, spec, this.#paths.state)
    if (spec.role === 'server' && observed.apiReady) {
      await this.#maintainCluster(spec, observed)
    }
    return spec.evict.length > 0 || spec.gone.length > 0
  }

  onRestart(): void {
    this.#hangs.onRestart()
  }

  onExit(): void {
    this.#wasReady.clear()
    this.close()
    this.#serverToJoin.expireProbe()
  }

  close(): void {
    this.#hangs.reset()
    this.#distro.close()
  }

  // --- Status reporting ---

  isHealthy(spec: KubernetesSpec, observed: ClusterObservation): boolean {
    return isHealthy(spec, observed)
  }

  isReady(spec: KubernetesSpec, observed: ClusterObservation): boolean {
    return (
      this.#usesCurrentToken && !awaitsRebuild(spec) && isReady(spec, observed, this.#distro.hasNode(spec))
    )
  }

  version(): string | null {
    return readLastStart(this.#paths.state)?.k3s ?? null
  }

  recordedState(): Pick<ObservedDistributionState, 'revision' | 'prepared' | 'snapshot'> {
    const { state } = this.#paths
    return {
      revision: readLastStart(state)?.revision ?? null,
      prepared: this.#preparedRevision,
      snapshot: readSnapshotName(state),
    }
  }

  readinessProblems(
    spec: KubernetesSpec,
    observed: ClusterObservation,
    displayedProblems: readonly HostProblem[],
  ): HostProblem[] {
    const { isRunning } = this.service
    const hasNode = this.#distro.hasNode(spec)
    return readinessProblems(spec, {
      observed,
      isRunning,
      unreachableServers: this.#serverToJoin.unreachableServers,
      reportedProblems: displayedProblems,
      hasNode,
    })
  }

  // --- API requests ---

  async kubeconfig(spec: KubernetesSpec | null, address: string): Promise<string> {
    if (spec === null) throw notServingYet(this.kind)
    const machine = readMachineNetwork(spec.self.address, this.#options.memberAddresses?.())
    return buildKubeconfig(
      address,
      spec,
      machine,
      await this.#distro.adminCredentials(),
      this.#options.clusterName,
    )
  }

  async save(spec: KubernetesSpec, directory: string): Promise<DatastoreSnapshot> {
    const installedBinary = this.#binaryForSaving(spec)
    if (installedBinary === null) throw nothingToSave()
    return this.#distro.save(spec, installedBinary, directory, SEARCH_PATH)
  }

  async checkBackup(backup: OpenedBackup): Promise<void> {
    this.#distro.checkBackup(backup)
  }

  async offerBinary(
    spec: KubernetesSpec | null,
    { kind, arch, version }: BinaryRequest,
  ): Promise<BinaryOffer | null> {
    if (spec?.role !== 'server' || spec.kind !== kind || arch !== hostArchitecture()) return null

    const hasRequestedVersion = ({ installedBinary }: PreparedBinary): boolean =>
      installedBinary !== null && (version === null || installedBinary.version === version)

    const installedBinary = this.#preparationsFor(spec).find(hasRequestedVersion)?.installedBinary ?? null
    const sha256 = installedBinary && (await this.#checksums.sha256(installedBinary.path))
    // Do not offer a binary that was replaced after its version was checked.
    if (
      installedBinary === null ||
      sha256 === null ||
      (await fileIdentity(installedBinary.path)) !== installedBinary.fileIdentity
    ) {
      return null
    }

    this.#offeredSha256 = sha256
    await this.#sharedFiles.offer([{ sha256, path: installedBinary.path }])
    return { version: installedBinary.version, sha256 }
  }

  async versionReport(request: VersionQuery): Promise<VersionReport> {
    return (await this.#supply?.versionReport(request)) ?? EMPTY_VERSION_REPORT
  }

  stop(): void {
    this.#hangs.stop()
    this.#preparations.stop()
    this.#supply?.stop()
  }

  /** Starts the downloads, and returns the binaries for the current and the upcoming settings, in that order. */
  #preparationsFor(spec: KubernetesSpec): PreparedBinary[] {
    if (this.#supply?.mustChooseAgain(spec) === true) this.#preparations.reset()

    const revisions = [spec, spec.prepare]
    const replacements = revisions.map((revision) => this.#replacementFor(spec, revision))
    const substitutes = replacements.flatMap((replacement) => replacement?.substitute ?? [])
    this.#preparations.reconcile([spec.settings, spec.prepare.settings, ...substitutes], performance.now())

    const data = this.#dataVersion(spec)
    const context = this.#skewContext()
    return revisions.map(({ settings }, index) => {
      const own = guardData(spec, this.#preparations.result(settings), data, context)
      const replacement = replacements[index]?.prepared
      if (replacement === undefined) return own

      // If no substitute can be obtained, report why the machine needs one.
      const isUnavailable = replacement.problem !== null && own.isRefused === true && data !== null
      return isUnavailable ? own : guardData(spec, replacement, data, context)
    })
  }

  #replacementFor(spec: KubernetesSpec, { revision, settings }: Revision): Replacement | null {
    if (this.#options.skewContext === undefined) return null

    // If new settings select a binary that is too old, their rollout must halt instead of seeming to succeed.
    const lastStart = readLastStart(this.#paths.state)
    const context = {
      ...this.#skewContext(),
      ...(lastStart?.revision !== revision && { forbidsSubstitute: true as const }),
    }
    return findReplacement(
      this.kind,
      settings,
      this.#preparations,
      lastStart,
      context,
      this.#dataVersion(spec),
    )
  }

  #skewContext(): SkewContext {
    return this.#options.skewContext?.() ?? { membership: 'member', serverVersions: [] }
  }

  #dataVersion(spec: KubernetesSpec): DataVersion | null {
    return readDataVersion(spec, this.readData(), this.#paths.state, this.#skewContext())
  }

  #binaryFor(spec: KubernetesSpec): InstalledBinary | null {
    return this.#preparationsFor(spec)[0]?.installedBinary ?? null
  }

  /**
   * Returns the binary that saves the datastore, with the version that runs on the data. The file may have been
   * replaced since the start, even by a version that must not start, and backups must continue then.
   */
  #binaryForSaving(spec: KubernetesSpec): InstalledBinary | null {
    if (spec.settings.external) return null

    const binary = this.#binaryFor(spec) ?? this.#preparations.result(spec.settings).installedBinary
    return binary && { ...binary, version: this.version() ?? binary.version }
  }

  #checksumsToKeep(spec: KubernetesSpec): string[] {
    const sharedChecksums = this.#distro.sharedFiles(spec).map(({ sha256 }) => sha256)
    const offeredChecksums = this.#offeredSha256 === null ? [] : [this.#offeredSha256]
    const configuredChecksums = keptArtefacts(
      [spec.settings, spec.prepare.settings],
      readLastStart(this.#paths.state),
    )
    return [
      ...configuredChecksums,
      ...sharedChecksums,
      ...offeredChecksums,
      ...(this.#supply?.checksumsToKeep(spec) ?? []),
    ]
  }

  async #repairAndInstall(spec: KubernetesSpec, installedBinary: InstalledBinary): Promise<string> {
    const repairedPaths = await this.#distro.repair(installedBinary.version)
    const discardedPaths = [...repairedPaths, ...(await removeBlankCniState(this.#options.root))]
    if (discardedPaths.length > 0) {
      this.#reconciler.logEvent('datastore.repaired', { torn: discardedPaths.join(' ') })
    }
    return this.#install(spec, installedBinary)
  }

  async #stopPods(spec: KubernetesSpec, { machine }: StartContext): Promise<void> {
    // Tests run muster with a root directory other than `/`. Do nothing in that case, so that a test never stops the
    // host's real containers or deletes its network interfaces.
    if (this.#options.root !== '/' || !this.#distro.hasNode(spec)) return

    this.#reconciler.loop.throwIfSuperseded(spec)
    const stoppedPods = await stopContainers()
    await resetPodNetwork(this.#distro.podNetworkState(spec, machine))
    this.#reconciler.logEvent('pods.stopped', { pods: stoppedPods, epoch: spec.epoch })
  }

  #install(spec: KubernetesSpec, installedBinary: InstalledBinary): Promise<string> {
    return activateBinary(installedBinary, this.#paths, new Set(this.#checksumsToKeep(spec)))
  }

  /** Keeps the configuration files current while k3s or k0s runs, because the service manager may restart it. */
  async #updateFiles(
    spec: KubernetesSpec,
    desired: DesiredStart,
    installedBinary: InstalledBinary,
  ): Promise<void> {
    await this.#writeFiles(spec, desired)

    const previousStart = readLastStart(this.#paths.state)
    if (
      previousStart === null ||
      previousStart.revision === spec.revision ||
      previousStart.k3s !== installedBinary.version
    ) {
      return
    }
    // Record the new settings revision as applied without a restart, because it changes nothing for this node.
    await writeLastStart(this.#paths.state, { ...previousStart, revision: desired.started.revision })
  }

  async #writeFiles(spec: KubernetesSpec, desired: DesiredStart): Promise<void> {
    await this.#distro.writeFiles(this.#tokens.specWithToken(spec), desired)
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
    spec: KubernetesSpec,
    desired: DesiredStart,
    installedBinary: InstalledBinary,
  ): Promise<Launch> {
    const binary = await this.#install(spec, installedBinary)
    return { ...this.#distro.launch(spec, { ...desired, isNew: false }), binary, oneTimeArgs: [] }
  }

  /** Does a server's periodic work: removes departed Nodes, updates labels, and takes a rollout's snapshot. */
  async #maintainCluster(spec: KubernetesSpec, observed: ClusterObservation): Promise<void> {
    const { logEvent } = this.#reconciler

    const api = this.#distro.currentApi()
    const now = performance.now()
    // After a restore, `release` deletes the pods of Nodes whose machines no longer exist, and names those Nodes.
    const lostNodes = api === null ? [] : await this.#restoredNodes.release(spec, observed.nodes, api, now)
    const gone = [...new Set([...spec.gone, ...lostNodes])]
    for (const { event, name } of await this.#distro.removeDepartedNodes({ ...spec, gone }, observed, now)) {
      logEvent(event, { name })
    }

    for (const name of await this.#distro.syncLabels(spec, observed)) logEvent('node.marked', { name })

    const { snapshot } = spec
    const installedBinary = snapshot === null ? null : this.#binaryForSaving(spec)
    if (snapshot === null || installedBinary === null) return

    // The snapshot lets the rollout step start, so the backup must come first (rule 35 of docs/protocol.md).
    if (readSnapshotName(this.#paths.state) !== snapshot) await this.#options.backUp?.()
    await this.#distro.ensureSnapshot(snapshot, installedBinary, SEARCH_PATH)
  }
}
