/**
 * Runs the failover of the machines that the leader considers lost (core/failover/lost-machines.ts): marks them as
 * failed in Kubernetes, and repeats that until the leader's request expires. It also routes requests around stalled
 * machines. It uses the API of any server that works, because the leader's own k3s may be down or hung.
 */

import { errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { FailoverSpec } from '../../../core/plan/specs.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { type LocalControlPlane, parseKubeconfig, withLocalApi } from '../control-plane.ts'
import { connectKubernetes, type KubernetesApi, KubernetesApiError } from '../kubernetes/api.ts'
import { serverUrl } from '../kubernetes/paths.ts'
import type { ReadReplicatedVolumes } from '../kubernetes/replicated-volumes.ts'
import { startFailoverCleanup } from './cleanup.ts'
import { markAsFailed } from './mark-failed.ts'
import { StallController } from './stall-controller.ts'

export interface Failover {
  apply(spec: FailoverSpec): void
  problems(): HostProblem[]
  stop(): Promise<void>
}

/**
 * The delay before a failed failover is retried. It is short, because client requests fail in the meantime. The first
 * attempts often fail because etcd is electing a leader, which takes 5 to 10 s in k3s.
 */
const RETRY_DELAY_MS = 200
/** How many times a failover is retried quickly, to outlast an etcd election. Later retries are slower and warn. */
const FAST_RETRIES_MAX = 20
/**
 * How often a failed machine is marked as failed in Kubernetes again. Since the last time, new pods may have been
 * scheduled on the machine, or a controller with a stale cache may have undone muster's changes.
 */
const REPEAT_INTERVAL_MS = 5_000
const IDLE_INTERVAL_MS = 3_600_000

interface FailoverOptions extends LocalControlPlane {
  readonly log: WriteLog
  readonly replicatedVolumes: ReadReplicatedVolumes
}

export const startFailover = (options: FailoverOptions): Failover => new FailoverController(options)

class FailoverController implements Failover {
  readonly #options: FailoverOptions
  readonly #loop: ControllerLoop
  readonly #cleanup: ControllerLoop
  readonly #stalls: StallController
  #spec: FailoverSpec | null = null
  /** The lost machines that have been marked as failed at least once. */
  #markedNames = new Set<string>()
  #failures = 0
  /** Each server's latest error since the last successful attempt, in the order tried: ready servers come first. */
  readonly #errors = new Map<string, unknown>()
  /** The server whose API was used for the last successful attempt. */
  #workingServer: string | null = null

  constructor(options: FailoverOptions) {
    this.#options = options
    this.#cleanup = startFailoverCleanup(options, (use) => this.#withWorkingApi(use))
    this.#loop = new ControllerLoop({ reconcile: () => this.#reconcile() })
    this.#stalls = new StallController({
      withApiOf: (server, use) => this.#withApiOf(server, use),
      onTainted: () => this.#cleanup.wake(),
      log: options.log,
    })
  }

  apply = (spec: FailoverSpec): void => {
    const lostBefore = new Set(this.#lostMachines().map(({ name }) => name))
    this.#spec = spec
    this.#stalls.apply(spec)
    this.#markedNames = new Set(
      spec.lost.map(({ name }) => name).filter((name) => this.#markedNames.has(name)),
    )
    if (spec.lost.every(({ name }) => lostBefore.has(name))) return

    this.#forgetFailures()
    this.#loop.wake()
  }

  problems = (): HostProblem[] => {
    const unmarkedNames = this.#lostMachines()
      .map(({ name }) => name)
      .filter((name) => !this.#markedNames.has(name))
    if (unmarkedNames.length === 0 || this.#failures < FAST_RETRIES_MAX) return []

    return [
      {
        code: 'failover.not-told',
        message: `cannot mark ${unmarkedNames.join(', ')} as failed in Kubernetes, so traffic is still routed to unreachable pods: ${errorText(this.#mainError())}`,
        hint: 'muster keeps trying; `muster status` shows whether the datastore is healthy',
      },
    ]
  }

  stop = async (): Promise<void> => {
    await Promise.all([this.#loop.stop(), this.#cleanup.stop(), this.#stalls.stop()])
  }

  #lostMachines(): FailoverSpec['lost'] {
    return this.#spec !== null && performance.now() < this.#spec.until ? this.#spec.lost : []
  }

  async #reconcile(): Promise<number> {
    const servers = this.#spec?.servers ?? []
    // Each failure moves on to the next server.
    const server = servers[this.#failures % servers.length]
    if (server === undefined || this.#lostMachines().length === 0) return IDLE_INTERVAL_MS

    try {
      await this.#withApiOf(server, (api) => this.#markAll(api))
      this.#workingServer = server
      this.#forgetFailures()
      return REPEAT_INTERVAL_MS
    } catch (error) {
      this.#failures += 1
      this.#errors.set(server, error)
      this.#options.log('debug', 'failover.retry', { message: errorText(error) })
      return this.#failures < FAST_RETRIES_MAX ? RETRY_DELAY_MS : REPEAT_INTERVAL_MS
    } finally {
      this.#cleanup.wake()
    }
  }

  async #markAll(api: KubernetesApi): Promise<void> {
    const { log, replicatedVolumes } = this.#options
    const results = await Promise.allSettled(
      this.#lostMachines().map(async (machine) => {
        const { name } = machine
        await markAsFailed(api, machine, this.#markedNames.has(name), replicatedVolumes)
        if (!this.#markedNames.has(name)) log('warn', 'failover.told', { name })
        this.#markedNames.add(name)
      }),
    )

    for (const result of results) if (result.status === 'rejected') throw result.reason
  }

  #forgetFailures(): void {
    this.#failures = 0
    this.#errors.clear()
  }

  /** Prefers a server's refusal, such as a webhook's, to the timeout of a server that is down. */
  #mainError(): unknown {
    const errors = [...this.#errors.values()]
    return errors.find(isRefusal) ?? errors[0]
  }

  /** Uses the server that the current failover has gone through, and otherwise this machine's own API. */
  #withWorkingApi<T>(use: (api: KubernetesApi) => Promise<T>): Promise<T> {
    const server = this.#lostMachines().length > 0 ? this.#workingServer : null
    const isLocal = server === null || server === this.#options.status().self.address
    return isLocal ? withLocalApi(this.#options, use) : this.#withApiOf(server, use)
  }

  async #withApiOf<T>(server: string, use: (api: KubernetesApi) => Promise<T>): Promise<T> {
    const { server: localUrl, credentials } = parseKubeconfig(await this.#options.kubeconfig())
    const api = connectKubernetes(serverUrl(server, Number(new URL(localUrl).port)), credentials)
    try {
      return await use(api)
    } finally {
      api.close()
    }
  }
}

const isRefusal = (error: unknown): boolean =>
  error instanceof KubernetesApiError && error.code === 'MUSTER_E_KUBERNETES_REFUSED'
