/** Keeps this machine's Node ready while k3s or k0s restarts or does not respond, and restarts it once it counts as hung. */
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { signalIfRunning } from '../../base/processes.ts'
import { SubstituteHeartbeat } from '../failover/substitute-heartbeat.ts'
import type { ClusterObservation } from '../reconciler/observation.ts'
import type { ExitReason } from '../service/exit-reason.ts'
import { connectKubernetes } from './api.ts'
import type { Distro } from './distro.ts'
import { HangWatch } from './hang-watch.ts'
import { serverUrl } from './paths.ts'
import { readProcessActivity } from './process-activity.ts'

interface HangHandlerOptions {
  unreachableMachines?(): readonly string[]
  readonly log: WriteLog
}

export class HangHandler {
  readonly #options: HangHandlerOptions
  readonly #watch = new HangWatch()
  readonly #heartbeat: SubstituteHeartbeat
  /** Whether the API server has been ready since the last start. Until then, a server counts as starting, not hung. */
  #hasWorked = false

  constructor(distro: Distro, currentSpec: () => KubernetesSpec | null, options: HangHandlerOptions) {
    this.#options = options
    this.#heartbeat = new SubstituteHeartbeat({
      target() {
        const spec = currentSpec()
        if (spec?.action !== 'run' || !distro.hasNode(spec)) return null
        const otherServers = spec.servers.filter(({ id }) => id !== spec.self.id)
        return { node: spec.self.name, servers: otherServers.map(({ address }) => address) }
      },
      async connect(address) {
        const spec = currentSpec()
        const credentials = spec && (await distro.kubeletCredentials(spec))
        if (credentials === null) throw new Error('the kubelet has no client certificate')
        return connectKubernetes(serverUrl(address), credentials)
      },
      log: options.log,
    })
  }

  /** Handles the result of a poll. Returns why the process with this PID must be stopped, or null if it may run on. */
  async stopReason(
    spec: KubernetesSpec,
    observed: ClusterObservation,
    pid: number | null,
  ): Promise<string | null> {
    if (observed.unready === 'api') this.#heartbeat.onUnresponsive()
    // A node reports an unready part only after it was ready, and remembers that across a restart of muster.
    this.#hasWorked ||= observed.apiReady || observed.unready !== undefined

    // An agent also gets no answer while the servers are down, which a restart would not repair.
    const isUnresponsive =
      spec.role === 'server'
        ? this.#hasWorked && observed.clusterId === null && observed.memberState === 'unknown'
        : observed.unready === 'api' && this.#heartbeat.isKubeletAbsent
    // k0s consists of many processes, of which a single one can be frozen.
    const activity =
      isUnresponsive && spec.kind === 'k3s' && pid !== null ? await readProcessActivity(pid) : null

    const sample = {
      isUnresponsive,
      idleCpuTicks: activity?.idleCpuTicks ?? null,
      unreachableMachines: this.#options.unreachableMachines?.() ?? [],
    }
    const verdict = this.#watch.judge(sample, performance.now())
    if (verdict === null) return null
    if (verdict === 'hung') return 'it hangs: it has not answered for minutes'

    // A frozen process ignores SIGTERM, and requests fail for as long as muster waits for it.
    for (const frozenPid of activity?.pids ?? []) signalIfRunning(frozenPid, 'SIGKILL')
    return 'it hangs without using the CPU or the disk'
  }

  onRestart(): void {
    this.#heartbeat.onRestart()
  }

  onExit(reason: ExitReason): void {
    this.#heartbeat.onExit(reason)
  }

  /** Forgets the process that has ended. The heartbeats continue while the next one starts. */
  reset(): void {
    this.#hasWorked = false
    this.#watch.reset()
  }

  stop(): void {
    this.#heartbeat.stop()
  }
}
