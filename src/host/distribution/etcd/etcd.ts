/** Runs standalone etcd, for clusters that share a datastore but do not run Kubernetes. */
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type { Digest } from '../../../core/base/ids.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { DistributionSpec } from '../../../core/plan/specs.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { listQuarantined, quarantineDirectory, replaceDataDirectory } from '../data-directory.ts'
import {
  DatastoreError,
  etcdNotAnswering,
  forceNewClusterFailed,
  foreignData,
  noKubernetes,
  noQuorum,
  nothingToSave,
  snapshotNotSaved,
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
import { ETCD_STOP_GRACE_MS, EVICT_AFTER_MS } from '../timing.ts'
import {
  type EtcdBootstrap,
  type EtcdMemberConfig,
  etcdArguments,
  etcdUrl,
  isSameMember,
} from './arguments.ts'
import { connectEtcd, type EtcdClient } from './client.ts'
import { credentialPaths } from './credentials.ts'
import { dataDirectory, etcdDirectory, markerPath, readData } from './data.ts'
import { restoreSnapshot, snapshotStatus } from './etcdutl.ts'
import { exitProblem, exitReason } from './exit-problem.ts'
import { FORCE_NEW_CLUSTER, forceNewCluster } from './force-new-cluster.ts'
import {
  addAsLearner,
  findHealthyMember,
  flushCommitIndex,
  type JoiningMember,
  OrphanedMembers,
  promoteLocalLearner,
} from './membership.ts'
import { nodeOfMember, observeMembers } from './observe.ts'
import { diagnoseUnusableEtcd, ETCD_ENVIRONMENT, etcdVersion, findEtcdPid } from './process.ts'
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

type EtcdSpec = Extract<DistributionSpec, { kind: 'etcd' }>

export class EtcdBackend implements DatastoreBackend<EtcdSpec, EtcdMemberConfig> {
  readonly kind = 'etcd'
  readonly service: DetachedService
  readonly drainer: NodeDrainer
  readonly data: DatastoreBackend<EtcdSpec, EtcdMemberConfig>['data']
  readonly #options: EtcdOptions
  readonly #reconciler: ReconcilerHandle
  readonly #orphans = new OrphanedMembers()
  #connection: {
    readonly etcd: EtcdClient
    readonly self: EtcdSpec['self']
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
        log: this.#logPath,
        graceMs: ETCD_STOP_GRACE_MS,
        find: () => findEtcdPid(etcdBinary, etcdDirectory(directory)),
        exitReason,
        withoutEtcd: null,
        unusableBinaryError: diagnoseUnusableEtcd,
      },
      {
        ...reconciler.owner,
        exitProblem: (reason, exitStatus, failures) => {
          const { spec } = reconciler.loop
          const cluster = spec?.kind === 'etcd' ? spec : { self: { name: 'NAME' }, members: [] }
          return exitProblem(reason, exitStatus, failures, options, cluster)
        },
      },
    )
  }

  // --- Data directory ---

  readData(): DataState {
    return readData(this.#options.directory)
  }

  quarantineData(epoch: number): Promise<string> {
    return quarantineDirectory(this.data.path, epoch)
  }

  quarantinedPaths(): string[] {
    return listQuarantined(this.data.path)
  }

  /** Rebuilds the datastore with this server as its only member, from a backup or else from the local data. */
  async reset(spec: EtcdSpec): Promise<void> {
    if (spec.backup !== undefined) return this.#restore(spec, spec.backup)

    const { directory, etcdBinary } = this.#options
    await etcdVersion(etcdBinary)
    // Create the etcd client before starting etcd, because `#connect` also writes the certificates that etcd needs.
    await this.#connect(spec)

    const resetOptions = {
      data: { ...this.data, modifiedPath: this.data.path },
      dataDirectory: etcdDirectory(directory),
      binary: etcdBinary,
      args: etcdArguments(this.#memberConfig(spec), this.#restartBootstrap(spec)),
      environment: ETCD_ENVIRONMENT,
      log: this.#logPath,
      isAlone: async () => {
        const { memberState, hasQuorum, members } = await this.observe(spec)
        return memberState === 'voter' && hasQuorum && members.length === 1
      },
      toError: (reason: Parameters<typeof exitProblem>[0]) => {
        // With no exit status and no failures, only an exit with a known cause yields a problem.
        const knownProblem = exitProblem(reason, '', 0, this.#options, spec)
        return knownProblem === null ? forceNewClusterFailed(reason.text) : new DatastoreError(knownProblem)
      },
    }

    await forceNewCluster(spec, this.readData(), resetOptions, this.#reconciler)
    this.close()
  }

  async #restore(spec: EtcdSpec, backup: Digest): Promise<void> {
    const { directory, etcdBinary, peerPort } = this.#options
    const { loop, logEvent, stopService } = this.#reconciler
    const { isPresent, marker } = this.readData()
    // Replace only this datastore's own earlier data. `made` is the epoch in which the datastore was created.
    if (isPresent && !isEarlierEpoch(marker, spec, spec.made)) {
      throw foreignData(this.data.path, marker, spec)
    }

    const { path } = await readOpenedBackup(directory, backup)
    await stopService('a backup replaces its data')
    loop.throwIfSuperseded(spec)

    const { genesis, epoch, self } = spec
    const quarantinePath = await replaceDataDirectory(
      this.data.path,
      marker?.epoch ?? 0,
      async (partialPath) => {
        await restoreSnapshot(etcdBinary, path, {
          name: self.name,
          peerUrl: etcdUrl(self.address, peerPort),
          token: `${genesis}.${epoch}`,
          dataDirectory: join(partialPath, 'etcd'),
        })
        loop.throwIfSuperseded(spec)
        await writeMarker(join(partialPath, 'marker.json'), { genesis, epoch })
      },
    )

    if (quarantinePath !== null) logEvent('datastore.moved-aside', { path: quarantinePath })
    logEvent('datastore.restored', { epoch, backup })
  }

  // --- Startup ---

  prepare({ action }: EtcdSpec): boolean {
    const { release } = this.#options
    if (release === null || action === 'stop') return true

    const { loop } = this.#reconciler
    release.downloadIfMissing(() => loop.wake())

    const { problem } = release
    if (problem !== null && (action === 'reset' || !this.service.isRunning)) loop.addProblem(problem)
    return problem === null
  }

  async desired(spec: EtcdSpec): Promise<EtcdMemberConfig> {
    return this.#memberConfig(spec)
  }

  async restartReason(spec: EtcdSpec, config: EtcdMemberConfig): Promise<string | null> {
    const { args } = this.service
    const isSame = isSameMember(args, etcdArguments(config, this.#restartBootstrap(spec)))
    if (!isSame || args.includes(FORCE_NEW_CLUSTER)) return 'it runs with another name, address or port'

    // Restart etcd if the secret from which its CA is derived has changed, because etcd reads its CA only at startup.
    const hasSameSecret = this.#connection === null || isDeepStrictEqual(this.#connection.secret, spec.secret)
    return hasSameSecret ? null : 'the secret has changed'
  }

  async start(spec: EtcdSpec, config: EtcdMemberConfig): Promise<Launch> {
    const { etcdBinary, clientPort, peerPort } = this.#options
    this.#version = await etcdVersion(etcdBinary)
    await checkPortFree(config.address, peerPort)
    await checkPortFree(config.address, clientPort)

    const etcd = await this.#connect(spec)
    const { hasLog } = this.readData()
    const otherPeerUrls =
      spec.action === 'join' && !hasLog ? await addAsLearner(etcd, this.#joiningMember(spec)) : []
    this.#reconciler.loop.throwIfSuperseded(spec)

    const state = spec.action === 'initialise' && !hasLog ? 'new' : 'existing'
    const args = etcdArguments(config, { ...this.#restartBootstrap(spec), state, otherPeerUrls })
    return { role: 'server', binary: etcdBinary, args, oneTimeArgs: [], environment: ETCD_ENVIRONMENT }
  }

  // --- Monitoring and membership ---

  async observe(spec: EtcdSpec): Promise<ClusterObservation> {
    const { self, members, gone, evict } = spec
    const { clientPort } = this.#options
    const knownMembers = [self, ...members]
    const observed = await observeMembers(await this.#connect(spec), {
      localUrl: etcdUrl(self.address, clientPort),
      address: self.address,
      clientPort,
      otherAddresses: members.map(({ address }) => address),
      nodeOf: (member) => nodeOfMember(member, member.name || null, knownMembers, [...gone, ...evict]),
    })
    this.#version = observed.version ?? this.#version

    // A datastore over its quota counts as unhealthy: it serves reads, but rejects writes.
    const observedMembers = observed.members.map((member) => ({
      ...member,
      isHealthy: member.isHealthy && !observed.isFull,
    }))
    return { ...NOTHING_OBSERVED, ...observed, members: observedMembers }
  }

  wrongCluster(spec: EtcdSpec, reportedId: string, recordedId: string): DatastoreError {
    return wrongCluster(reportedId, recordedId, spec)
  }

  async promote(spec: EtcdSpec, _config: EtcdMemberConfig, observed: ClusterObservation): Promise<boolean> {
    const etcd = await this.#connect(spec)
    const { url } = await findHealthyMember(etcd, this.#joiningMember(spec))
    const isPromoted = await promoteLocalLearner(etcd, url, observed)
    if (isPromoted) await flushCommitIndex(etcd, url)
    return isPromoted
  }

  async stopReason(spec: EtcdSpec, _config: EtcdMemberConfig, observed: ClusterObservation): Promise<null> {
    // Report why etcd last exited until etcd works again. A member that is still joining counts as working as soon as
    // it responds.
    const isJoining = spec.action === 'join' && observed.memberState !== 'unknown'
    if (!isJoining && !this.isJoined(spec, observed)) this.#reconciler.loop.addProblem(this.service.failure)
    return null
  }

  isJoined(_spec: EtcdSpec, { memberState, hasQuorum }: ClusterObservation): boolean {
    return memberState === 'voter' && hasQuorum
  }

  async maintain(spec: EtcdSpec, _config: EtcdMemberConfig, observed: ClusterObservation): Promise<boolean> {
    const { self, members, gone, evict } = spec
    const client = await this.#connect(spec)
    const url = etcdUrl(self.address, this.#options.clientPort)

    // `evict` lists by name the etcd learners to remove. A learner that never started has no name to match, so remove
    // all unnamed learners whenever the list is not empty.
    const unstartedMs = evict.length > 0 ? EVICT_AFTER_MS : null
    const delays = { removalMs: 0, evictMs: EVICT_AFTER_MS, unstartedMs }
    const plan = { knownMembers: [self, ...members], gone, evict }

    const now = performance.now()
    const removed = await this.#orphans.remove(observed, plan, delays, { client, url }, now)
    for (const { event, name } of removed) this.#reconciler.logEvent(event, { member: name })
    if (removed.length > 0) await flushCommitIndex(client, url)

    return evict.length > 0 && observed.members.some(({ isLearner }) => isLearner)
  }

  /** Forgets the cached version when etcd exits, because another version may be installed before the next start. */
  onExit(): void {
    this.#version = null
    this.close()
  }

  close(): void {
    this.#connection?.etcd.close()
    this.#connection = null
  }

  // --- Status reporting ---

  isHealthy(spec: EtcdSpec, observed: ClusterObservation): boolean {
    const isExpected = spec.clusterId === null || spec.clusterId === observed.clusterId
    return this.isJoined(spec, observed) && !observed.isFull && isExpected
  }

  isReady(spec: EtcdSpec, observed: ClusterObservation): boolean {
    return this.isHealthy(spec, observed)
  }

  version(): string | null {
    return this.#version
  }

  readinessProblems(
    _spec: EtcdSpec,
    observed: ClusterObservation,
    displayedProblems: readonly HostProblem[],
  ): HostProblem[] {
    const { memberState, isFull, hasQuorum, members } = observed
    const quotaProblems = isFull ? [spaceAlarm('etcd')] : []
    if (!this.service.isRunning || displayedProblems.length > 0) return quotaProblems

    if (memberState === 'unknown') return [etcdNotAnswering()]
    if (memberState === 'learner' || hasQuorum) return quotaProblems
    return [...quotaProblems, noQuorum(members.filter(({ isHealthy }) => !isHealthy).map(({ node }) => node))]
  }

  // --- API requests ---

  async kubeconfig(spec: EtcdSpec | null): Promise<never> {
    const { clientPort } = this.#options
    throw noKubernetes(
      `https://${spec?.self.address ?? 'ADDRESS'}:${clientPort}`,
      credentialPaths(this.#keyDirectory),
    )
  }

  async save({ action, self }: EtcdSpec, directory: string): Promise<DatastoreSnapshot> {
    const { etcdBinary, clientPort } = this.#options
    const { ca, client } = credentialPaths(this.#keyDirectory)
    const credentials = await readCredentials(ca, client, client)
    if (credentials === null || action !== 'run') throw nothingToSave()

    const path = join(directory, 'snapshot')
    await saveSnapshot(etcdUrl(self.address, clientPort), credentials, path).catch((error: Error) => {
      throw snapshotNotSaved(error.message)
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
  async #connect({ self, secret }: EtcdSpec): Promise<EtcdClient> {
    if (
      this.#connection !== null &&
      isDeepStrictEqual([this.#connection.self, this.#connection.secret], [self, secret])
    ) {
      return this.#connection.etcd
    }

    this.close()
    const { issueCredentials } = await import('./pki.ts')
    const etcd = connectEtcd(await issueCredentials(this.#keyDirectory, secret, self))
    this.#connection = { etcd, self, secret }
    return etcd
  }

  get #keyDirectory(): string {
    return join(this.#options.runDirectory, 'etcd')
  }

  get #logPath(): string {
    return join(this.#options.directory, 'etcd.log')
  }

  #memberConfig({ self: { name, address }, heartbeatMs }: EtcdSpec): EtcdMemberConfig {
    const { clientPort, peerPort, directory } = this.#options
    const credentials = credentialPaths(this.#keyDirectory)
    return {
      name,
      address,
      clientPort,
      peerPort,
      heartbeatMs,
      dataDirectory: etcdDirectory(directory),
      credentials,
    }
  }

  /** Returns the bootstrap settings for a member that restarts with existing data. */
  #restartBootstrap({ genesis, epoch }: EtcdSpec): EtcdBootstrap {
    return { state: 'existing', otherPeerUrls: [], token: `${genesis}.${epoch}` }
  }

  #joiningMember({ self, clusterId, members }: EtcdSpec): JoiningMember {
    const { clientPort, peerPort } = this.#options
    return {
      name: self.name,
      peerUrl: etcdUrl(self.address, peerPort),
      clusterId,
      members: members.map(({ name, address }) => ({ name, clientUrl: etcdUrl(address, clientPort) })),
    }
  }
}
