/**
 * Keeps this machine's Node ready while its kubelet cannot, but its pods keep running (rule 37 of docs/protocol.md):
 * while muster restarts k3s, while k3s hangs, while an agent is connected to a hung server, and while k3s restarts after
 * a lost leader election.
 *
 * If the kubelet sends no heartbeat for 50 s, Kubernetes removes its pods from their Services. muster therefore sends
 * the Node's heartbeats through the other servers until the kubelet is back, and probes the pods meanwhile. A machine
 * that is off or disconnected cannot send the heartbeats, so its failover is not delayed.
 *
 * The heartbeat updates the Node's status and not the kubelet's Lease, because a renewed Lease tells all servers that
 * the machine can start pods again (lost-taint.ts).
 */
import { errorText } from '../../../core/base/error-text.ts'
import { type HeartbeatWindow, heartbeatWindow } from '../../../core/failover/heartbeat-window.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { type KubernetesApi, nodePath } from '../kubernetes/api.ts'
import { HUNG_AFTER_MS } from '../kubernetes/hang-watch.ts'
import { type ApiRequester, patchObject, readObject } from '../kubernetes/objects.ts'
import { findCondition, nodeSchema } from '../kubernetes/schemas.ts'
import type { ExitReason } from '../service/exit-reason.ts'
import { KUBERNETES_STOP_GRACE_MS } from '../timing.ts'
import { NO_LEASE, readLeaseVersion } from './lost-taint.ts'
import { kubernetesTimestamp } from './pod-readiness.ts'
import { SubstituteProbes } from './substitute-probes.ts'

const HEARTBEAT_INTERVAL_MS = 10_000
const PROBE_INTERVAL_MS = 5_000
const RETRY_DELAY_MS = 1_000
/** How long k3s may take to start. The time is limited, because nothing starts or restarts the Node's pods meanwhile. */
const RESTART_TIMEOUT_MS = 120_000
const HANG_TIMEOUT_MS = HUNG_AFTER_MS + KUBERNETES_STOP_GRACE_MS + RESTART_TIMEOUT_MS
/** For how long a reading of the kubelet's Lease counts as current. */
const LEASE_READING_TTL_MS = 30_000

export interface SubstituteHeartbeatOptions {
  /** Returns this machine's Node and the other servers' addresses, or null if no kubelet should run here. */
  target(): { readonly node: string; readonly servers: readonly string[] } | null
  connect(address: string): Promise<Pick<KubernetesApi, 'request' | 'close'>>
  readonly log: WriteLog
}

/** A period in which the kubelet is presumed to be down. */
interface Absence {
  readonly node: string
  readonly until: number
  /** True if muster itself has stopped k3s, in order to start it again. */
  readonly isPlanned: boolean
  readonly probes: SubstituteProbes
  /** The resourceVersion of the kubelet's Lease when it was first read. A change means that the kubelet is back. */
  lease: string | null
  leaseReadAt: number
  nextHeartbeatAt: number
}

export class SubstituteHeartbeat {
  readonly #options: SubstituteHeartbeatOptions
  #current: { readonly absence: Absence; readonly loop: ControllerLoop } | null = null
  #window: HeartbeatWindow | null = null

  constructor(options: SubstituteHeartbeatOptions) {
    this.#options = options
  }

  /** Whether a server answers this machine, and confirms that the kubelet still has not renewed its Lease. */
  get isKubeletAbsent(): boolean {
    return (
      this.#current !== null && performance.now() < this.#current.absence.leaseReadAt + LEASE_READING_TTL_MS
    )
  }

  /** Handles a poll that the API of a formerly ready k3s has not answered. */
  onUnresponsive(): void {
    if (this.#current === null) this.#start(HANG_TIMEOUT_MS)
  }

  /** Handles a restart by muster. Call it once k3s has stopped, because the kubelet can renew its Lease until then. */
  onRestart(): void {
    this.stop()
    this.#start(RESTART_TIMEOUT_MS, true)
  }

  /** Handles an exit of k3s. Unless k3s lost a leader election, the heartbeats end, because k3s may be broken. */
  onExit({ text }: ExitReason): void {
    // A planned restart can take several attempts, for example if k3s refuses the first of two tokens.
    if (this.#current?.absence.isPlanned) return
    this.stop()
    if (/leaderelection lost/i.test(text)) this.#start(RESTART_TIMEOUT_MS)
  }

  stop(): void {
    void this.#current?.loop.stop()
    this.#current = null
  }

  #start(timeoutMs: number, isPlanned = false): void {
    const { target, connect, log } = this.#options
    const { node, servers = [] } = target() ?? {}
    if (node === undefined || servers.length === 0) return

    const absence: Absence = {
      node,
      until: performance.now() + timeoutMs,
      isPlanned,
      probes: new SubstituteProbes(node),
      lease: null,
      leaseReadAt: Number.NEGATIVE_INFINITY,
      nextHeartbeatAt: 0,
    }
    let failures = 0

    const substituteOnce = async (): Promise<boolean> => {
      const addresses = target()?.servers ?? []
      const address = addresses[failures % addresses.length]
      if (address === undefined) return false
      const api = await connect(address)
      return await this.#substitute(api, absence).finally(() => api.close())
    }

    const loop = new ControllerLoop({
      reconcile: async () => {
        if (!(await substituteOnce()) && this.#current?.absence === absence) this.stop()
        return PROBE_INTERVAL_MS
      },
      onError(error) {
        failures += 1
        log('debug', 'node.heartbeat-failed', { message: errorText(error) })
        return performance.now() < absence.until ? RETRY_DELAY_MS : HEARTBEAT_INTERVAL_MS
      },
    })
    this.#current = { absence, loop }
  }

  /** Sends a heartbeat if one is due and allowed, and probes the pods. Returns false once the kubelet is back. */
  async #substitute(api: ApiRequester, absence: Absence): Promise<boolean> {
    const { log } = this.#options
    const path = nodePath(absence.node)
    const node = await readObject(api, path, nodeSchema)
    if (node === null) return false

    // Without a Lease, nothing would show that the kubelet is back.
    const lease = await readLeaseVersion(api, node)
    absence.lease ??= lease
    if (lease === NO_LEASE || lease !== absence.lease) return false

    const now = performance.now()
    absence.leaseReadAt = now
    this.#window = heartbeatWindow(this.#window, lease, absence.until)
    const readyCondition = findCondition(node.status.conditions, 'Ready', 'True')
    if (readyCondition === undefined || now >= this.#window.until) return true

    if (now >= absence.nextHeartbeatAt) {
      const conditions = node.status.conditions.map((condition) =>
        condition === readyCondition ? { ...condition, lastHeartbeatTime: kubernetesTimestamp() } : condition,
      )
      await patchObject(api, `${path}/status`, node, { status: { conditions } })
      absence.nextHeartbeatAt = now + HEARTBEAT_INTERVAL_MS
      log('info', 'node.heartbeat-sent', { name: absence.node })
    }

    for (const pod of await absence.probes.run(api)) log('warn', 'pod.probe-failed', { pod })
    return true
  }
}
