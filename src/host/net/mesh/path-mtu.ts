/**
 * Probes the path MTU to each peer by sending full-size packets through WireGuard. Some uplinks drop fragments, so
 * pings pass but transfers stall. In that case the peer gets a route with a lower MTU.
 */

import type { RelayFacts } from '../../../core/plan/orders.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { isUdpRefused } from '../reachability.ts'
import { toolFailed } from './mesh-problems.ts'
import { MTU_DEFAULT, MTU_MIN } from './mesh-timing.ts'
import { runNetworkTool } from './network-tools.ts'
import { podRoutesIn, readKernelRoutes } from './pod-routes.ts'
import { hostOfEndpoint } from './usable-peers.ts'

/** The UDP discard port. Normally nothing listens there, so the peer's kernel replies "port unreachable". */
export const DISCARD_PORT = 9
const FULL_BYTES = MTU_DEFAULT - 28
const LOW_MTU = ['mtu', String(MTU_MIN)]

/**
 * How often an unanswered MTU probe is attempted (3 s each). Retries bridge a brief outage, such as an uplink failover.
 */
const TRIES = 3
/** The retry delay if no MTU probe is answered, for example because a firewall still blocks mesh traffic. */
const UNREACHABLE_RETRY_MS = 5 * 60_000
/**
 * The interval for probing a working path's MTU again, because an uplink may start dropping large packets at any time.
 */
const REPROBE_MS = 30_000
/**
 * A direct path's MTU is probed again only after this many bytes were sent, so that an idle mesh sends no probes. The
 * threshold is low enough that a transfer stalled by dropped large packets still reaches it.
 */
const IN_USE_BYTES = 6 * 1024

export interface PathMtuOptions {
  readonly interfaceName: string
  routes(): string
  uplinks(): string
  readonly log: WriteLog
}

export class PathMtu {
  readonly #address: string
  readonly #ports: PathMtuOptions
  /** The network path (next hop and local uplinks) whose MTU was last probed, or null if a new probe is needed. */
  #tried: string | null = null
  /**
   * The peer's pod CIDRs for which muster has lowered the route MTU. Null if traffic to the peer uses the normal MTU.
   */
  #lowMtuRanges: string | null = null
  #sentBytes = 0
  /** The time and WireGuard's sent-bytes counter at the last successful full-size probe of a direct path. */
  #passed: { readonly at: number; readonly sentBytes: number } | null = null

  constructor(address: string, ports: PathMtuOptions) {
    this.#address = address
    this.#ports = ports
  }

  /**
   * Records the current route to the peer, and probes its MTU if the route has changed or a periodic probe is due.
   * Routes through a TCP tunnel are not probed, because a tunnel carries packets of any size.
   */
  saw({ by, endpoint, via }: DatagramRoute, sentBytes: number): void {
    this.#sentBytes = sentBytes
    // Identify the path by its next hop and this machine's uplinks. A change of either triggers a new MTU probe,
    // because a backup uplink such as LTE may have a smaller MTU.
    const next = by === 'relay' ? via : by === 'direct' && endpoint !== null ? hostOfEndpoint(endpoint) : null
    if (next === null) return
    const pathKey = `${next},${this.#ports.uplinks()}`
    const before = this.#isDue() ? '' : this.#tried
    this.#tried = pathKey
    const done =
      pathKey === before ? this.#setPodMtu() : this.#probe(pathKey, before === null, by === 'relay')
    done.catch((error: Error) => {
      this.#ports.log('warn', 'mesh.path.untried', { address: this.#address, message: error.message })
      this.#retry(pathKey, REPROBE_MS)
    })
  }

  #isDue(): boolean {
    if (this.#passed === null) return false
    const { at, sentBytes } = this.#passed
    return performance.now() - at >= REPROBE_MS && Math.abs(this.#sentBytes - sentBytes) >= IN_USE_BYTES
  }

  forget(): void {
    this.#passed = null
    this.#tried = null
    this.#lowMtuRanges = null
  }

  #retry(pathKey: string, afterMs: number): void {
    const forget = (): void => {
      if (this.#tried === pathKey) this.#tried = null
    }

    setTimeout(forget, afterMs).unref()
  }

  async #probe(pathKey: string, isFirst: boolean, isRelayed: boolean): Promise<void> {
    this.#passed = null
    const address = this.#address
    const name = this.#ports.interfaceName
    if (hasRoute(readKernelRoutes(), name, address)) {
      // A host route that lowers the MTU for this peer already exists. If this daemon has not measured the path MTU
      // yet, the route is the result from before a daemon restart, so keep it instead of measuring again.
      if (isFirst) {
        this.#lowMtuRanges = ''
        return
      }
      await runNetworkTool('ip', ['route', 'delete', `${address}/32`, 'dev', name])
      await this.#setPodMtu([])
      this.#lowMtuRanges = null
    }
    const isReachable = (bytes?: number): Promise<boolean> => isUdpRefused(address, DISCARD_PORT, bytes)
    for (let tries = 1; tries <= TRIES && this.#tried === pathKey; tries++) {
      if (!(await isReachable())) continue
      if (await isReachable(FULL_BYTES)) {
        if (isRelayed) this.#retry(pathKey, REPROBE_MS)
        else this.#passed = { at: performance.now(), sentBytes: this.#sentBytes }
        return
      }
      // A packet of the full MTU got no reply. If a small packet does get a reply, the path drops large packets, so
      // lower the MTU. Otherwise the peer is simply unreachable.
      if (await isReachable()) return await this.#reduceMtu(pathKey)
    }
    this.#retry(pathKey, UNREACHABLE_RETRY_MS)
  }

  async #reduceMtu(pathKey: string): Promise<void> {
    const address = this.#address
    const name = this.#ports.interfaceName
    if (this.#tried !== pathKey) return
    this.#ports.log('info', 'mesh.path.narrow', { address, mtu: MTU_MIN })
    const added = await runNetworkTool('ip', ['route', 'replace', `${address}/32`, 'dev', name, ...LOW_MTU])
    if (!added.ok) throw toolFailed('ip route replace', added.stderr)
    this.#lowMtuRanges = ''
    await this.#setPodMtu()
  }

  /**
   * Sets the MTU on the routes to the peer's pods, because flannel's `host-gw` routes do not inherit the MTU of the
   * route to the peer.
   */
  async #setPodMtu(size: readonly string[] = LOW_MTU): Promise<void> {
    const address = this.#address
    const name = this.#ports.interfaceName
    if (this.#lowMtuRanges === null) return
    const ranges = podRoutesIn(this.#ports.routes(), name, `${address}/32`).get(address) ?? []
    if (size === LOW_MTU && ranges.join() === this.#lowMtuRanges) return
    this.#lowMtuRanges = ranges.join()
    for (const range of ranges) {
      await runNetworkTool('ip', ['route', 'change', range, 'via', address, 'dev', name, ...size])
    }
  }
}

const hasRoute = (table: string, name: string, address: string): boolean => {
  const destination = Buffer.from(address.split('.').map(Number).reverse()).toString('hex').toUpperCase()
  return table.split('\n').some((line) => line.startsWith(`${name}\t${destination}\t`))
}

export interface DatagramRoute {
  readonly by: 'none' | 'direct' | 'relay' | 'tcp'
  /** WireGuard's endpoint for the peer: either the peer's address or the loopback address of a tunnel. */
  readonly endpoint: string | null
  readonly via: RelayFacts['via']
  readonly why: string
  /** Why WireGuard cannot reach the peer directly, such as blocked UDP. Null if no cause is known. */
  readonly obstacle: RelayFacts['obstacle']
}
