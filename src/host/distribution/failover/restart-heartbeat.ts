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
import { patchObject, type Requests, readObject } from '../kubernetes/objects.ts'
import { conditionOf, nodeSchema } from '../kubernetes/schemas.ts'
import type { ExitReason } from '../service/exit-reason.ts'
import { leaseOf } from './lost-taint.ts'

const HEARTBEAT_MS = 10_000
const RETRY_MS = 1_000
/** How long muster sends heartbeats at most. No kubelet probes or restarts the pods during that time. */
const RESTART_LIMIT_MS = 120_000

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
  /** The version of the kubelet's Lease at the last restart, and when the heartbeats for that restart end. */
  #last: { readonly lease: string; readonly until: number } | null = null

  constructor(options: RestartHeartbeatOptions) {
    this.#options = options
  }

  /** Starts the heartbeats if k3s lost a leader election. Any other exit stops them, because k3s may be broken. */
  onExit({ text }: ExitReason, node: string, servers: readonly Server[]): void {
    this.stop()
    if (!/leaderelection lost/i.test(text)) return
    const { connect, log } = this.#options
    const others = servers.filter(({ name }) => name !== node)
    const restart: Restart = { node, lease: null, until: performance.now() + RESTART_LIMIT_MS }
    let failures = 0
    const attempt = async (): Promise<boolean> => {
      const server = others[failures % others.length]
      if (server === undefined || performance.now() >= restart.until) return false
      const api = await connect(server.address)
      return await this.#send(api, restart).finally(() => api.close())
    }
    const loop: ControllerLoop = new ControllerLoop({
      async reconcile() {
        if (await attempt()) log('info', 'node.heartbeat-sent', { name: node })
        else void loop.stop()
        return HEARTBEAT_MS
      },
      onError(error) {
        failures += 1
        log('debug', 'node.heartbeat-failed', { message: errorText(error) })
        return RETRY_MS
      },
    })
    this.#loop = loop
  }

  stop(): void {
    void this.#loop?.stop()
    this.#loop = null
  }

  /** Sends one heartbeat. Returns false instead if the kubelet is back, the Node is not ready, or the time is up. */
  async #send(api: Requests, restart: Restart): Promise<boolean> {
    const path = nodePath(restart.node)
    const node = await readObject(api, path, nodeSchema)
    const ready = conditionOf(node?.status.conditions ?? [], 'Ready', 'True')
    if (node === null || ready === undefined) return false
    const lease = await leaseOf(api, node)
    restart.lease ??= lease
    if (lease !== restart.lease) return false
    // Repeated exits do not extend the time limit, unless the kubelet has run in between.
    if (this.#last?.lease !== lease) this.#last = { lease, until: restart.until }
    if (performance.now() >= this.#last.until) return false
    const lastHeartbeatTime = `${new Date().toISOString().slice(0, 19)}Z`
    const conditions = node.status.conditions.map((one) =>
      one === ready ? { ...one, lastHeartbeatTime } : one,
    )
    await patchObject(api, `${path}/status`, node, { status: { conditions } })
    return true
  }
}

interface Restart {
  readonly node: string
  /** The version of the kubelet's Lease when muster first read it after the exit. */
  lease: string | null
  readonly until: number
}
