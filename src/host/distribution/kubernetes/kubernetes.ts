/** The backend for k3s and k0s, which differ in their Distro. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { KubernetesKind } from '../../../core/base/settings.ts'
import type { DistributionFacts, KubernetesOrder } from '../../../core/plan/orders.ts'
import { makeDirectoryDurably } from '../../base/files/durable-file.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { type DatastoreError, nothingToSave } from '../datastore-problems.ts'
import { keptClusterIdWarning } from '../etcd/kept-cluster-id.ts'
import { clearManifests } from '../manifests/files.ts'
import type { DataState } from '../marker.ts'
import type { NodeDrainer } from '../node-drainer.ts'
import type { DatastoreSnapshot, OpenedBackup } from '../opened-backup.ts'
import type { DatastoreBackend, ReconcilerHandle } from '../reconciler/backend.ts'
import type { ClusterObservation } from '../reconciler/observation.ts'
import { createService } from '../service/create-service.ts'
import type { ExitReason } from '../service/exit-reason.ts'
import { type Launch, type Service, type ServiceManager, serviceManager } from '../service/service.ts'
import { FAILURES_SHOWN } from '../timing.ts'
import { checkClock } from './certificates/expiry.ts'
import { VoidCertificateWatch } from './certificates/void-watch.ts'
import type { Distro, StartContext } from './distro.ts'
import { HangWatch } from './hang-watch.ts'
import { kubeconfig } from './kubeconfig.ts'
import { checkCgroups } from './machine/cgroups.ts'
import { findExistingCluster } from './machine/existing-cluster.ts'
import { readMachineNetwork } from './machine/machine-network.ts'
import { localDrainer } from './nodes/drain.ts'
import { type KubernetesPaths, PATH } from './paths.ts'
import { removeBlankCniState } from './power-cut/torn-files.ts'
import { beginBootstrap, finishBootstrap, isBootstrapUnfinished } from './power-cut/unfinished-bootstrap.ts'
import { addressMissing, isHalfFounded, notServingYet, wrongCa } from './problems/kubernetes-problems.ts'
import { isTokenError, OutputErrors, STILL_RUNS } from './problems/output-errors.ts'
import { artefactsToNote, keptArtefacts } from './program/artefacts.ts'
import { ownArchitecture } from './program/elf.ts'
import { type ArtefactStore, ChecksumCache } from './program/fetch.ts'
import type { AskServers, ProgramOffer, ProgramRequest } from './program/from-servers.ts'
import { type Holding, type HoldingRequest, NO_HOLDING } from './program/holdings.ts'
import { K3sSupply, type SupplyOptions } from './program/k3s-supply.ts'
import { FallbackGuard, unlessOlderMinor } from './program/older-minor.ts'
import { Preparations, type PreparedProgram } from './program/preparation.ts'
import { fileIdentity, type InstalledProgram, install } from './program/program.ts'
import { SharedFiles } from './program/shared-files.ts'
import { isHealthy, isReady, readinessProblems } from './readiness.ts'
import { type Hooks, runHooks } from './start/hooks.ts'
import {
  digestOf,
  lastStart,
  noteStart,
  readSnapshot,
  readStarted,
  writeStarted,
} from './start/last-start.ts'
import { type DesiredStart, restartReason } from './start/restart-reason.ts'
import { ServerToJoin } from './start/server-to-join.ts'
import { TokenChoice } from './start/token-choice.ts'

export interface KubernetesOptions {
  /** Prefix of configuration and units: `/`, except in tests. */
  readonly root: string
  /** distribution.bin; null: search where installers put it. */
  readonly binary: string | null
  readonly hooks: Hooks
  /** Null: search only this machine. */
  readonly content: ArtefactStore | null
  readonly serviceManager: ServiceManager | null
  readonly drainTimeoutMs: number
  readonly clusterName: string
  /** An earlier operating system runs in place of the machine's own, and nobody asked for that. */
  readonly isStandIn?: boolean
  readonly ask?: AskServers | undefined
  /** Without it, muster downloads only what the settings name. */
  readonly releases?: SupplyOptions
  /** All other servers are at other sites. */
  isAway?(): boolean
  /** Makes a backup that people can restore, beside the snapshot of this name. It never fails. */
  backUp?(snapshot: string): Promise<void>
  readonly log: WriteLog
  count(counter: string): void
}

