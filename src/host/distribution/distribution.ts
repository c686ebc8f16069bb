/**
 * Runs the distribution that the plan specifies (k3s, k0s, etcd or none), regardless of the local configuration file.
 * With kind `none`, the running process is stopped and its data is kept.
 */
import { resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type DistributionKind, isKubernetes, type KubernetesKind } from '../../core/base/settings.ts'
import type { DistributionSpec, ObservedDistributionState } from '../../core/plan/specs.ts'
import type { OnBug } from '../../core/status/guard.ts'
import type { WriteLog } from '../base/log/log.ts'
import { meshOnlyCluster } from './datastore-problems.ts'
import { EtcdBackend } from './etcd/etcd.ts'
import { type EtcdArchives, EtcdRelease } from './etcd/release.ts'
import { k0sDistro } from './k0s/k0s.ts'
import { k3sDistro } from './k3s/k3s.ts'
import { hostArchitecture } from './kubernetes/binary/elf.ts'
import type { BinaryOffer, BinaryRequest } from './kubernetes/binary/from-servers.ts'
import { SharedFiles } from './kubernetes/binary/shared-files.ts'
import type { VersionQuery, VersionReport } from './kubernetes/binary/version-query.ts'
import { CertificateRenewal } from './kubernetes/certificates/renewal.ts'
import { KubernetesBackend, type KubernetesOptions } from './kubernetes/kubernetes.ts'
import { DEFAULT_DATA_DIRECTORY } from './kubernetes/paths.ts'
import type { NodeDrainer } from './node-drainer.ts'
import type { DatastoreSnapshot, OpenedBackup } from './opened-backup.ts'
import { DatastoreReconciler, type Distribution } from './reconciler/reconciler.ts'
import { serviceManager } from './service/service.ts'
import {
  BLOCKED_POLL_INTERVAL_MS,
  FAST_POLL_INTERVAL_MS,
  KUBERNETES_FAST_POLL_INTERVAL_MS,
} from './timing.ts'

export interface DistributionOptions {
  /** The distribution (k3s, k0s or etcd) to assume when muster looks for data on disk before the plan is known. */
  readonly expectedKind?: DistributionKind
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
  onObservedState(observed: ObservedDistributionState): void
  readonly log: WriteLog
  count(counter: string): void
  readonly onBug?: OnBug
}

export function startDistribution(options: DistributionOptions): Distribution {
  return new SwitchingDistribution(options)
}

type BackendKind = 'etcd' | KubernetesKind

/** Delegates to the current distribution's reconciler. On a switch, it stops the old distribution first. */
class SwitchingDistribution implements Distribution {
  readonly #options: DistributionOptions
  #kind: BackendKind
  #reconciler: Distribution
  #spec: DistributionSpec | null = null
  #pendingSwitch: Promise<void> | null = null
  #isStopped = false
  /** Used to delete the downloaded k3s or k0s binaries and images once the cluster no longer runs Kubernetes. */
  readonly #leftoverFiles: SharedFiles
  readonly #stopping = new AbortController()

  constructor(options: DistributionOptions) {
    this.#options = options
    const { expectedKind = 'etcd', kubernetes } = options
    this.#kind = isKubernetes(expectedKind) && kubernetes !== undefined ? expectedKind : 'etcd'
    this.#reconciler = this.#startReconciler(this.#kind)

    this.#leftoverFiles = new SharedFiles(kubernetes?.content ?? null, options.count)
    if (kubernetes?.socketPath !== undefined) {
      void this.#runCertificateRenewal(kubernetes, kubernetes.socketPath)
    }
  }

