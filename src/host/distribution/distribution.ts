/**
 * Runs the distribution that the plan specifies (k3s, k0s, etcd or none), regardless of the local configuration file.
 * With kind `none`, the running program is stopped and its data is kept.
 */
import { resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type DistributionKind, isKubernetes, type KubernetesKind } from '../../core/base/settings.ts'
import type { DistributionFacts, DistributionOrder } from '../../core/plan/orders.ts'
import type { OnBug } from '../../core/status/guard.ts'
import type { WriteLog } from '../base/log/log.ts'
import { meshOnlyCluster } from './datastore-problems.ts'
import { EtcdBackend } from './etcd/etcd.ts'
import { type EtcdArchives, EtcdRelease } from './etcd/release.ts'
import { k0sDistro } from './k0s/k0s.ts'
import { k3sDistro } from './k3s/k3s.ts'
import { CertificateRenewal } from './kubernetes/certificates/renewal.ts'
import { KubernetesBackend, type KubernetesOptions } from './kubernetes/kubernetes.ts'
import { DEFAULT_DATA_DIRECTORY } from './kubernetes/paths.ts'
import { ownArchitecture } from './kubernetes/program/elf.ts'
import type { ProgramOffer, ProgramRequest } from './kubernetes/program/from-servers.ts'
import { SharedFiles } from './kubernetes/program/shared-files.ts'
import type { VersionQuery, VersionReport } from './kubernetes/program/version-query.ts'
import type { NodeDrainer } from './node-drainer.ts'
import type { DatastoreSnapshot, OpenedBackup } from './opened-backup.ts'
import { DatastoreReconciler, type Distribution } from './reconciler/reconciler.ts'
import { serviceManager } from './service/service.ts'
import { KUBERNETES_POLL_FAST_MS, POLL_BLOCKED_MS, POLL_FAST_MS } from './timing.ts'

export interface DistributionOptions {
  /** The distribution (k3s, k0s or etcd) to assume when muster looks for data on disk before the plan is known. */
  readonly expected?: DistributionKind
  /** The state directory for standalone etcd. */
  readonly directory: string
  /** A tmpfs directory for private keys, such as /run/muster. The path must stay the same across daemon restarts. */
  readonly runDirectory: string
  readonly etcdBinary?: string
  /** Release archives of etcd to download and run in place of `etcdBinary`. */
  readonly etcd?: EtcdArchives
  /** etcd's client port, which must be the same on every member. */
  readonly clientPort?: number
  readonly peerPort?: number
  /** Options for k3s and k0s. Without these options, requests to run k3s or k0s are ignored. */
  readonly kubernetes?: Omit<KubernetesOptions, 'log' | 'count'> & {
    /** The path of the daemon's API socket. A server uses it to coordinate the restart that renews its certificates. */
    readonly socketPath?: string
    /** muster's state directories for each distribution: /var/lib/muster/k3s and /var/lib/muster/k0s. */
    readonly directories: Readonly<Record<KubernetesKind, string>>
    readonly dataDirectory: string | null
    /** The directory into which muster installs the k3s or k0s binary. If null, muster uses its own state directory. */
    readonly binDirectory: string | null
    /** The URL of k3s' external datastore. It may contain a password. */
    readonly externalDatastore: () => string | null
  }
  /** Called when the observed state changes, but never synchronously from `apply`. */
  onFacts(facts: DistributionFacts): void
  readonly log: WriteLog
  count(counter: string): void
  readonly onBug?: OnBug
}

export function startDistribution(options: DistributionOptions): Distribution {
  return new SwitchingDistribution(options)
}

type Kind = 'etcd' | KubernetesKind

/** Delegates to the current distribution's reconciler. On a switch, it stops the old program first. */
class SwitchingDistribution implements Distribution {
  readonly #options: DistributionOptions
  #kind: Kind
  #reconciler: Distribution
  #order: DistributionOrder | null = null
  #change: Promise<void> | null = null
  #isStopped = false
  /** Used to delete the downloaded k3s or k0s binaries and images once the cluster no longer runs Kubernetes. */
  readonly #left: SharedFiles
  readonly #stopping = new AbortController()

  constructor(options: DistributionOptions) {
    this.#options = options
    const { expected = 'etcd', kubernetes } = options
    this.#kind = isKubernetes(expected) && kubernetes !== undefined ? expected : 'etcd'
    this.#reconciler = this.#start(this.#kind)
    this.#left = new SharedFiles(kubernetes?.content ?? null, options.count)
    if (kubernetes?.socketPath !== undefined) void this.#renewal(kubernetes, kubernetes.socketPath)
  }

