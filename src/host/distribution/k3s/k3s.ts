/** Implements the k3s-specific part of the Kubernetes backend. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { HostProblem } from '../../../core/base/problem.ts'
import { clusterK3sSettings } from '../../../core/kubernetes/k3s-settings.ts'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { iptablesBackEnds } from '../../base/system/kernel-modules.ts'
import { listQuarantined, quarantineDirectory } from '../data-directory.ts'
import { nothingToSave, snapshotNotSaved } from '../datastore-problems.ts'
import { etcdUrl } from '../etcd/arguments.ts'
import { removeStaleLearner } from '../etcd/membership.ts'
import { saveSnapshot } from '../etcd/snapshot.ts'
import type { ClientCredentials, KubernetesApi, KubernetesNode } from '../kubernetes/api.ts'
import type { InstalledBinary } from '../kubernetes/binary/binary.ts'
import type {
  Distro,
  KubernetesData,
  LaunchContext,
  ResetContext,
  StartContext,
} from '../kubernetes/distro.ts'
import type { MachineNetwork } from '../kubernetes/machine/machine-network.ts'
import { readIfExists } from '../kubernetes/managed-files.ts'
import { DepartedNodes, type RemovedNode } from '../kubernetes/nodes/departed-nodes.ts'
import { setExternalIp, syncLabelsAndTaints } from '../kubernetes/nodes/sync-labels.ts'
import { ETCD_CLIENT_PORT, type PathOptions, SEARCH_PATH, serverUrl } from '../kubernetes/paths.ts'
import { kubernetesExitProblem } from '../kubernetes/problems/exit-problem.ts'
import { noEndpoint, outdatedLocalToken } from '../kubernetes/problems/kubernetes-problems.ts'
import { isTokenError, STILL_RUNS } from '../kubernetes/problems/output-errors.ts'
import { noTokenInBackup } from '../kubernetes/problems/restore-problems.ts'
import { podsCutOff } from '../kubernetes/problems/warnings.ts'
import { promoteLearner } from '../kubernetes/promote-learner.ts'
import type { PodNetworkState } from '../kubernetes/restore/reset-pod-network.ts'
import { withNoProxy } from '../kubernetes/start/no-proxy.ts'
import type { DatastoreSnapshot, OpenedBackup } from '../opened-backup.ts'
import type { ClusterObservation } from '../reconciler/observation.ts'
import type { ExitReason } from '../service/exit-reason.ts'
import type { Launch } from '../service/service.ts'
import { EVICT_AFTER_MS, MEMBER_REMOVAL_DELAY_MS } from '../timing.ts'
import {
  findExternalIp,
  type K3sConfig,
  k3sArguments,
  k3sConfig,
  k3sEnvironment,
  restartFingerprint,
} from './arguments.ts'
import { K3S } from './binary.ts'
import { K3sClients, kubeletApi } from './clients.ts'
import { isolationFlags, resetDatastore, SERVER_PASSWORD } from './cluster-reset.ts'
import { readConfiguredEndpoint, writeK3sFiles } from './config-files.ts'
import { ensureNodePassword, syncCredentials } from './credentials.ts'
import { readData } from './data.ts'
import { approveConfigFiles, awaitApprovalScript } from './drop-in-guard.ts'
import { ownerK3sSettings } from './drop-ins.ts'
import { reissueServingCertificate } from './future-certificates.ts'
import { PodNameServers } from './name-servers.ts'
import { setInternalIp } from './node-address.ts'
import { apiCredentials, etcdCredentials } from './observe.ts'
import { type K3sPaths, k3sPaths } from './paths.ts'
import { flannelState, PodNetwork, readFlannelBackend } from './pod-network.ts'
import { repairK3sFiles } from './repair.ts'
import {
  checkTokenCanChange,
  finishRestore,
  hasFormerToken,
  isRestoreUnfinished,
  tryOtherToken,
} from './restored-token.ts'
import { ensureSnapshot } from './snapshot.ts'
import { checkK3sSpec, checkPorts, isEndpointMissing } from './start-checks.ts'
import { StrandedPods } from './stranded-pods.ts'
import { answersPing, deleteNodePassword } from './supervisor-api.ts'
import { ensureNewToken } from './token-rotation.ts'
import { extractTokenPassword, serverPassword } from './tokens.ts'
import { k3sWarnings } from './warnings.ts'

export interface K3sOptions extends PathOptions {
  readonly externalDatastore: () => string | null
}

export function k3sDistro(options: K3sOptions): Distro {
  return new K3sDistro(options)
}

/** The methods are documented in {@link Distro}. Those that are passed as callbacks are arrow functions. */
class K3sDistro implements Distro {
  readonly paths: K3sPaths
  readonly #root: string
  readonly #externalDatastore: () => string | null
  readonly #clients: K3sClients
  readonly #departedNodes = new DepartedNodes({
    // k3s itself removes the etcd member of a deleted Node, and a learner that has not started after five minutes.
    removalMs: MEMBER_REMOVAL_DELAY_MS,
    evictMs: EVICT_AFTER_MS,
    unstartedMs: null,
  })
  readonly #podNetwork = new PodNetwork()
  readonly #strandedPods: StrandedPods
  readonly #nameServers: PodNameServers
  /** The configuration that the latest call of `writeFiles` built. */
  #config: K3sConfig | null = null
  #fileWarnings: readonly HostProblem[] = []

  constructor(options: K3sOptions) {
    this.paths = k3sPaths(options)
    this.#root = options.root
    this.#externalDatastore = options.externalDatastore
    this.#clients = new K3sClients(this.paths)
    this.#strandedPods = new StrandedPods(options.root)
    this.#nameServers = new PodNameServers(options.root, this.paths.agent)
  }

  // --- Data directory ---

  readData(): KubernetesData {
    return readData(this.paths)
  }

  quarantineData(epoch: number): Promise<string> {
    return quarantineDirectory(this.paths.server, epoch)
  }

  /**
   * k3s needs no rollback after an interrupted restore, because muster recognises the partly restored data as obsolete
   * and moves it to a backup directory.
   */
  async undoRestore(): Promise<boolean> {
    return false
  }

  quarantinedPaths(): string[] {
    return listQuarantined(this.paths.server)
  }

  repair(): Promise<string[]> {
    return repairK3sFiles(this.paths)
  }

  sync(): Promise<void> {
    return syncCredentials(this.paths)
  }

  // --- Startup ---

  check(spec: KubernetesSpec, machine: MachineNetwork): Promise<void> {
    return checkK3sSpec(spec, machine, this.paths, this.#datastoreEndpoint(spec))
  }

  checkPorts(spec: KubernetesSpec): Promise<void> {
    return checkPorts(spec)
  }

  async writeFiles(spec: KubernetesSpec, context: StartContext): Promise<void> {
    this.#config = this.#buildConfig(spec, context)

    // Keep the files of a running k3s, because the service manager may restart k3s with them.
    if (isEndpointMissing(spec, this.#datastoreEndpoint(spec))) return
    this.#fileWarnings = await writeK3sFiles(spec, this.#config, this.paths, context)
  }

  restartFingerprint(spec: KubernetesSpec, context: StartContext): string {
    return restartFingerprint(spec, this.#buildConfig(spec, context), k3sEnvironment(spec, SEARCH_PATH))
  }

  async createAuthorities(): Promise<void> {
    const { createAuthorities } = await import('./authorities.ts')
    return createAuthorities(this.paths)
  }

  launch(spec: KubernetesSpec, { isNew, isIsolated, machine }: LaunchContext): Omit<Launch, 'binary'> {
    const flags = isIsolated
      ? isolationFlags(ownerK3sSettings(spec.settings, spec.role, this.paths.config))
      : []
    return {
      role: spec.role,
      args: k3sArguments(spec, this.paths, flags),
      oneTimeArgs: isNew ? ['--cluster-init'] : [],
      precondition: awaitApprovalScript(this.paths),
      environment: {
        ...iptablesMode(this.#root),
        ...withNoProxy(k3sEnvironment(spec, SEARCH_PATH), spec, machine),
        ...K3S.environment(this.paths),
      },
    }
  }

  reset(spec: KubernetesSpec, context: StartContext, resetContext: ResetContext): Promise<void> {
    return resetDatastore(spec, this.#buildConfig(spec, context), context, this.paths, resetContext)
  }

  podNetworkState(spec: KubernetesSpec, machine: MachineNetwork): PodNetworkState {
    return flannelState(spec.settings, machine.interface, this.paths.data)
  }

  async warnings(spec: KubernetesSpec, { version, machine }: StartContext): Promise<HostProblem[]> {
    // Ignore flannel's configuration file if flannel is disabled, because the file survives a switch to another CNI.
    const backend = spec.settings.flannel === 'none' ? null : readFlannelBackend(this.paths.agent)
    this.#podNetwork.check(backend, machine.interface, performance.now())

    const warnings = [
      ...(await approveConfigFiles(spec, machine, this.paths)),
      ...this.#fileWarnings,
      ...(await k3sWarnings(spec, this.paths, version)),
    ]
    if (isEndpointMissing(spec, this.#externalDatastore())) {
      warnings.push({ ...noEndpoint('k3s').problem, severity: 'warning' })
    }

    // Do not restart a server automatically to repair its pod network. Several servers may be affected at once, and
    // restarting them together could break the etcd quorum.
    const needsManualRestart = this.#podNetwork.isLost && spec.role === 'server'
    return needsManualRestart ? [...warnings, podsCutOff(K3S.services.server)] : warnings
  }

  /** Unlike with k0s, muster need not distribute the CA certificate, because joining nodes download it from k3s. */
  sharedFiles(): [] {
    return []
  }

  // --- Monitoring and membership ---

  isPodNetworkLost(): boolean {
    return this.#podNetwork.isLost
  }

  restartStrandedPods(): Promise<number> {
    return this.#strandedPods.restart()
  }

  readonly isReachable = (address: string): Promise<boolean> => answersPing(serverUrl(address))

  async observe(spec: KubernetesSpec): Promise<ClusterObservation> {
    const { paths } = this
    // Save the password of a k3s that an earlier release has started. After a failure, the next poll retries.
    if (!existsSync(paths.savedNodePassword)) await ensureNodePassword(paths).catch(() => undefined)

    const observed = await this.#clients.observe(spec)
    if (spec.role === 'server') await reissueServingCertificate(paths)

    await this.#correctInternalIp(spec, observed.self)
    await this.#updateExternalIp(spec, observed.self)

    const api = observed.self?.ready === true ? this.currentApi() : null
    // Ignore a failure to update the pods' DNS servers, because the next poll retries.
    await this.#nameServers.follow(spec.self.name, api).catch(() => undefined)

    if (!isRestoreUnfinished(paths, spec)) return observed
    // Report no cluster ID until the restore is complete, because a reported ID tells the other nodes to join. k3s may
    // still expect the old join token from the backup, and would reject them.
    return { ...observed, clusterId: null, hasQuorum: observed.hasQuorum && observed.apiReady }
  }

  readonly hasNode = ({ role, settings }: KubernetesSpec): boolean =>
    role === 'agent' || !clusterK3sSettings(settings, 'server').isOn('disable-agent')

  hasFormerToken(spec: KubernetesSpec | null): boolean {
    return spec !== null && hasFormerToken(this.paths, spec)
  }

  async renewToken(spec: KubernetesSpec): Promise<boolean> {
    const { api } = await this.#clients.connect(spec)
    return api !== null && (await finishRestore(spec, api, this.paths)) && (await ensureNewToken(spec, api))
  }

  async removeDepartedNodes(
    spec: KubernetesSpec,
    observed: ClusterObservation,
    now: number,
  ): Promise<RemovedNode[]> {
    const { api, etcd } = this.#clients.current ?? { api: null, etcd: null }
    if (api === null) return []

    const localEtcd = etcd === null ? null : { client: etcd, url: etcdUrl('127.0.0.1', ETCD_CLIENT_PORT) }
    const deletePassword = (name: string): Promise<boolean> => deleteNodePassword(api, name)
    return this.#departedNodes.cleanUp(
      spec,
      observed,
      { api, deleteRelatedObjects: deletePassword, etcd: localEtcd },
      now,
    )
  }

  async syncLabels(spec: KubernetesSpec, { nodes }: ClusterObservation): Promise<string[]> {
    const api = this.currentApi()
    return api === null ? [] : syncLabelsAndTaints(spec, nodes, api)
  }

  async promote(observed: ClusterObservation, voterAddress: string): Promise<boolean> {
    const etcd = this.#clients.current?.etcd ?? null
    return etcd !== null && promoteLearner(observed, etcd, voterAddress)
  }

  /** k3s rejects this server's name as a duplicate while the old learner exists, and never removes that learner. */
  async removeStaleLearner(spec: KubernetesSpec, voterAddress: string): Promise<boolean> {
    const { etcd } = await this.#clients.connect(spec)
    // The etcd credentials are missing until k3s has tried to join once.
    if (etcd === null) return false
    return removeStaleLearner(etcd, etcdUrl(voterAddress, ETCD_CLIENT_PORT), spec.self.address)
  }

  exitProblem(
    reason: ExitReason,
    exitStatus: string,
    failures: number,
    spec: KubernetesSpec | null,
  ): HostProblem | null {
    if (spec !== null && exitStatus !== STILL_RUNS && isTokenError(reason)) tryOtherToken(this.paths, spec)
    return kubernetesExitProblem(reason, exitStatus, failures, spec, this.paths)
  }

  // --- Backups ---

  ensureSnapshot(name: string, binary: InstalledBinary, searchPath: string): Promise<void> {
    return ensureSnapshot(name, binary.path, this.paths, searchPath)
  }

  async save(
    spec: KubernetesSpec,
    { version }: InstalledBinary,
    directory: string,
  ): Promise<DatastoreSnapshot> {
    const token = await readIfExists(this.paths.serverToken)
    const credentials = await etcdCredentials(this.paths)
    if (token === null || credentials === null) throw nothingToSave()

    // Refuse to back up if this server's k3s token may be outdated by a rotation. The backup stores the token, and a
    // restore could not decrypt the datastore's CA keys with an outdated token.
    const hasNewestToken =
      (spec.renews || spec.isRotationPending === true) &&
      spec.secret !== null &&
      extractTokenPassword(token) === serverPassword(spec.secret, spec.made)
    if (!hasNewestToken) throw outdatedLocalToken()

    const path = join(directory, 'snapshot')
    await saveSnapshot(etcdUrl('127.0.0.1', ETCD_CLIENT_PORT), credentials, path).catch((error: Error) => {
      throw snapshotNotSaved(error.message)
    })

    const secrets = { [SERVER_PASSWORD]: extractTokenPassword(token) }
    return { path, secrets, version, status: null }
  }

  checkBackup({ secrets }: OpenedBackup): void {
    const password = secrets[SERVER_PASSWORD]
    if (password === undefined) throw noTokenInBackup('k3s')
    checkTokenCanChange(this.paths, password)
  }

  // --- API clients ---

  readonly kubeletApi = ({ role }: KubernetesSpec): Promise<KubernetesApi | null> =>
    kubeletApi(this.paths, role)

  currentApi(): KubernetesApi | null {
    return this.#clients.current?.api ?? null
  }

  kubeletCredentials(): Promise<ClientCredentials | null> {
    return apiCredentials(this.paths, 'agent')
  }

  adminCredentials(): Promise<ClientCredentials | null> {
    return apiCredentials(this.paths, 'server')
  }

  readonly close = (): void => {
    this.#clients.close()
    this.#podNetwork.reset()
  }

  /**
   * Returns the URL of the external datastore. While the file with the URL is missing, a server that has joined keeps
   * the URL that it was started with.
   */
  #datastoreEndpoint({ action }: KubernetesSpec): string | null {
    return this.#externalDatastore() ?? (action === 'run' ? readConfiguredEndpoint(this.paths) : null)
  }

  #buildConfig(spec: KubernetesSpec, context: StartContext): K3sConfig {
    const endpoint = this.#datastoreEndpoint(spec)
    return k3sConfig(spec, { ...context, paths: this.paths, endpoint, isRooted: this.#root !== '/' })
  }

  async #updateExternalIp(
    { role, settings }: KubernetesSpec,
    localNode: KubernetesNode | null,
  ): Promise<void> {
    const api = this.currentApi()
    const isSetByUser =
      ownerK3sSettings(settings, role, this.paths.config).effective('node-external-ip').length > 0
    if (api === null || localNode === null || this.#config === null || isSetByUser) return

    // Ignore a failure to update the Node's external IP, because the next poll retries.
    await setExternalIp(localNode, findExternalIp(this.#config), api).catch(() => false)
  }

  async #correctInternalIp({ self }: KubernetesSpec, localNode: KubernetesNode | null): Promise<void> {
    const api = this.currentApi()
    if (api === null || localNode === null) return
    await setInternalIp(localNode, self.address, api).catch(() => false)
  }
}

/** Selects the kernel's only iptables back end. k3s' bundled iptables would guess by the distribution's name. */
function iptablesMode(root: string): Record<string, string> {
  const [firstBackEnd, secondBackEnd] = iptablesBackEnds(root)
  return firstBackEnd !== undefined && secondBackEnd === undefined ? { IPTABLES_MODE: firstBackEnd } : {}
}
