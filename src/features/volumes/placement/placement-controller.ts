/** Runs the daemon's loops that keep apps on their volumes' newest data when the datastore goes back. */

import { join } from 'node:path'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { Clock } from '../../../host/base/clock.ts'
import { ControllerLoop } from '../../../host/base/controller-loop.ts'
import type { WriteLog } from '../../../host/base/log/log.ts'
import { SerialQueue } from '../../../host/base/serial-queue.ts'
import type { KubernetesApi } from '../../../host/distribution/kubernetes/api.ts'
import type { RestoreCorrection } from '../../../host/distribution/kubernetes/restore/isolated-start.ts'
import type { PeerCallHandler } from '../../../host/net/rpc/call.ts'
import type { PeerClient } from '../../../host/net/rpc/peers.ts'
import type { BackupServer } from '../backup-server/backup-server.ts'
import { BUSY_POLL_INTERVAL_MS, IDLE_POLL_INTERVAL_MS } from '../backup-server/scheduler.ts'
import { afterRewind, COMMIT_GRACE_MS, obsoletePaths } from '../core/placement.ts'
import type { ClusterView } from '../core/record.ts'
import { toErrorReason } from '../errors.ts'
import { VOLUMES_PATH } from '../kubernetes/binding.ts'
import { ChangeWatch, WATCH_TIMEOUT_MS } from '../kubernetes/change-watch.ts'
import type { VolumeMachine } from '../machine/volume-machine.ts'
import { placementCalls, placementHandlers } from './calls.ts'
import { PlacementFiles } from './placement-files.ts'
import { reconcilePlacements } from './reconcile.ts'
import { PlacementReplicas } from './replicas.ts'

/** How often a server tries an API that does not answer. The first answer may come from a restored datastore. */
const RETRY_DELAY_MS = 1_000
const EPOCH_POLL_INTERVAL_MS = 2_000

export interface PlacementControllerOptions {
  readonly stateDirectory: string
  readonly machine: Pick<VolumeMachine, 'withdraw' | 'swappedAt'>
  readonly send: PeerClient['send']
  readonly clock: Clock
  readonly log: WriteLog
  datastoreEpoch(): number
  view(): ClusterView
  isBackupServer(): boolean
  withApi(use: (api: KubernetesApi) => Promise<void>): Promise<void>
  withServer<T>(use: (server: BackupServer) => Promise<T>): Promise<T>
}

export class PlacementController {
  readonly replicas: PlacementReplicas
  readonly peerCalls: readonly PeerCallHandler[]
  /** Points the restored PersistentVolumes to their newest directories, while no kubelet can mount them. */
  readonly restoreCorrection: RestoreCorrection = {
    isNeeded: async () => (await this.replicas.collect()).length > 0,
    apply: async (api) => {
      const pass = await this.#options.withServer((server) => reconcilePlacements({ ...server, api }))
      this.problems = pass.problems
      return !pass.hadWork
    },
  }
  problems: readonly HostProblem[] = []
  readonly #options: PlacementControllerOptions
  readonly #serverLoop: ControllerLoop
  readonly #epochLoop: ControllerLoop
  readonly #withdrawals = new SerialQueue()
  readonly #watch = new ChangeWatch(VOLUMES_PATH)
  #lastEpoch = 0
  /** The epoch for which this machine has set its outdated directories aside. */
  #withdrawnIn: number | null = null

  constructor(options: PlacementControllerOptions) {
    this.#options = options
    const store = new PlacementFiles(join(options.stateDirectory, 'volumes', 'placements'))
    this.peerCalls = placementHandlers(store)
    this.replicas = new PlacementReplicas({
      ...placementCalls(options.send, () => options.view().cluster),
      store,
      view: options.view,
      epoch: options.datastoreEpoch,
    })

    const retrying = { onError: () => RETRY_DELAY_MS, isCoalesced: true }
    this.#serverLoop = new ControllerLoop({ ...retrying, reconcile: () => this.#reconcile() })
    this.#epochLoop = new ControllerLoop({ ...retrying, reconcile: () => this.#followEpoch() })
  }

  /**
   * Sets aside this machine's outdated directories, so that no restored PersistentVolume can mount them. Throws if too
   * few servers respond.
   */
  withdrawOutdatedCopies(): Promise<void> {
    const { datastoreEpoch, view, machine, clock, log } = this.#options
    return this.#withdrawals.run(async () => {
      const epoch = datastoreEpoch()
      if (this.#withdrawnIn === epoch) return

      await clock.sleep(Math.max(0, machine.swappedAt + COMMIT_GRACE_MS - clock.monotonic()))

      const { machines, self } = view()
      const name = machines.find(({ id }) => id === self)?.name ?? ''
      const placements = (await this.replicas.collect()).map(afterRewind)
      for (const obsolete of obsoletePaths(placements, name)) {
        // One directory that cannot be renamed, such as a mount point, must not keep Kubernetes from starting.
        await machine.withdraw(obsolete).then(
          (aside) => aside !== null && log('info', 'volume.moved-aside', { machine: name, aside }),
          (error: unknown) => log('warn', 'volume.failed', { message: toErrorReason(error).message }),
        )
      }
      this.#withdrawnIn = epoch
    })
  }

  stop(): void {
    void this.#serverLoop.stop()
    void this.#epochLoop.stop()
  }

  /** An agent's kubelet keeps running during a restore, so the machine acts as soon as the restore begins. */
  async #followEpoch(): Promise<number> {
    const epoch = this.#options.datastoreEpoch()
    if (epoch !== this.#lastEpoch) {
      this.#serverLoop.wake()
      // The first epoch that the daemon sees is no sign of a restore.
      if (this.#lastEpoch !== 0) await this.withdrawOutdatedCopies()
      this.#lastEpoch = epoch
    }
    return EPOCH_POLL_INTERVAL_MS
  }

  /** Runs as soon as the API answers, and not only once the server is ready, because pods start before that. */
  async #reconcile(): Promise<number> {
    if (!this.#options.isBackupServer()) {
      this.problems = []
      return IDLE_POLL_INTERVAL_MS
    }

    await this.#options.withApi((api) => this.#watch.start(api, this.#options.clock, this.#serverLoop))
    const { hadWork, hasJobs, problems } = await this.#options.withServer(reconcilePlacements)
    this.problems = problems
    return hadWork || hasJobs || !this.#watch.isActive ? BUSY_POLL_INTERVAL_MS : WATCH_TIMEOUT_MS
  }
}