  #renewal(
    { root, serviceManager: manager, dataDirectory }: NonNullable<DistributionOptions['kubernetes']>,
    socketPath: string,
  ): Promise<void> {
    const renewal = new CertificateRenewal({
      manager: manager ?? serviceManager(root),
      socketPath,
      order: () => this.#order,
      dataOf: (kind) => dataDirectory ?? DEFAULT_DATA_DIRECTORY[kind],
      log: this.#options.log,
    })
    return renewal.live(this.#stopping.signal)
  }

  apply(order: DistributionOrder): void {
    this.#order = order
    if (this.#change !== null) return
    const kind = order.kind === 'none' ? this.#kind : order.kind
    const isImpossible = isKubernetes(kind) && this.#options.kubernetes === undefined
    if (kind !== this.#kind && !isImpossible) {
      this.#change = this.#changeTo(kind)
      return
    }
    // If the cluster does not run Kubernetes, delete the downloaded k3s and k0s files. Keep the etcd release archives,
    // because other machines may download them from this machine.
    if (this.#needsNoFiles(order)) this.#left.keep((this.#options.etcd ?? []).map(({ sha256 }) => sha256))
    this.#reconciler.apply(order)
  }

  /**
   * Whether the cluster definitely does not use Kubernetes, so that the k3s or k0s downloads can be deleted. `kind ===
   * 'none'` is not enough, because that is also the value while the cluster's settings are still unknown.
   */
  #needsNoFiles({ kind }: DistributionOrder): boolean {
    return kind === 'etcd' || (kind === 'none' && this.#kind === 'etcd' && this.#options.expected === 'none')
  }

  facts(): DistributionFacts {
    return this.#reconciler.facts()
  }

  async kubeconfig(address: string): Promise<string> {
    const isOrdered = this.#order !== null && this.#order.kind !== 'none'
    if (this.#options.expected === 'none' && !isOrdered) throw meshOnlyCluster()
    return this.#reconciler.kubeconfig(address)
  }

  save(directory: string): Promise<DatastoreSnapshot> {
    return this.#reconciler.save(directory)
  }

  offerProgram(request: ProgramRequest): Promise<ProgramOffer | null> {
    return this.#reconciler.offerProgram(request)
  }

  versionReport(request: VersionQuery): Promise<VersionReport> {
    return this.#reconciler.versionReport(request)
  }

  checkBackup(backup: OpenedBackup): Promise<void> {
    return this.#reconciler.checkBackup(backup)
  }

  /**
   * Forwards each call to the current reconciler, which changes when the machine switches between etcd, k3s and k0s.
   */
  readonly drainer: NodeDrainer = {
    drain: (signal, onProgress) => this.#reconciler.drainer.drain(signal, onProgress),
    uncordon: () => this.#reconciler.drainer.uncordon(),
  }

  async stop(keep?: boolean): Promise<void> {
    this.#isStopped = true
    this.#stopping.abort()
    await this.#change
    await this.#reconciler.stop(keep)
  }

  async #changeTo(kind: Kind): Promise<void> {
    const hasEnded = await this.#reconciler.stop().then(
      () => true,
      () => false,
    )
    if (hasEnded) this.#kind = kind
    this.#reconciler = this.#start(this.#kind)

    if (!hasEnded && this.#order !== null) {
      // The old distribution's reconciler reports why its program cannot be stopped, until the switch is tried again.
      this.#reconciler.apply(this.#order)
      await sleep(POLL_BLOCKED_MS, null, { signal: this.#stopping.signal }).catch(() => undefined)
    }

    this.#change = null
    if (this.#isStopped) return
    this.#options.onFacts(this.#reconciler.facts())
    if (this.#order !== null) this.apply(this.#order)
  }

  #start(kind: Kind): Distribution {
    const { kubernetes, onFacts, log, count, onBug } = this.#options
    const runDirectory = resolve(this.#options.runDirectory)
    const report = {
      onFacts: (facts: DistributionFacts) => {
        if (this.#kind === kind && this.#change === null) onFacts(facts)
      },
      log,
      count,
      onBug,
    }
    if (kind !== 'etcd' && kubernetes !== undefined) {
      const { directories, dataDirectory, binDirectory, externalDatastore, socketPath, ...options } =
        kubernetes
      const directory = directories[kind]
      const paths = {
        directory,
        runDirectory,
        root: options.root,
        binDirectory,
        dataDirectory: dataDirectory ?? DEFAULT_DATA_DIRECTORY[kind],
      }
      const distro =
        kind === 'k3s'
          ? k3sDistro({ ...paths, externalDatastore })
          : k0sDistro({ ...paths, content: options.content })
      return new DatastoreReconciler(
        { ...report, directory, pollFastMs: KUBERNETES_POLL_FAST_MS },
        (driving) => new KubernetesBackend({ ...options, ...report }, distro, driving),
      )
    }
    const { etcd = [], etcdBinary = '/usr/bin/etcd' } = this.#options
    const directory = resolve(this.#options.directory)
    const named = etcd.find(({ arch }) => arch === ownArchitecture())
    const library = kubernetes?.content ?? null
    const release = (named && library && new EtcdRelease(directory, named, library)) ?? null
    const paths = {
      directory,
      runDirectory,
      release,
      log,
      etcdBinary: release?.binary ?? etcdBinary,
      clientPort: this.#options.clientPort ?? 2379,
      peerPort: this.#options.peerPort ?? 2380,
    }
    return new DatastoreReconciler(
      { ...report, directory, pollFastMs: POLL_FAST_MS },
      (driving) => new EtcdBackend(paths, driving),
    )
  }
}