  #runCertificateRenewal(
    { root, serviceManager: chosenManager, dataDirectory }: NonNullable<DistributionOptions['kubernetes']>,
    socketPath: string,
  ): Promise<void> {
    const renewal = new CertificateRenewal({
      serviceManager: chosenManager ?? serviceManager(root),
      socketPath,
      spec: () => this.#spec,
      dataDirectoryOf: (kind) => dataDirectory ?? DEFAULT_DATA_DIRECTORY[kind],
      log: this.#options.log,
    })
    return renewal.runHourly(this.#stopping.signal)
  }

  apply(spec: DistributionSpec): void {
    this.#spec = spec
    if (this.#pendingSwitch !== null) return

    const kind = spec.kind === 'none' ? this.#kind : spec.kind
    const isUnsupported = isKubernetes(kind) && this.#options.kubernetes === undefined
    if (kind !== this.#kind && !isUnsupported) {
      this.#pendingSwitch = this.#switchTo(kind)
      return
    }

    // If the cluster does not run Kubernetes, delete the downloaded k3s and k0s files. Keep the etcd release archives,
    // because other machines may download them from this machine.
    if (this.#needsNoFiles(spec)) {
      this.#leftoverFiles.keep((this.#options.etcd ?? []).map(({ sha256 }) => sha256))
    }
    this.#reconciler.apply(spec)
  }

  /**
   * Whether the cluster definitely does not use Kubernetes, so that the k3s or k0s downloads can be deleted. `kind ===
   * 'none'` is not enough, because that is also the value while the cluster's settings are still unknown.
   */
  #needsNoFiles({ kind }: DistributionSpec): boolean {
    return (
      kind === 'etcd' || (kind === 'none' && this.#kind === 'etcd' && this.#options.expectedKind === 'none')
    )
  }

  observedState(): ObservedDistributionState {
    return this.#reconciler.observedState()
  }

  async kubeconfig(address: string): Promise<string> {
    const hasDistribution = this.#spec !== null && this.#spec.kind !== 'none'
    if (this.#options.expectedKind === 'none' && !hasDistribution) throw meshOnlyCluster()
    return this.#reconciler.kubeconfig(address)
  }

  save(directory: string): Promise<DatastoreSnapshot> {
    return this.#reconciler.save(directory)
  }

  offerBinary(request: BinaryRequest): Promise<BinaryOffer | null> {
    return this.#reconciler.offerBinary(request)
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

  async stop(keepRunning?: boolean): Promise<void> {
    this.#isStopped = true
    this.#stopping.abort()
    await this.#pendingSwitch
    await this.#reconciler.stop(keepRunning)
  }

  async #switchTo(kind: BackendKind): Promise<void> {
    const hasStopped = await this.#reconciler.stop().then(
      () => true,
      () => false,
    )
    if (hasStopped) this.#kind = kind
    this.#reconciler = this.#startReconciler(this.#kind)

    if (!hasStopped && this.#spec !== null) {
      // The old distribution's reconciler reports why its process cannot be stopped, until the switch is tried again.
      this.#reconciler.apply(this.#spec)
      await sleep(BLOCKED_POLL_INTERVAL_MS, null, { signal: this.#stopping.signal }).catch(() => undefined)
    }

    this.#pendingSwitch = null
    if (this.#isStopped) return
    this.#options.onObservedState(this.#reconciler.observedState())
    if (this.#spec !== null) this.apply(this.#spec)
  }

  #startReconciler(kind: BackendKind): Distribution {
    const { kubernetes, onObservedState, log, count, onBug } = this.#options
    const runDirectory = resolve(this.#options.runDirectory)
    const callbacks = {
      onObservedState: (observed: ObservedDistributionState) => {
        if (this.#kind === kind && this.#pendingSwitch === null) onObservedState(observed)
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
        { ...callbacks, directory, pollFastMs: KUBERNETES_FAST_POLL_INTERVAL_MS },
        (reconciler) => new KubernetesBackend({ ...options, ...callbacks }, distro, reconciler),
      )
    }

    const { etcd = [], etcdBinary = '/usr/bin/etcd' } = this.#options
    const directory = resolve(this.#options.directory)
    const archive = etcd.find(({ arch }) => arch === hostArchitecture())
    const contentStore = kubernetes?.content ?? null
    const release = (archive && contentStore && new EtcdRelease(directory, archive, contentStore)) ?? null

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
      { ...callbacks, directory, pollFastMs: FAST_POLL_INTERVAL_MS },
      (reconciler) => new EtcdBackend(paths, reconciler),
    )
  }
}
