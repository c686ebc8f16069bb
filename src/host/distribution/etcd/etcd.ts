/** Runs standalone etcd, for clusters that share a datastore but do not run Kubernetes. */
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type { Digest } from '../../../core/base/ids.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { DistributionOrder } from '../../../core/plan/orders.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { asideOf, moveAside, replaceData } from '../data-directory.ts'
import {
  DatastoreError,
  forceNewClusterFailed,
  foreignData,
  noKubernetes,
  noQuorum,
  notAnswering,
  nothingToSave,
  notSaved,
  spaceAlarm,
  wrongCluster,
} from '../datastore-problems.ts'
import { checkPortFree } from '../free-port.ts'
import { readCredentials } from '../kubernetes/observe-etcd.ts'
import { type DataState, isEarlierEpoch, writeMarker } from '../marker.ts'
import { type NodeDrainer, noDrainer } from '../node-drainer.ts'
import { type DatastoreSnapshot, type OpenedBackup, readOpenedBackup } from '../opened-backup.ts'
import type { DatastoreBackend, ReconcilerHandle } from '../reconciler/backend.ts'
import { type ClusterObservation, NOTHING_OBSERVED } from '../reconciler/observation.ts'
import { type DetachedService, detachedService } from '../service/detached-service.ts'
import type { Launch } from '../service/service.ts'
import { END_GRACE_MS, EVICT_AFTER_MS } from '../timing.ts'
import { type EtcdBootstrap, type EtcdMemberConfig, etcdArguments, isSameMember, urlOf } from './arguments.ts'
import { connectEtcd, type EtcdClient } from './client.ts'
import { credentialPaths } from './credentials.ts'
import { dataDirectory, etcdDirectory, markerPath, readData } from './data.ts'
import { restoreSnapshot, snapshotStatus } from './etcdutl.ts'
import { exitProblem, exitReason } from './exit-problem.ts'
import { FORCE_NEW_CLUSTER, forceNewCluster } from './force-new-cluster.ts'
import {
  addAsLearner,
  flushCommitIndex,
  healthyMember,
  type JoiningMember,
  OrphanedMembers,
  promote,
} from './membership.ts'
import { nodeOfMember, observeMembers } from './observe.ts'
import { ETCD_ENVIRONMENT, etcdVersion, findEtcd, whyUnusable } from './process.ts'
import type { EtcdRelease } from './release.ts'
import { saveSnapshot } from './snapshot.ts'

export interface EtcdOptions {
  readonly directory: string
  readonly runDirectory: string
  readonly etcdBinary: string
  /** The etcd release to download, or null if the operator installs etcd. */
  readonly release: EtcdRelease | null
  readonly clientPort: number
  readonly peerPort: number
  readonly log: WriteLog
}

type EtcdOrder = Extract<DistributionOrder, { kind: 'etcd' }>

