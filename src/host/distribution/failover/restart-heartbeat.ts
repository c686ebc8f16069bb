/**
 * Keeps this server's Node ready while k3s restarts after losing a leader election.
 *
 * k3s exits with its kubelet if a controller cannot renew its lease for 10 s, but the pods keep running. If the kubelet
 * sends no heartbeat for 50 s, Kubernetes removes those pods from their Services. muster therefore sends the Node's
 * heartbeats through the other servers until the kubelet is back. A machine that is off or disconnected cannot send
 * them, so its failover is not delayed.
 *
 * The heartbeat updates the Node's status and not the kubelet's Lease, because a renewed Lease tells all servers that
 * the machine can start pods again (lost-taint.ts).
 */
import { errorText } from '../../../core/base/error-text.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { type KubernetesApi, nodePath } from '../kubernetes/api.ts'
import { type ApiRequester, patchObject, readObject } from '../kubernetes/objects.ts'
import { findCondition, nodeSchema } from '../kubernetes/schemas.ts'
import type { ExitReason } from '../service/exit-reason.ts'
import { readLeaseVersion } from './lost-taint.ts'

const HEARTBEAT_INTERVAL_MS = 10_000
const RETRY_DELAY_MS = 1_000
/**
 * The maximum time for which muster sends Node heartbeats in place of a restarting kubelet. The time is limited,
 * because nothing probes or restarts the Node's pods while the kubelet is down.
 */
const RESTART_TIMEOUT_MS = 120_000

interface Server {
  readonly name: string
  readonly address: string
}

export interface RestartHeartbeatOptions {
  connect(address: string): Promise<Pick<KubernetesApi, 'request' | 'close'>>
  readonly log: WriteLog
}

export class RestartHeartbeat {
  readonly #options: RestartHeartbeatOptions
  #loop: ControllerLoop | null = null
  /**
   * While k3s restarts, muster sends the Node's heartbeats, at most until the time `until`. `lease` is the
   * resourceVersion of the kubelet's Lease when k3s exited, which is used to detect that the kubelet has run since.
   */
  #heartbeatWindow: { readonly lease: string; readonly until: number } | null = null

  constructor(options: RestartHeartbeatOptions) {
    this.#options = options
  }

  /**
   * Handles an exit of k3s. If k3s exited because it lost a leader election, muster sends Node heartbeats until the
   * kubelet is back. After any other exit, muster stops sending heartbeats, because k3s may be broken.
   */
  onExit({ text }: ExitReason, node: string, servers: readonly Server[]): void {
    this.stop()
    if (!/leaderelection lost/i.test(text)) return

    const { connect, log } = this.#options
    const otherServers = servers.filter(({ name }) => name !== node)
    const restart: Restart = { node, lease: null, until: performance.now() + RESTART_TIMEOUT_MS }
    let failures = 0

    const tryHeartbeat = async (): Promise<boolean> => {
      const server = otherServers[failures % otherServers.length]
      if (server === undefined || performance.now() >= restart.until) return false
      const api = await connect(server.address)
      return await this.#sendHeartbeat(api, restart).finally(() => api.close())
    }

    const loop: ControllerLoop = new ControllerLoop({
      async reconcile() {
        if (await tryHeartbeat()) log('info', 'node.heartbeat-sent', { name: node })
        else void loop.stop()
        return HEARTBEAT_INTERVAL_MS
      },
      onError(error) {
        failures += 1
        log('debug', 'node.heartbeat-failed', { message: errorText(error) })
        return RETRY_DELAY_MS
      },
    })
    this.#loop = loop
  }

  stop(): void {
    void this.#loop?.stop()
    this.#loop = null
  }

  /**
   * Sends one Node heartbeat in place of the restarting kubelet. Sends nothing and returns false if the kubelet is
   * running again, the Node is not ready, or the restart has taken too long.
   */
  async #sendHeartbeat(api: ApiRequester, restart: Restart): Promise<boolean> {
    const path = nodePath(restart.node)
    const node = await readObject(api, path, nodeSchema)
    const readyCondition = findCondition(node?.status.conditions ?? [], 'Ready', 'True')
    if (node === null || readyCondition === undefined) return false

    const lease = await readLeaseVersion(api, node)
    restart.lease ??= lease
    if (lease !== restart.lease) return false

    // Set a new deadline for muster's substitute Node heartbeats only if the kubelet has renewed its Lease since k3s
    // last exited. Otherwise muster could keep the Node of a crash-looping k3s ready forever.
    if (this.#heartbeatWindow?.lease !== lease) this.#heartbeatWindow = { lease, until: restart.until }
    if (performance.now() >= this.#heartbeatWindow.until) return false

    const lastHeartbeatTime = `${new Date().toISOString().slice(0, 19)}Z`
    const conditions = node.status.conditions.map((condition) =>
      condition === readyCondition ? { ...condition, lastHeartbeatTime } : condition,
    )
    await patchObject(api, `${path}/status`, node, { status: { conditions } })
    return true
  }
}

interface Restart {
  readonly node: string
  /** The resourceVersion of the kubelet's Lease just after k3s exited. A change means that the kubelet is back. */
  lease: string | null
  readonly until: number
}
