/**
 * Implements the k0s-specific part of the Kubernetes backend. Checked against github.com/k0sproject/k0s at dff90cee.
 *
 * Controllers join etcd as learners. Before v1.35.5 they joined as voters, so the first controller lost its quorum if
 * the second never finished joining.
 */
import { existsSync, readFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { parse } from 'yaml'
import * as z from 'zod'
import { releasesWith } from '../../../core/kubernetes/releases.ts'
import type { KubernetesOrder } from '../../../core/plan/orders.ts'
import { K0S_CIDRS } from '../cluster-cidrs.ts'
import { urlOf } from '../etcd/arguments.ts'
import { hostOf } from '../etcd/observe.ts'
import { isHttpsReachable } from '../kubernetes/api.ts'
import { isExpired } from '../kubernetes/certificates/expiry.ts'
import type { Distro } from '../kubernetes/distro.ts'
import { moveForeignAside, writeIfChanged } from '../kubernetes/managed-files.ts'
import { DepartedNodes } from '../kubernetes/nodes/departed-nodes.ts'
import { syncLabelsAndTaints } from '../kubernetes/nodes/sync-labels.ts'
import { ETCD_CLIENT_PORT, PATH, type PathOptions, serverUrl } from '../kubernetes/paths.ts'
import { syncDropIn, writeSyncDropIn } from '../kubernetes/power-cut/synced-images.ts'
import { kubernetesExitProblem } from '../kubernetes/problems/exit-problem.ts'
import type { ArtefactStore } from '../kubernetes/program/fetch.ts'
import { promoteLearner } from '../kubernetes/promote-learner.ts'
import { withNoProxy } from '../kubernetes/start/no-proxy.ts'
import { EVICT_AFTER_MS, UNSTARTED_MS } from '../timing.ts'
import {
  HEADER,
  hasNode,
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
import { asideIn, readData, setAside, setKubeletAside } from './data.ts'
import { forceNewK0sCluster } from './force-new-cluster.ts'
import { JOIN_PORT, k0sPaths } from './paths.ts'
import { checkOrder, checkPorts } from './start-checks.ts'
import { bootstrapToken, joinToken } from './tokens.ts'
import { k0sWarnings } from './warnings.ts'

export interface K0sOptions extends PathOptions {
  /** The content store from which a joining node gets the CA certificate. */
  readonly content: ArtefactStore | null
}

export function k0sDistro(options: K0sOptions): Distro {
  const paths = k0sPaths(options)
  const authority = new ClusterCa(paths, options.content)
  const clients = new K0sClients(paths, authority)
  const departedNodes = new DepartedNodes({
    removalMs: 0,
    evictMs: EVICT_AFTER_MS,
    unstartedMs: UNSTARTED_MS,
  })

  const joinTokenFor = (spec: KubernetesOrder, target: string | null): string | null => {
    const secret = spec.role === 'server' ? spec.secret : spec.agentSecret
    if (spec.clusterId === null || secret === null) return null

    // Without another server, the join token points to this server itself. A token is still needed, because k0s would
    // otherwise create a new cluster if this server lost its data.
    const address = target ?? spec.self.address
    return joinToken(spec.role, address, authority.text(spec), bootstrapToken(spec.role, secret, spec.made))
  }

  /**
   * Moves the kubelet's credentials aside if they are expired, belong to another CA, or point to this machine after its
   * demotion. A kubelet renews its certificate only while running, and k0s ignores the join token if `kubelet.conf`
   * exists, so a node that was off for too long could otherwise never rejoin.
   */
  const resetStaleKubelet = async (spec: KubernetesOrder): Promise<void> => {
    if (spec.clusterId === null) return
    const kubeletTarget = readKubeletCluster(paths.kubeletConfig)
    if (kubeletTarget === null) return

    const pointsToSelf = ['localhost', '127.0.0.1', '[::1]', spec.self.address].includes(
      hostOf(kubeletTarget.server),
    )
    const isStale = kubeletTarget.ca !== authority.text(spec) || (spec.role === 'agent' && pointsToSelf)
    const certificate = join(paths.kubeletPki, 'kubelet-client-current.pem')
    if (isStale || (await isExpired(certificate))) await setKubeletAside(paths)
  }

  return {
    paths,
    readData: () => readData(paths),
    setAside: (epoch) => setAside(paths, epoch),
    undoRestore: (spec) => undoRestore(paths, spec),
    aside: () => asideIn(paths),
    // Make containerd flush images to disk, so that they survive a power cut. k0s already flushes its own files.
    async repair(version) {
      const dropInDirectory = join(dirname(paths.config), 'containerd.d')
      if (releasesWith('containerd-2', version) === null)
        await writeSyncDropIn(paths.program, dropInDirectory, 3)
      else await rm(syncDropIn(dropInDirectory), { force: true })
      return []
    },
    sync: async () => undefined,
    check: async (spec, machine) => checkOrder(spec, machine),
    checkPorts: (spec) => checkPorts(spec),
    async writeFiles(spec, { machine, target, version }) {
      const token = joinTokenFor(spec, target)
      await resetStaleKubelet(spec)
      if (token !== null) await writeIfChanged(paths.joinToken, token)

      if (spec.role === 'agent') return
      await moveForeignAside(paths.config, (text) => text.startsWith(HEADER))
      await writeIfChanged(paths.config, k0sYaml(k0sClusterConfig(spec, { machine, version })))
    },
    restartFingerprint: (spec) => restartFingerprint(spec, paths, PATH),
    launch: (spec, { isNew, machine }) => ({
      role: spec.role,
      args: k0sArguments(spec, paths, isNew),
      extra: [],
      environment: withNoProxy(k0sEnvironment(spec, PATH), spec, machine),
    }),
    reset: (spec, _, resetContext) =>
      spec.backup === undefined
        ? forceNewK0sCluster(spec, paths, k0sEnvironment(spec, PATH), resetContext)
        : restoreBackup(spec, spec.backup, paths, PATH, resetContext),
    podNetworkState: () => ({
      rangeFile: '/etc/cni/net.d/10-kuberouter.conflist',
      interfaces: ['kube-bridge'],
      // kube-router marks its routes with protocol 17.
      routes: K0S_CIDRS['cluster-cidr'].map((range) => ['root', range, 'proto', '17']),
      bundledTools: join(paths.data, 'bin'),
    }),
    warnings: (spec, context) => k0sWarnings(spec, paths, context),
    // k0s never needs a restart to repair the pod network, because kube-router restores lost routes itself.
    isPodNetworkLost: () => false,
    sharedFiles(spec) {
      const path = authority.path(spec)
      return spec.clusterId === null || path === null ? [] : [{ sha256: spec.clusterId, path }]
    },
    isReachable: (address, role) =>
      isHttpsReachable(serverUrl(address, ...(role === 'server' ? [JOIN_PORT] : []))),
    observe: (spec) => clients.observe(spec),
    hasNode,
    hasFormerToken: () => false,
    // Rotating the token needs no restart, because nodes authenticate with certificates once they have joined.
    async renewToken(spec) {
      // Update the join token Secrets only if the API server is ready. A healthy etcd does not imply that: the API
      // server becomes ready seconds later, or never if its settings are invalid.
      const isApiReady = spec.role === 'server' && (await clients.api?.isHealthy('/readyz')) === true
      if (isApiReady && clients.api !== null) await ensureBootstrapSecrets(spec, clients.api)
      return true
    },
    async removeDepartedNodes(spec, observed, now) {
      const { api, etcd } = clients
      if (api === null) return []

      const localEtcd = etcd === null ? null : { client: etcd, url: urlOf('127.0.0.1', ETCD_CLIENT_PORT) }

      // Delete a removed controller's ControlNode and EtcdMember, because k0s does not
      // (k0s: docs/remove_controller.md).
      const deleteK0sObjects = (name: string): Promise<unknown> =>
        Promise.all(
          [
            `/apis/autopilot.k0sproject.io/v1beta2/controlnodes/${name}`,
            `/apis/etcd.k0sproject.io/v1beta1/etcdmembers/${name}`,
          ].map((path) => api.delete(path)),
        )

      return departedNodes.clear(spec, observed, { api, forget: deleteK0sObjects, etcd: localEtcd }, now)
    },
    syncLabels: async (spec, { nodes }) =>
      clients.api === null ? [] : syncLabelsAndTaints(spec, nodes, clients.api),
    promote: async (observed, memberAddress) =>
      clients.etcd !== null && promoteLearner(observed, clients.etcd, memberAddress),
    ensureSnapshot: (name, binary, path) => ensureBackup(name, binary.path, paths, path),
    async save(_, binary, directory, path) {
      const archive = await makeBackup(directory, binary.path, paths, path)
      return { path: archive, secrets: {}, version: binary.version, status: null }
    },
    checkBackup: () => undefined,
    exitProblem: (reason, exitStatus, failures, spec) =>
      kubernetesExitProblem(reason, exitStatus, failures, spec, paths),
    kubeletApi: (spec) => clients.kubelet(spec),
    currentApi: () => clients.api,
    adminCredentials: () => clients.admin(),
    close() {
      authority.stop()
      clients.close()
    },
  }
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