interface DesiredProgramStart extends DesiredStart {
  readonly program: InstalledProgram | null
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
  /** Null for k0s. */
  readonly #supply: K3sSupply | null
  readonly #target: ServerToJoin
  readonly #tokens = new TokenChoice()
  readonly #outputErrors = new OutputErrors()
  readonly #certificates: VoidCertificateWatch
  readonly #hang = new HangWatch()
  readonly #shared: SharedFiles
  readonly #checksums = new ChecksumCache()
  /** Revision whose files are all here. */
  #prepared: number | null = null
  /** Since the unit's last start. */
  #isEnabled = false
  /** The token was checked since the last start. */
  #isRenewed = false
  /** What the last start wrote is on the disk. */
  #isSynced = false
  #isRemoved = false
  /** Why the program first exited since it was last ready. */
  #firstExit: string | null = null
  /** Since its last start. A program that this daemon adopted may have been ready until now. */
  #readyAt = performance.now()
  /** SHA-256 of a program that others get from here, though the settings name none. */
  #given: string | null = null
  readonly #fallback: FallbackGuard

  constructor(options: KubernetesOptions, distro: Distro, reconciler: ReconcilerHandle) {
    const { root, binary, content, serviceManager: chosenManager, ask, releases, count } = options
    const { paths } = distro
    this.#options = options
    this.#distro = distro
    this.#reconciler = reconciler
    this.#paths = paths
    this.kind = paths.program.kind
    this.data = { path: paths.server, markerPath: paths.marker, etcd: paths.etcd }
    this.#certificates = new VoidCertificateWatch(paths.data)
    this.#fallback = new FallbackGuard(this.kind, paths.state, options.isStandIn === true)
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
    if (isTokenError(reason) && !this.#distro.hasFormerToken(own)) this.#tokens.switchToken()
    // A founding that begins anew counts its failures anew, but is still the same series.
    const isFirst = failures === 1 && own?.action !== 'initialise'
    const first = isFirst ? reason.text : (this.#firstExit ?? reason.text)
    this.#firstExit = first
    return this.#distro.exitProblem(first === reason.text ? reason : { ...reason, first }, how, failures, own)
  }

  // --- the disk ---

  readData(): DataState {
    return this.#distro.readData()
  }

  isExternal({ settings }: KubernetesOrder): boolean {
    return settings.external
  }

  isHalfFounded(order: KubernetesOrder): boolean {
    return isHalfFounded(order, this.service.failure)
  }

  isUnfinished({ action }: KubernetesOrder): boolean {
    if (action === 'initialise') return isBootstrapUnfinished(this.#paths)
    // etcd makes its database before its log. k0s takes the database for proof that it has joined, and its etcd
    // would then found a cluster of its own. Without a log, a member has never voted.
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
    const machine = readMachineNetwork(order.self.address)
    await this.#distro.reset(order, { machine, target: null, version: program.version }, by)
  }

  // --- a start ---

  prepare(order: KubernetesOrder): boolean {
    const [now, next] = this.#preparationsFor(order)
    this.#prepared = next?.program != null ? order.prepare.revision : null
    for (const prepared of [now, next]) this.#reconciler.loop.addProblem(prepared?.problem ?? null)
    this.#shared.keep(this.#kept(order))
    return now?.program != null
  }

  async desired(order: KubernetesOrder): Promise<DesiredProgramStart> {
    const { role, revision, self } = order
    const program = this.#programFor(order)
    const machine = readMachineNetwork(self.address, this.#options.isAway?.() === true)
    const last = readStarted(this.#paths.state)
    const { ready } = this.#reconciler.facts()
    const target = await this.#target.choose(order, last?.target ?? null, ready, performance.now())
    const context: StartContext = { machine, target, version: program?.version ?? last?.k3s ?? null }
    for (const warning of await this.#distro.warnings(order, context))
      this.#reconciler.loop.addProblem(warning)
    this.#reconciler.loop.addProblem(await keptClusterIdWarning(this.#paths.state, order))
    const digestWith = (version: string | null): string =>
      digestOf(this.#distro.restartFingerprint({ ...order, version }, context))
    const started = { role, name: self.name, revision, digest: digestWith(order.version), target }
    return { ...context, program, started, alike: [null, context.version].map(digestWith) }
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
    const isNew = order.action === 'initialise' && !hasLog && !order.settings.external
    loop.throwIfSuperseded(order)
    const ran = artefactsToNote(order.settings, readStarted(state), this.#supply?.checksumFor(order.settings))
    if (isNew) await beginBootstrap(this.#paths)
    await makeDirectoryDurably(state)
    await noteStart(state, order, { ...started, ...ran, k3s: program.version })
    await this.#certificates.noteStart(order)
    this.#readyAt = Number.NEGATIVE_INFINITY
    this.#isEnabled = false
    this.#isRenewed = false
    this.#isSynced = false
    this.#outputErrors.forget()
    this.close()
    return { ...this.#distro.launch(order, { machine, target, version, isNew }), binary }
  }

  // --- what runs ---

  async observe(order: KubernetesOrder): Promise<ClusterObservation> {
    const observed = await this.#distro.observe(order)
    // Once this machine reports a healthy member, the plan records it.
    if (!this.#isSynced && isHealthy(order, observed)) {
      if (order.action !== 'run') await this.#distro.sync()
      await finishBootstrap(this.#paths)
      this.#isSynced = true
    }
    return observed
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
    if (order.action === 'run' && (await this.#certificates.mustRestart(order)))
      return 'its certificates are not valid by this machine’s clock, and a start renews them'
    if (!isAgent && this.#hang.isHung(observed, performance.now()))
      return 'it hangs: neither its API nor its datastore has answered for minutes'
    if (wanted.program !== null) await this.#follow(order, wanted, wanted.program)
    if (!this.#isRenewed && (isAgent || isHealthy(order, observed))) {
      this.#isRenewed = isAgent || (await this.#distro.renewToken(order))
      if (!this.#isRenewed) return 'it restarts with its new token'
    }
    if (isReady(order, observed, this.#distro.hasNode(order))) {
      this.#firstExit = null
      this.#outputErrors.forget()
      return null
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
    if (reason?.cause === 'no-etcd' && !this.readData().hasLog)
      return 'its etcd could not start, and it kept running without one'
    // No turn is needed (rule 6), because its member of the datastore does not run.
    if (reason?.cause === 'expired-port' && observed.memberState === 'unknown')
      return 'it has renewed its certificate, but goes on showing the expired one'
    const problem = reason && this.#distro.exitProblem(reason, STILL_RUNS, FAILURES_SHOWN, order)
    const { loop } = this.#reconciler
    // Only a warning: the program may still get in, and an error would end this machine's turn.
    if (problem !== null) loop.addProblem({ ...problem, severity: 'warning' })
    // The last exit counts until this start gets further, a joiner's until its etcd answers. Otherwise a
    // program that crashes in a loop would not halt a rollout.
    else if (!(order.action === 'join' && observed.memberState !== 'unknown'))
      loop.addProblem(this.service.failure)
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
    if (order.role === 'server' && observed.apiReady) await this.#serve(order, observed, program)
    return order.evict.length > 0 || order.gone.length > 0
  }

  onExit(): void {
    this.close()
    this.#target.askAgain()
  }

  close(): void {
    this.#hang.forget()
    this.#distro.close()
  }

  // --- what is reported ---

  isHealthy(order: KubernetesOrder, observed: ClusterObservation): boolean {
    return isHealthy(order, observed)
  }

  isReady(order: KubernetesOrder, observed: ClusterObservation): boolean {
    return this.#isRenewed && isReady(order, observed, this.#distro.hasNode(order))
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
      silent: this.#target.silent,
      told: shown,
      hasNode,
    })
  }

  // --- on request ---

  async kubeconfig(order: KubernetesOrder | null, address: string): Promise<string> {
    if (order === null) throw notServingYet(this.kind)
    const machine = readMachineNetwork(order.self.address)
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
    // A file that a person has replaced since may be of another version.
    if (program === null || sha256 === null || (await fileIdentity(program.path)) !== program.identity)
      return null
    this.#given = sha256
    await this.#shared.offer([{ sha256, path: program.path }])
    return { version: program.version, sha256 }
  }

  async holding(request: HoldingRequest): Promise<Holding> {
    return (await this.#supply?.holding(request)) ?? NO_HOLDING
  }

  stop(): void {
    this.#preparations.stop()
    this.#supply?.stop()
  }

  #preparationsFor(order: KubernetesOrder): PreparedProgram[] {
    const { kind, settings, prepare } = order
    const last = readStarted(this.#paths.state)
    if (this.#supply?.mustChooseAgain(order) === true) this.#preparations.forget()
    const again = this.#fallback.hasRefused && last !== null ? [{ ...settings, version: last.k3s }] : []
    const all = this.#preparations.want([settings, prepare.settings, ...again], performance.now())
    return all.slice(0, 2).map((prepared, at) => {
      const revision = at === 0 ? order : prepare
      const isOfSystem = last !== null && revision.settings.version === null
      const instead = isOfSystem ? this.#fallback.inPlaceOf(prepared, all[2], last) : null
      return instead ?? unlessOlderMinor(kind, prepared, revision, last)
    })
  }

  #programFor(order: KubernetesOrder): InstalledProgram | null {
    return this.#preparationsFor(order)[0]?.program ?? null
  }

  #kept(order: KubernetesOrder): string[] {
    const shared = this.#distro.sharedFiles(order).map(({ sha256 }) => sha256)
    const given = this.#given === null ? [] : [this.#given]
    const named = keptArtefacts([order.settings, order.prepare.settings], readStarted(this.#paths.state))
    return [...named, ...shared, ...given, ...(this.#supply?.kept(order) ?? [])]
  }

  async #repairAndInstall(order: KubernetesOrder, program: InstalledProgram): Promise<string> {
    const own = await this.#distro.repair(program.version)
    const torn = [...own, ...(await removeBlankCniState(this.#options.root))]
    if (torn.length > 0) this.#reconciler.note('datastore.repaired', { torn: torn.join(' ') })
    return this.#install(order, program)
  }

  #install(order: KubernetesOrder, program: InstalledProgram): Promise<string> {
    return install(program, this.#paths, new Set(this.#kept(order)))
  }

  /** For the next start, whoever causes it. */
  async #follow(order: KubernetesOrder, wanted: DesiredStart, program: InstalledProgram): Promise<void> {
    await this.#writeFiles(order, wanted)
    const last = readStarted(this.#paths.state)
    if (last === null || last.revision === order.revision || last.k3s !== program.version) return
    // The new settings change nothing for this node.
    await writeStarted(this.#paths.state, { ...last, revision: wanted.started.revision })
  }

  async #writeFiles(order: KubernetesOrder, wanted: DesiredStart): Promise<void> {
    await this.#distro.writeFiles(this.#tokens.orderWithToken(order), wanted)
  }

  /** The program starts without any. Those that are due come back with the lease's next renewal. */
  #clearManifests(): Promise<void> {
    return clearManifests({ kind: this.kind, path: this.#paths.manifests })
  }

  /** For starts at boot, which must never found a datastore. */
  async #nextLaunch(
    order: KubernetesOrder,
    wanted: DesiredStart,
    program: InstalledProgram,
  ): Promise<Launch> {
    const binary = await this.#install(order, program)
    return { ...this.#distro.launch(order, { ...wanted, isNew: false }), binary, extra: [] }
  }

  async #serve(
    order: KubernetesOrder,
    observed: ClusterObservation,
    program: InstalledProgram | null,
  ): Promise<void> {
    const { note } = this.#reconciler
    for (const { event, name } of await this.#distro.removeDepartedNodes(order, observed, performance.now()))
      note(event, { name })
    for (const name of await this.#distro.syncLabels(order, observed)) note('node.marked', { name })
    const { snapshot, settings } = order
    if (snapshot === null || settings.external || program === null) return
    // k3s cannot be backed up while its tokens are rotated.
    if (order.renews && readSnapshot(this.#paths.state) !== snapshot) await this.#options.backUp?.(snapshot)
    await this.#distro.ensureSnapshot(snapshot, program, PATH)
  }
}
