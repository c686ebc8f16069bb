/**
 * Implements the k0s-specific part of the Kubernetes backend. Checked against github.com/k0sproject/k0s at dff90cee.
 *
 * Controllers join etcd as learners. Before v1.35.5 they joined as voters, so the first controller lost its quorum if
 * the second never finished joining.
 */

import { existsSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { parse } from 'yaml'
import * as z from 'zod'
import type { HostProblem } from '../../../core/base/problem.ts'
import { releasesWithMissingFeature } from '../../../core/kubernetes/releases.ts'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { K0S_CIDRS } from '../cluster-cidrs.ts'
import { etcdUrl } from '../etcd/arguments.ts'
import { hostFromUrl } from '../etcd/observe.ts'
import { type ClientCredentials, isHttpsReachable, type KubernetesApi } from '../kubernetes/api.ts'
import type { InstalledBinary } from '../kubernetes/binary/binary.ts'
import type { ArtefactStore } from '../kubernetes/binary/fetch.ts'
import { isExpired } from '../kubernetes/certificates/expiry.ts'
import type {
  Distro,
  KubernetesData,
  LaunchContext,
  ResetContext,
  StartContext,
} from '../kubernetes/distro.ts'
import type { MachineNetwork } from '../kubernetes/machine/machine-network.ts'
import { writeIfChanged, writeManagedFile } from '../kubernetes/managed-files.ts'
import { DepartedNodes, type RemovedNode } from '../kubernetes/nodes/departed-nodes.ts'
import { syncLabelsAndTaints } from '../kubernetes/nodes/sync-labels.ts'
import { ETCD_CLIENT_PORT, type PathOptions, SEARCH_PATH, serverUrl } from '../kubernetes/paths.ts'
import { removeSyncDropIn, writeSyncDropIn } from '../kubernetes/power-cut/synced-images.ts'
import { kubernetesExitProblem } from '../kubernetes/problems/exit-problem.ts'
import { promoteLearner } from '../kubernetes/promote-learner.ts'
import type { PodNetworkState } from '../kubernetes/restore/reset-pod-network.ts'
import { withNoProxy } from '../kubernetes/start/no-proxy.ts'
import type { DatastoreSnapshot } from '../opened-backup.ts'
import type { ClusterObservation } from '../reconciler/observation.ts'
import type { ExitReason } from '../service/exit-reason.ts'
import type { Launch } from '../service/service.ts'
import { EVICT_AFTER_MS, UNSTARTED_LEARNER_GRACE_MS } from '../timing.ts'
import {
  hasNode,
  ISOLATION_FLAGS,
  k0sArguments,
  k0sClusterConfig,
  k0sEnvironment,
  k0sYaml,
  restartFingerprint,
} from './arguments.ts'
import { ensureBackup, makeBackup, restoreBackup, undoRestore } from './backup.ts'
import { ensureBootstrapSecrets } from './bootstrap-secrets.ts'
import { K0sClients } from './clients.ts'
import { ClusterCa } from './cluster-ca.ts'
import { listQuarantinedK0sData, quarantineK0sData, quarantineKubeletCredentials, readData } from './data.ts'
import { forceNewK0sCluster } from './force-new-cluster.ts'
import { JOIN_PORT, type K0sPaths, k0sPaths } from './paths.ts'
import { checkK0sSpec, checkPorts } from './start-checks.ts'
import { bootstrapToken, joinToken } from './tokens.ts'
import { k0sWarnings } from './warnings.ts'

export interface K0sOptions extends PathOptions {
  /** The content store from which a joining node gets the CA certificate. */
  readonly content: ArtefactStore | null
}

export function k0sDistro(options: K0sOptions): Distro {
  return new K0sDistro(options)
}

/** The methods are documented in {@link Distro}. Those that are passed as callbacks are arrow functions. */
class K0sDistro implements Distro {
  readonly paths: K0sPaths
  readonly #authority: ClusterCa
  readonly #clients: K0sClients
  readonly #departedNodes = new DepartedNodes({
    removalMs: 0,
    evictMs: EVICT_AFTER_MS,
    unstartedMs: UNSTARTED_LEARNER_GRACE_MS,
  })

  constructor(options: K0sOptions) {
    this.paths = k0sPaths(options)
    this.#authority = new ClusterCa(this.paths, options.content)
    this.#clients = new K0sClients(this.paths, this.#authority)
  }

  // --- Data directory ---

  readData(): KubernetesData {
    return readData(this.paths)
  }

  quarantineData(epoch: number): Promise<string> {
    return quarantineK0sData(this.paths, epoch)
  }

  undoRestore(spec: KubernetesSpec): Promise<boolean> {
    return undoRestore(this.paths, spec)
  }

  quarantinedPaths(): string[] {
    return listQuarantinedK0sData(this.paths)
  }

  /** Makes containerd flush images to disk, so that they survive a power cut. */
  async repair(version: string): Promise<string[]> {
    const dropInDirectory = join(dirname(this.paths.config), 'containerd.d')
    const hasContainerd2 = releasesWithMissingFeature('containerd-2', version) === null
    // 3 is the version of containerd's configuration format.
    if (hasContainerd2) await writeSyncDropIn(this.paths.binaryInfo, dropInDirectory, 3)
    else await removeSyncDropIn(this.paths.binaryInfo, dropInDirectory)
    return []
  }

  async sync(): Promise<void> {
    // k0s already flushes its own files.
  }

  // --- Startup ---

  async check(spec: KubernetesSpec, machine: MachineNetwork): Promise<void> {
    checkK0sSpec(spec, machine)
  }

  checkPorts(spec: KubernetesSpec): Promise<void> {
    return checkPorts(spec)
  }

  async writeFiles(spec: KubernetesSpec, context: StartContext): Promise<void> {
    const token = this.#joinTokenFor(spec, context.target)
    await this.#resetStaleKubelet(spec)
    if (token !== null) await writeIfChanged(this.paths.joinToken, token)
    if (spec.role === 'agent') return

    await writeManagedFile(this.paths.config, k0sYaml(k0sClusterConfig(spec, context)), {
      // The addresses in the certificate may change during an update of muster.
      isFormerLine: (line) => /^ +- [\d.]+$/.test(line),
    })
  }

  restartFingerprint(spec: KubernetesSpec): string {
    return restartFingerprint(spec, this.paths, SEARCH_PATH)
  }

  launch(spec: KubernetesSpec, { isNew, isIsolated, machine }: LaunchContext): Omit<Launch, 'binary'> {
    return {
      role: spec.role,
      args: [...k0sArguments(spec, this.paths, isNew), ...(isIsolated ? ISOLATION_FLAGS : [])],
      oneTimeArgs: [],
      environment: withNoProxy(k0sEnvironment(spec, SEARCH_PATH), spec, machine),
    }
  }

  reset(spec: KubernetesSpec, _context: StartContext, resetContext: ResetContext): Promise<void> {
    if (spec.backup !== undefined) {
      return restoreBackup(spec, spec.backup, this.paths, SEARCH_PATH, resetContext)
    }
    return forceNewK0sCluster(spec, this.paths, k0sEnvironment(spec, SEARCH_PATH), resetContext)
  }

  podNetworkState(): PodNetworkState {
    return {
      rangeFile: '/etc/cni/net.d/10-kuberouter.conflist',
      interfaces: ['kube-bridge'],
      // kube-router marks its routes with protocol 17.
      routes: K0S_CIDRS['cluster-cidr'].map((range) => ['root', range, 'proto', '17']),
      bundledTools: join(this.paths.data, 'bin'),
    }
  }

  warnings(spec: KubernetesSpec, context: StartContext): Promise<HostProblem[]> {
    return k0sWarnings(spec, this.paths, context)
  }

  /** Shares the CA certificate, which joining nodes need to verify a server. */
  sharedFiles(spec: KubernetesSpec): ReturnType<Distro['sharedFiles']> {
    const path = this.#authority.path(spec)
    return spec.clusterId === null || path === null ? [] : [{ sha256: spec.clusterId, path }]
  }

  // --- Monitoring and membership ---

  /** k0s never needs a restart to repair the pod network, because kube-router restores lost routes itself. */
  isPodNetworkLost(): boolean {
    return false
  }

  readonly isReachable = (address: string, role: KubernetesSpec['role']): Promise<boolean> =>
    isHttpsReachable(role === 'server' ? serverUrl(address, JOIN_PORT) : serverUrl(address))

  observe(spec: KubernetesSpec): Promise<ClusterObservation> {
    return this.#clients.observe(spec)
  }

  readonly hasNode = hasNode

  hasFormerToken(): boolean {
    return false
  }

  /** Rotating the token needs no restart, because nodes authenticate with certificates once they have joined. */
  async renewToken(spec: KubernetesSpec): Promise<boolean> {
    // Update the join token Secrets only if the API server is ready. A healthy etcd does not imply that: the API server
    // becomes ready seconds later, or never if its settings are invalid.
    const isApiReady = spec.role === 'server' && (await this.#clients.api?.isHealthy('/readyz')) === true
    if (isApiReady && this.#clients.api !== null) await ensureBootstrapSecrets(spec, this.#clients.api)
    return true
  }

  async removeDepartedNodes(
    spec: KubernetesSpec,
    observed: ClusterObservation,
    now: number,
  ): Promise<RemovedNode[]> {
    const { api, etcd } = this.#clients
    if (api === null) return []

    const localEtcd = etcd === null ? null : { client: etcd, url: etcdUrl('127.0.0.1', ETCD_CLIENT_PORT) }
    const deleteObjects = (name: string): Promise<unknown> => deleteControllerObjects(api, name)
    return this.#departedNodes.cleanUp(
      spec,
      observed,
      { api, deleteRelatedObjects: deleteObjects, etcd: localEtcd },
      now,
    )
  }

  async syncLabels(spec: KubernetesSpec, { nodes }: ClusterObservation): Promise<string[]> {
    const { api } = this.#clients
    return api === null ? [] : syncLabelsAndTaints(spec, nodes, api)
  }

  async promote(observed: ClusterObservation, voterAddress: string): Promise<boolean> {
    const { etcd } = this.#clients
    return etcd !== null && promoteLearner(observed, etcd, voterAddress)
  }

  exitProblem(
    reason: ExitReason,
    exitStatus: string,
    failures: number,
    spec: KubernetesSpec | null,
  ): HostProblem | null {
    return kubernetesExitProblem(reason, exitStatus, failures, spec, this.paths)
  }

  // --- Backups ---

  ensureSnapshot(name: string, binary: InstalledBinary, searchPath: string): Promise<void> {
    return ensureBackup(name, binary.path, this.paths, searchPath)
  }

  async save(
    _spec: KubernetesSpec,
    binary: InstalledBinary,
    directory: string,
    searchPath: string,
  ): Promise<DatastoreSnapshot> {
    const archive = await makeBackup(directory, binary.path, this.paths, searchPath)
    return { path: archive, secrets: {}, version: binary.version, status: null }
  }

  checkBackup(): void {
    // A k0s backup needs no separate secrets, because its archive contains the CA keys.
  }

  // --- API clients ---

  readonly kubeletApi = (spec: KubernetesSpec): Promise<KubernetesApi | null> => this.#clients.kubelet(spec)

  currentApi(): KubernetesApi | null {
    return this.#clients.api
  }

  kubeletCredentials(spec: KubernetesSpec): Promise<ClientCredentials | null> {
    return this.#clients.kubeletCredentials(spec)
  }

  adminCredentials(): Promise<ClientCredentials | null> {
    return this.#clients.admin()
  }

  readonly close = (): void => {
    this.#authority.stop()
    this.#clients.close()
  }

  /** Builds this node's join token. Returns null until the cluster exists and this node has the secret for its role. */
  #joinTokenFor(spec: KubernetesSpec, target: string | null): string | null {
    const secret = spec.role === 'server' ? spec.secret : spec.agentSecret
    if (spec.clusterId === null || secret === null) return null

    // Without another server, the join token points to this server itself. A token is still needed, because k0s would
    // otherwise create a new cluster if this server lost its data.
    const address = target ?? spec.self.address
    const caCertificate = this.#authority.readPem(spec)
    return joinToken(spec.role, address, caCertificate, bootstrapToken(spec.role, secret, spec.made))
  }

  /**
   * Moves the kubelet's credentials aside if they are expired, belong to another CA, or point to this machine after its
   * demotion. A kubelet renews its certificate only while running, and k0s ignores the join token if `kubelet.conf`
   * exists, so a node that was off for too long could otherwise never rejoin.
   */
  async #resetStaleKubelet(spec: KubernetesSpec): Promise<void> {
    if (spec.clusterId === null) return
    const kubeletTarget = readKubeletCluster(this.paths.kubeletConfig)
    if (kubeletTarget === null) return

    const localHosts = ['localhost', '127.0.0.1', '::1', spec.self.address]
    const pointsToSelf = localHosts.includes(hostFromUrl(kubeletTarget.server))
    const hasOtherCa = kubeletTarget.ca !== this.#authority.readPem(spec)
    const isStale = hasOtherCa || (spec.role === 'agent' && pointsToSelf)

    const certificatePath = join(this.paths.kubeletPki, 'kubelet-client-current.pem')
    if (isStale || (await isExpired(certificatePath))) await quarantineKubeletCredentials(this.paths)
  }
}

/** Deletes a removed controller's ControlNode and EtcdMember, because k0s does not (k0s: docs/remove_controller.md). */
function deleteControllerObjects(api: KubernetesApi, name: string): Promise<unknown> {
  const objectPaths = [
    `/apis/autopilot.k0sproject.io/v1beta2/controlnodes/${name}`,
    `/apis/etcd.k0sproject.io/v1beta1/etcdmembers/${name}`,
  ]
  return Promise.all(objectPaths.map((path) => api.delete(path)))
}

const kubeletSchema = z.object({
  clusters: z
    .array(z.object({ cluster: z.object({ server: z.string(), 'certificate-authority-data': z.string() }) }))
    .min(1),
})

function readKubeletCluster(path: string): { readonly server: string; readonly ca: string } | null {
  if (!existsSync(path)) return null

  const parsed = kubeletSchema.safeParse(parse(readFileSync(path, 'utf8')))
  const [firstCluster] = parsed.data?.clusters ?? []
  if (firstCluster === undefined) return null

  const { server, 'certificate-authority-data': ca } = firstCluster.cluster
  return { server, ca: Buffer.from(ca, 'base64').toString('utf8') }
}
