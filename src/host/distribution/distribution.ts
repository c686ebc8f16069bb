/**
 * Runs what the plan orders, whatever this machine's file says: k3s, k0s, etcd or nothing. With kind `none`
 * the program ends, and its data stays.
 */
import { resolve } from 'node:path'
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
import type { Holding, HoldingRequest } from './kubernetes/program/holdings.ts'
import { SharedFiles } from './kubernetes/program/shared-files.ts'
import type { NodeDrainer } from './node-drainer.ts'
import type { DatastoreSnapshot, OpenedBackup } from './opened-backup.ts'
import { DatastoreReconciler } from './reconciler/reconciler.ts'
import { serviceManager } from './service/service.ts'
import { KUBERNETES_POLL_FAST_MS, POLL_FAST_MS } from './timing.ts'

/** Reconciles this machine with the latest order in the background. */
export interface Distribution {
  apply(order: DistributionOrder): void
  /** At first only what the disk says. */
  facts(): DistributionFacts
  /** @param address `lan`, `mesh`, `vip`, or a name or address that reaches a server */
  kubeconfig(address: string): Promise<string>
  save(directory: string): Promise<DatastoreSnapshot>
  /** @throws DatastoreError where it could not be restored here */
  checkBackup(backup: OpenedBackup): Promise<void>
  /** @returns null without a matching version here */
  offerProgram(request: ProgramRequest): Promise<ProgramOffer | null>
  /** Which k3s this machine has, for one that has none. */
  holding(request: HoldingRequest): Promise<Holding>
  readonly drainer: NodeDrainer
  /** @param keep the program runs on, and the next daemon adopts it */
  stop(keep?: boolean): Promise<void>
}

export interface DistributionOptions {
  /** Whose data to look for before the first order. */
  readonly expected?: DistributionKind
  /** For etcd. */
  readonly directory: string
  /** A tmpfs for keys, such as /run/muster. Must not change. */
  readonly runDirectory: string
  readonly etcdBinary?: string
  /** To download instead. */
  readonly etcd?: EtcdArchives
  /** The same on every member. */
  readonly clientPort?: number
  readonly peerPort?: number
  /** Without these, orders for k3s and k0s are not carried out. */
  readonly kubernetes?: Omit<KubernetesOptions, 'log' | 'count'> & {
    /** The daemon's. Without it, nothing renews certificates. */
    readonly socketPath?: string
    /** muster's own: /var/lib/muster/k3s, and …/k0s. */
    readonly directories: Readonly<Record<KubernetesKind, string>>
    readonly dataDirectory: string | null
    /** Null: the state directory, which is always writable. */
    readonly binDirectory: string | null
    /** For k3s. Secret. */
    readonly externalDatastore: string | null
  }
  /** After changes, never from within `apply`. */
  onFacts(facts: DistributionFacts): void
  readonly log: WriteLog
  count(counter: string): void
  readonly onBug?: OnBug
}

export function startDistribution(options: DistributionOptions): Distribution {
  return new SwitchingDistribution(options)
}

type Kind = 'etcd' | KubernetesKind

/** The next kind's reconciler starts once the last has ended its program. */
class SwitchingDistribution implements Distribution {
  readonly #options: DistributionOptions
  #kind: Kind
  #reconciler: Distribution
  #order: DistributionOrder | null = null
  #change: Promise<void> | null = null
  #isStopped = false
  /** What the last Kubernetes left in the content store, which others use, too. */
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
    // Other machines get etcd from here.
    if (this.#needsNoFiles(order)) this.#left.keep((this.#options.etcd ?? []).map(({ sha256 }) => sha256))
    this.#reconciler.apply(order)
  }

  /** Until they know their settings, machines of a Kubernetes get an order `none`, too. */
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

  holding(request: HoldingRequest): Promise<Holding> {
    return this.#reconciler.holding(request)
  }

  checkBackup(backup: OpenedBackup): Promise<void> {
    return this.#reconciler.checkBackup(backup)
  }

  /** The reconciler may be replaced at any time. */
  readonly drainer: NodeDrainer = {
    drain: (signal) => this.#reconciler.drainer.drain(signal),
    uncordon: () => this.#reconciler.drainer.uncordon(),
  }

  async stop(keep?: boolean): Promise<void> {
    this.#isStopped = true
    this.#stopping.abort()
    await this.#change
    await this.#reconciler.stop(keep)
  }

  async #changeTo(kind: Kind): Promise<void> {
    await this.#reconciler.stop()
    this.#kind = kind
    this.#reconciler = this.#start(kind)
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
