/** Implements the k3s-specific part of the Kubernetes backend. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { KubernetesOrder } from '../../../core/plan/orders.ts'
import { iptablesBackEnds } from '../../base/system/kernel-modules.ts'
import { asideOf, moveAside } from '../data-directory.ts'
import { nothingToSave, notSaved } from '../datastore-problems.ts'
import { urlOf } from '../etcd/arguments.ts'
import { removeStaleLearner } from '../etcd/membership.ts'
import { saveSnapshot } from '../etcd/snapshot.ts'
import type { KubernetesNode } from '../kubernetes/api.ts'
import type { Distro, StartContext } from '../kubernetes/distro.ts'
import { readIfExists } from '../kubernetes/managed-files.ts'
import { DepartedNodes } from '../kubernetes/nodes/departed-nodes.ts'
import { setExternalIp, syncLabelsAndTaints } from '../kubernetes/nodes/sync-labels.ts'
import { ETCD_CLIENT_PORT, PATH, type PathOptions, serverUrl } from '../kubernetes/paths.ts'
import { kubernetesExitProblem } from '../kubernetes/problems/exit-problem.ts'
import { formerTokenHere, noEndpoint } from '../kubernetes/problems/kubernetes-problems.ts'
import { isTokenError, STILL_RUNS } from '../kubernetes/problems/output-errors.ts'
import { noTokenInBackup } from '../kubernetes/problems/restore-problems.ts'
import { podsCutOff } from '../kubernetes/problems/warnings.ts'
import { promoteLearner } from '../kubernetes/promote-learner.ts'
import { withNoProxy } from '../kubernetes/start/no-proxy.ts'
import { EVICT_AFTER_MS, MEMBER_REMOVAL_MS } from '../timing.ts'
import {
  externalIpIn,
  type K3sConfig,
  k3sArguments,
  k3sConfig,
  k3sEnvironment,
  restartFingerprint,
} from './arguments.ts'
import { K3sClients, kubeletApi } from './clients.ts'
import { resetDatastore, SERVER_PASSWORD } from './cluster-reset.ts'
import { writeFiles, writtenEndpoint } from './config-files.ts'
import { ensureNodePassword, syncCredentials } from './credentials.ts'
import { readData } from './data.ts'
import { reissueServingCertificate } from './future-certificates.ts'
import { PodNameServers } from './name-servers.ts'
import { setInternalIp } from './node-address.ts'
import { apiCredentials, etcdCredentials } from './observe.ts'
import { k3sPaths } from './paths.ts'
import { flannelState, PodNetwork, readFlannelBackend } from './pod-network.ts'
import { K3S } from './program.ts'
import { repair } from './repair.ts'
import {
  checkTokenCanChange,
  finishRestore,
  hasFormerToken,
  isRestoreUnfinished,
  tryOtherToken,
} from './restored-token.ts'
import { ensureSnapshot } from './snapshot.ts'
import { checkOrder, checkPorts, lacksEndpoint } from './start-checks.ts'
import { StrandedPods } from './stranded-pods.ts'
import { answersPing, deleteNodePassword } from './supervisor-api.ts'
import { ensureNewToken } from './token-rotation.ts'
import { passwordOf, serverPassword } from './tokens.ts'
import { isFlagSet } from './user-flags.ts'
import { k3sWarnings } from './warnings.ts'

export interface K3sOptions extends PathOptions {
  readonly externalDatastore: () => string | null
}

export function k3sDistro(options: K3sOptions): Distro {
  const { root, externalDatastore } = options
  const paths = k3sPaths(options)

  // While the file with the URL is missing, a server that has joined keeps the URL that it was started with.
  const datastoreEndpoint = ({ action }: KubernetesOrder): string | null =>
    externalDatastore() ?? (action === 'run' ? writtenEndpoint(paths) : null)

  const clients = new K3sClients(paths)
  const departedNodes = new DepartedNodes({
    // k3s itself removes the etcd member of a deleted Node, and a learner that has not started after five minutes.
    removalMs: MEMBER_REMOVAL_MS,
    evictMs: EVICT_AFTER_MS,
    unstartedMs: null,
  })

  const buildConfig = (spec: KubernetesOrder, context: StartContext): K3sConfig =>
    k3sConfig(spec, { ...context, paths, endpoint: datastoreEndpoint(spec), isRooted: root !== '/' })

  const podNetwork = new PodNetwork()
  const strandedPods = new StrandedPods(root)
  const nameServers = new PodNameServers(root, paths.agent)
  let config: K3sConfig | null = null

  const updateExternalIp = async (
    { role, settings }: KubernetesOrder,
    self: KubernetesNode | null,
  ): Promise<void> => {
    const api = clients.current?.api ?? null
    const isSetByUser = isFlagSet(settings[role].args, 'node-external-ip')
    if (api === null || self === null || config === null || isSetByUser) return
    // Ignore a failure to update the Node's external IP, because the next poll retries.
    await setExternalIp(self, externalIpIn(config), api).catch(() => false)
  }

  const correctInternalIp = async (
    { self: { address } }: KubernetesOrder,
    self: KubernetesNode | null,
  ): Promise<void> => {
    const api = clients.current?.api ?? null
    if (api !== null && self !== null) await setInternalIp(self, address, api).catch(() => false)
  }

  return {
    paths,
    readData: () => readData(paths),
    setAside: (epoch) => moveAside(paths.server, epoch),
    // k3s needs no rollback after an interrupted restore, because muster recognises the partly restored data as
    // obsolete and moves it to a backup directory.
    undoRestore: async () => false,
    aside: () => asideOf(paths.server),
    repair: () => repair(paths),
    sync: () => syncCredentials(paths),
    check: (spec, machine) => checkOrder(spec, machine, paths, datastoreEndpoint(spec)),
    checkPorts,
    async writeFiles(spec, context) {
      config = buildConfig(spec, context)
      // Keep the files of a running k3s, because the service manager may restart k3s with them.
      if (!lacksEndpoint(spec, datastoreEndpoint(spec))) await writeFiles(spec, config, paths, context)
    },
    restartFingerprint: (spec, context) =>
      restartFingerprint(spec, buildConfig(spec, context), k3sEnvironment(spec, PATH)),
    createAuthorities: async () => (await import('./authorities.ts')).createAuthorities(paths),
    launch: (spec, { isNew, machine }) => ({
      role: spec.role,
      args: k3sArguments(spec, paths, []),
      extra: isNew ? ['--cluster-init'] : [],
      environment: {
        ...iptablesMode(root),
        ...withNoProxy(k3sEnvironment(spec, PATH), spec, machine),
        ...K3S.environment(paths),
      },
    }),
    reset: (spec, context, resetContext) =>
      resetDatastore(spec, buildConfig(spec, context), context, paths, resetContext),
    podNetworkState: (spec, machine) => flannelState(spec.settings, machine.interface, paths.data),
    async warnings(spec, { version, machine }) {
      // Ignore flannel's configuration file if flannel is disabled, because the file survives a switch to another CNI.
      const backend = spec.settings.flannel === 'none' ? null : readFlannelBackend(paths.agent)
      podNetwork.check(backend, machine.interface, performance.now())

      const warnings = await k3sWarnings(spec, paths, version)
      if (lacksEndpoint(spec, externalDatastore())) {
        warnings.push({ ...noEndpoint('k3s').problem, severity: 'warning' })
      }

      // Do not restart a server automatically to repair its pod network. Several servers may be affected at once, and
      // restarting them together could break the etcd quorum.
      const needsManualRestart = podNetwork.isLost && spec.role === 'server'
      return needsManualRestart ? [...warnings, podsCutOff(K3S.services.server)] : warnings
    },
    isPodNetworkLost: () => podNetwork.isLost,
    restartStrandedPods: () => strandedPods.restart(),
    // Unlike with k0s, muster need not distribute the CA certificate, because joining nodes download it from k3s.
    sharedFiles: () => [],
    isReachable: (address) => answersPing(serverUrl(address)),
    async observe(spec) {
      // Save the password of a k3s that an earlier release has started. After a failure, the next poll retries.
      if (!existsSync(paths.savedNodePassword)) await ensureNodePassword(paths).catch(() => undefined)

      const observed = await clients.observe(spec)
      if (spec.role === 'server') await reissueServingCertificate(paths)

      await correctInternalIp(spec, observed.self)
      await updateExternalIp(spec, observed.self)

      const api = observed.self?.ready === true ? (clients.current?.api ?? null) : null
      // Ignore a failure to update the pods' DNS servers, because the next poll retries.
      await nameServers.follow(spec.self.name, api).catch(() => undefined)

      if (!isRestoreUnfinished(paths, spec)) return observed
      // Report no cluster ID until the restore is complete, because a reported ID tells the other nodes to join. k3s
      // may still expect the old join token from the backup, and would reject them.
      return { ...observed, clusterId: null, hasQuorum: observed.hasQuorum && observed.apiReady }
    },
    hasNode: ({ role, settings }) => role === 'agent' || !isFlagSet(settings.server.args, 'disable-agent'),
    hasFormerToken: (spec) => spec !== null && hasFormerToken(paths, spec),
    async renewToken(spec) {
      const { api } = await clients.connect(spec)
      return api !== null && (await finishRestore(spec, api, paths)) && (await ensureNewToken(spec, api))
    },
    async removeDepartedNodes(spec, observed, now) {
      const { api, etcd } = clients.current ?? { api: null, etcd: null }
      if (api === null) return []

      const localEtcd = etcd === null ? null : { client: etcd, url: urlOf('127.0.0.1', ETCD_CLIENT_PORT) }
      const deletePassword = (name: string): Promise<boolean> => deleteNodePassword(api, name)
      return departedNodes.clear(spec, observed, { api, forget: deletePassword, etcd: localEtcd }, now)
    },
    async syncLabels(spec, { nodes }) {
      const api = clients.current?.api ?? null
      return api === null ? [] : syncLabelsAndTaints(spec, nodes, api)
    },
    async promote(observed, voterAddress) {
      const etcd = clients.current?.etcd ?? null
      return etcd !== null && promoteLearner(observed, etcd, voterAddress)
    },
    // k3s rejects this server's name as a duplicate while the old learner exists, and never removes that learner. The
    // etcd credentials are missing until k3s has tried to join once.
    async removeStaleLearner(spec, voterAddress) {
      const { etcd } = await clients.connect(spec)
      return (
        etcd !== null && removeStaleLearner(etcd, urlOf(voterAddress, ETCD_CLIENT_PORT), spec.self.address)
      )
    },
    ensureSnapshot: (name, binary, searchPath) => ensureSnapshot(name, binary.path, paths, searchPath),
    async save(spec, { version }, directory) {
      const token = await readIfExists(paths.serverToken)
      const credentials = await etcdCredentials(paths)
      if (token === null || credentials === null) throw nothingToSave()

      // Refuse to back up if this server's k3s token may be outdated by a rotation. The backup stores the token, and a
      // restore could not decrypt the datastore's CA keys with an outdated token.
      const hasNewestToken =
        spec.renews && spec.secret !== null && passwordOf(token) === serverPassword(spec.secret, spec.made)
      if (!hasNewestToken) throw formerTokenHere()

      const path = join(directory, 'snapshot')
      await saveSnapshot(urlOf('127.0.0.1', ETCD_CLIENT_PORT), credentials, path).catch((error: Error) => {
        throw notSaved(error.message)
      })
      const secrets = { [SERVER_PASSWORD]: passwordOf(token) }
      return { path, secrets, version, status: null }
    },
    checkBackup({ secrets }) {
      const password = secrets[SERVER_PASSWORD]
      if (password === undefined) throw noTokenInBackup('k3s')
      checkTokenCanChange(paths, password)
    },
    exitProblem(reason, exitStatus, failures, spec) {
      if (spec !== null && exitStatus !== STILL_RUNS && isTokenError(reason)) tryOtherToken(paths, spec)
      return kubernetesExitProblem(reason, exitStatus, failures, spec, paths)
    },
    kubeletApi: ({ role }) => kubeletApi(paths, role),
    currentApi: () => clients.current?.api ?? null,
    adminCredentials: () => apiCredentials(paths, 'server'),
    close() {
      clients.close()
      podNetwork.forget()
    },
  }
}

/** Selects the kernel's only iptables back end. k3s' bundled iptables would guess by the distribution's name. */
function iptablesMode(root: string): Record<string, string> {
  const [firstBackEnd, secondBackEnd] = iptablesBackEnds(root)
  return firstBackEnd !== undefined && secondBackEnd === undefined ? { IPTABLES_MODE: firstBackEnd } : {}
}