export class EtcdBackend implements DatastoreBackend<EtcdOrder, EtcdMemberConfig> {
  readonly kind = 'etcd'
  readonly service: DetachedService
  readonly drainer: NodeDrainer
  readonly data: DatastoreBackend<EtcdOrder, EtcdMemberConfig>['data']
  readonly #options: EtcdOptions
  readonly #reconciler: ReconcilerHandle
  readonly #orphans = new OrphanedMembers()
  #opened: {
    readonly etcd: EtcdClient
    readonly self: EtcdOrder['self']
    readonly secret: Uint8Array
  } | null = null
  #version: string | null = null

  constructor(options: EtcdOptions, reconciler: ReconcilerHandle) {
    const { directory, etcdBinary } = options
    this.#options = options
    this.#reconciler = reconciler
    this.drainer = noDrainer('an etcd member cannot move to another machine', options.log)
    this.data = {
      path: dataDirectory(directory),
      markerPath: markerPath(directory),
      etcd: etcdDirectory(directory),
    }
    this.service = detachedService(
      {
        log: this.#log,
        graceMs: END_GRACE_MS,
        find: () => findEtcd(etcdBinary, etcdDirectory(directory)),
        exitReason,
        withoutEtcd: null,
        unusable: whyUnusable,
      },
      {
        ...reconciler.owner,
        exitProblem: (reason, how, failures) => {
          const { order } = reconciler.loop
          const cluster = order?.kind === 'etcd' ? order : { self: { name: 'NAME' }, members: [] }
          return exitProblem(reason, how, failures, options, cluster)
        },
      },
    )
  }

  // --- Data directory ---

  readData(): DataState {
    return readData(this.#options.directory)
  }

  setAside(epoch: number): Promise<string> {
    return moveAside(this.data.path, epoch)
  }

  aside(): string[] {
    return asideOf(this.data.path)
  }

  async reset(order: EtcdOrder): Promise<void> {
    if (order.backup !== undefined) return this.#restore(order, order.backup)
    const { directory, etcdBinary } = this.#options
    await etcdVersion(etcdBinary)
    // Create the etcd client before starting etcd, because `#connect` also writes the certificates that etcd needs.
    await this.#connect(order)
    const etcd = {
      data: { ...this.data, changed: this.data.path },
      dataDirectory: etcdDirectory(directory),
      binary: etcdBinary,
      args: etcdArguments(this.#config(order), this.#bootstrap(order)),
      environment: ETCD_ENVIRONMENT,
      log: this.#log,
      isAlone: async () => {
        const { memberState, hasQuorum, members } = await this.observe(order)
        return memberState === 'voter' && hasQuorum && members.length === 1
      },
      failed: (reason: Parameters<typeof exitProblem>[0]) => {
        const known = exitProblem(reason, '', 0, this.#options, order)
        return known === null ? forceNewClusterFailed(reason.text) : new DatastoreError(known)
      },
    }
    await forceNewCluster(order, this.readData(), etcd, this.#reconciler)
    this.close()
  }

  async #restore(order: EtcdOrder, backup: Digest): Promise<void> {
    const { directory, etcdBinary, peerPort } = this.#options
    const { loop, note, end } = this.#reconciler
    const { isPresent, marker } = this.readData()
    if (isPresent && !isEarlierEpoch(marker, order, order.made)) {
      throw foreignData(this.data.path, marker, order)
    }
    const { path } = await readOpenedBackup(directory, backup)
    await end('a backup replaces its data')
    loop.throwIfSuperseded(order)
    const { genesis, epoch, self } = order
    const aside = await replaceData(this.data.path, marker?.epoch ?? 0, async (part) => {
      await restoreSnapshot(etcdBinary, path, {
        name: self.name,
        peerUrl: urlOf(self.address, peerPort),
        token: `${genesis}.${epoch}`,
        dataDirectory: join(part, 'etcd'),
      })
      loop.throwIfSuperseded(order)
      await writeMarker(join(part, 'marker.json'), { genesis, epoch })
    })
    if (aside !== null) note('datastore.moved-aside', { path: aside })
    note('datastore.restored', { epoch, backup })
  }

  // --- Startup ---

  prepare({ action }: EtcdOrder): boolean {
    const { release } = this.#options
    if (release === null || action === 'stop') return true
    const { loop } = this.#reconciler
    release.want(() => loop.wake())
    const { problem } = release
    if (problem !== null && (action === 'reset' || !this.service.isRunning)) loop.addProblem(problem)
    return problem === null
  }

  async desired(order: EtcdOrder): Promise<EtcdMemberConfig> {
    return this.#config(order)
  }

  async whyRestart(order: EtcdOrder, config: EtcdMemberConfig): Promise<string | null> {
    const { args } = this.service
    const isSame = isSameMember(args, etcdArguments(config, this.#bootstrap(order)))
    if (!isSame || args.includes(FORCE_NEW_CLUSTER)) return 'it runs with another name, address or port'
    // Restart etcd if the secret from which its CA is derived has changed, because etcd reads its CA only at startup.
    const hasSecret = this.#opened === null || isDeepStrictEqual(this.#opened.secret, order.secret)
    return hasSecret ? null : 'the secret has changed'
  }

  async start(order: EtcdOrder, config: EtcdMemberConfig): Promise<Launch> {
    const { etcdBinary, clientPort, peerPort } = this.#options
    this.#version = await etcdVersion(etcdBinary)
    await checkPortFree(config.address, peerPort)
    await checkPortFree(config.address, clientPort)
    const etcd = await this.#connect(order)
    const { hasLog } = this.readData()
    const others = order.action === 'join' && !hasLog ? await addAsLearner(etcd, this.#joining(order)) : []
    this.#reconciler.loop.throwIfSuperseded(order)
    const state = order.action === 'initialise' && !hasLog ? 'new' : 'existing'
    const args = etcdArguments(config, { ...this.#bootstrap(order), state, others })
    return { role: 'server', binary: etcdBinary, args, extra: [], environment: ETCD_ENVIRONMENT }
  }

  // --- Monitoring and membership ---

  async observe(order: EtcdOrder): Promise<ClusterObservation> {
    const { self, members, gone, evict } = order
    const { clientPort } = this.#options
    const known = [self, ...members]
    const seen = await observeMembers(await this.#connect(order), {
      own: urlOf(self.address, clientPort),
      address: self.address,
      clientPort,
      others: members.map(({ address }) => address),
      nodeOf: (member) => nodeOfMember(member, member.name || null, known, [...gone, ...evict]),
    })
    this.#version = seen.version ?? this.#version
    // A datastore over its quota counts as unhealthy: it serves reads, but rejects writes.
    const healthy = seen.members.map((each) => ({ ...each, isHealthy: each.isHealthy && !seen.isFull }))
    return { ...NOTHING_OBSERVED, ...seen, members: healthy }
  }

  wrongCluster(order: EtcdOrder, found: string, recorded: string): DatastoreError {
    return wrongCluster(found, recorded, order)
  }

  async promote(order: EtcdOrder, _config: EtcdMemberConfig, observed: ClusterObservation): Promise<boolean> {
    const etcd = await this.#connect(order)
    const { url } = await healthyMember(etcd, this.#joining(order))
    const isPromoted = await promote(etcd, url, observed)
    if (isPromoted) await flushCommitIndex(etcd, url)
    return isPromoted
  }

  async whyEnd(order: EtcdOrder, _config: EtcdMemberConfig, observed: ClusterObservation): Promise<null> {
    // Report why etcd last exited until etcd works again. A member that is still joining counts as working as soon as
    // it responds.
    const isJoining = order.action === 'join' && observed.memberState !== 'unknown'
    if (!isJoining && !this.isJoined(order, observed)) this.#reconciler.loop.addProblem(this.service.failure)
    return null
  }

  isJoined(_order: EtcdOrder, { memberState, hasQuorum }: ClusterObservation): boolean {
    return memberState === 'voter' && hasQuorum
  }

  async maintain(
    order: EtcdOrder,
    _config: EtcdMemberConfig,
    observed: ClusterObservation,
  ): Promise<boolean> {
    const { self, members, gone, evict } = order
    const client = await this.#connect(order)
    const url = urlOf(self.address, this.#options.clientPort)
    // `evict` lists by name the etcd learners to remove. A learner that never started has no name to match, so remove
    // all unnamed learners whenever the list is not empty.
    const unstartedMs = evict.length > 0 ? EVICT_AFTER_MS : null
    const delays = { removalMs: 0, evictMs: EVICT_AFTER_MS, unstartedMs }
    const plan = { known: [self, ...members], gone, evict }
    const now = performance.now()
    const removed = await this.#orphans.remove(observed, plan, delays, { client, url }, now)
    for (const { event, name } of removed) this.#reconciler.note(event, { member: name })
    if (removed.length > 0) await flushCommitIndex(client, url)
    return evict.length > 0 && observed.members.some(({ isLearner }) => isLearner)
  }

  /** Forgets the cached version when etcd exits, because another version may be installed before the next start. */
  onExit(): void {
    this.#version = null
    this.close()
  }

  close(): void {
    this.#opened?.etcd.close()
    this.#opened = null
  }

  // --- Status reporting ---

  isHealthy(order: EtcdOrder, observed: ClusterObservation): boolean {
    const isExpected = order.clusterId === null || order.clusterId === observed.clusterId
    return this.isJoined(order, observed) && !observed.isFull && isExpected
  }

  isReady(order: EtcdOrder, observed: ClusterObservation): boolean {
    return this.isHealthy(order, observed)
  }

  version(): string | null {
    return this.#version
  }

  readinessProblems(
    _order: EtcdOrder,
    observed: ClusterObservation,
    shown: readonly HostProblem[],
  ): HostProblem[] {
    const { memberState, isFull, hasQuorum, members } = observed
    const full = isFull ? [spaceAlarm('etcd')] : []
    if (!this.service.isRunning || shown.length > 0) return full
    if (memberState === 'unknown') return [notAnswering()]
    if (memberState === 'learner' || hasQuorum) return full
    return [...full, noQuorum(members.filter(({ isHealthy }) => !isHealthy).map(({ node }) => node))]
  }

  // --- API requests ---

  async kubeconfig(order: EtcdOrder | null): Promise<never> {
    const { clientPort } = this.#options
    throw noKubernetes(
      `https://${order?.self.address ?? 'ADDRESS'}:${clientPort}`,
      credentialPaths(this.#keyDirectory),
    )
  }

  async save({ action, self }: EtcdOrder, directory: string): Promise<DatastoreSnapshot> {
    const { etcdBinary, clientPort } = this.#options
    const { ca, client } = credentialPaths(this.#keyDirectory)
    const keys = await readCredentials(ca, client, client)
    if (keys === null || action !== 'run') throw nothingToSave()
    const path = join(directory, 'snapshot')
    await saveSnapshot(urlOf(self.address, clientPort), keys, path).catch((error: Error) => {
      throw notSaved(error.message)
    })
    const status = await snapshotStatus(etcdBinary, path).catch(() => null)
    return { path, secrets: {}, version: this.#version, status }
  }

  async checkBackup({ path }: OpenedBackup): Promise<void> {
    await snapshotStatus(this.#options.etcdBinary, path)
  }

  stop(): void {
    this.#options.release?.stop()
  }

  /**
   * Returns the cached etcd client. If there is none, or the member or the secret has changed, issues new certificates
   * and creates a new client.
   */
  async #connect({ self, secret }: EtcdOrder): Promise<EtcdClient> {
    if (
      this.#opened !== null &&
      isDeepStrictEqual([this.#opened.self, this.#opened.secret], [self, secret])
    ) {
      return this.#opened.etcd
    }
    this.close()
    const { issueCredentials } = await import('./pki.ts')
    const etcd = connectEtcd(await issueCredentials(this.#keyDirectory, secret, self))
    this.#opened = { etcd, self, secret }
    return etcd
  }

  get #keyDirectory(): string {
    return join(this.#options.runDirectory, 'etcd')
  }

  get #log(): string {
    return join(this.#options.directory, 'etcd.log')
  }

  #config({ self: { name, address }, heartbeatMs }: EtcdOrder): EtcdMemberConfig {
    const { clientPort, peerPort, directory } = this.#options
    const keys = credentialPaths(this.#keyDirectory)
    return {
      name,
      address,
      clientPort,
      peerPort,
      heartbeatMs,
      dataDirectory: etcdDirectory(directory),
      credentials: keys,
    }
  }

  /** Returns the bootstrap settings for a member that restarts with existing data. */
  #bootstrap({ genesis, epoch }: EtcdOrder): EtcdBootstrap {
    return { state: 'existing', others: [], token: `${genesis}.${epoch}` }
  }

  #joining({ self, clusterId, members }: EtcdOrder): JoiningMember {
    const { clientPort, peerPort } = this.#options
    return {
      name: self.name,
      peerUrl: urlOf(self.address, peerPort),
      clusterId,
      members: members.map(({ name, address }) => ({ name, clientUrl: urlOf(address, clientPort) })),
    }
  }
}
