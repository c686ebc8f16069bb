/**
 * Probes the path MTU to each peer by sending full-size packets through WireGuard. Some uplinks drop fragments, so
 * pings pass but transfers stall. In that case the peer gets a route with a lower MTU.
 */

import type { ObservedRelayState } from '../../../core/plan/specs.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { isUdpRefused } from '../reachability.ts'
import { toolFailedError } from './mesh-problems.ts'
import { MTU_DEFAULT, MTU_MIN } from './mesh-timing.ts'
import { runNetworkTool } from './network-tools.ts'
import { parsePodRoutes, readKernelRoutes } from './pod-routes.ts'
import { hostOfEndpoint } from './usable-peers.ts'

/** The UDP discard port. Normally nothing listens there, so the peer's kernel replies "port unreachable". */
export const DISCARD_PORT = 9
/** The UDP payload that fills the MTU. The IPv4 and UDP headers take 28 bytes. */
const FULL_PROBE_BYTES = MTU_DEFAULT - 28
const LOW_MTU_ARGS = ['mtu', String(MTU_MIN)]

/**
 * How often an unanswered MTU probe is attempted (3 s each). Retries bridge a brief outage, such as an uplink failover.
 */
const PROBE_ATTEMPTS_MAX = 3
/** The retry delay if no MTU probe is answered, for example because a firewall still blocks mesh traffic. */
const UNREACHABLE_RETRY_DELAY_MS = 5 * 60_000
/**
 * The interval for probing a working path's MTU again, because an uplink may start dropping large packets at any time.
 */
const REPROBE_INTERVAL_MS = 30_000
/**
 * A direct path's MTU is probed again only after this many bytes were sent, so that an idle mesh sends no probes. The
 * threshold is low enough that a transfer stalled by dropped large packets still reaches it.
 */
const REPROBE_AFTER_BYTES = 6 * 1024

export interface PathMtuOptions {
  readonly interfaceName: string
  routes(): string
  uplinks(): string
  readonly log: WriteLog
}

export class PathMtu {
  readonly #address: string
  readonly #options: PathMtuOptions
  /** The network path (next hop and local uplinks) whose MTU was last probed, or null if a new probe is needed. */
  #probedPathKey: string | null = null
  /**
   * The peer's pod CIDRs for which muster has lowered the route MTU, joined by commas. It is empty if only the route to
   * the peer itself has the lower MTU, and null if traffic to the peer uses the normal MTU.
   */
  #lowMtuRanges: string | null = null
  #sentBytes = 0
  /** The time and WireGuard's sent-bytes counter at the last successful full-size probe of a direct path. */
  #lastSuccess: { readonly at: number; readonly sentBytes: number } | null = null

  constructor(address: string, options: PathMtuOptions) {
    this.#address = address
    this.#options = options
  }

  /**
   * Records the current route to the peer, and probes its MTU if the route has changed or a periodic probe is due.
   * Routes through a TCP tunnel are not probed, because a tunnel carries packets of any size.
   */
  observeRoute(route: DatagramRoute, sentBytes: number): void {
    this.#sentBytes = sentBytes
    // Identify the path by its next hop and this machine's uplinks. A change of either triggers a new MTU probe,
    // because a backup uplink such as LTE may have a smaller MTU.
    const nextHop = nextHopOf(route)
    if (nextHop === null) return

    const pathKey = `${nextHop},${this.#options.uplinks()}`
    // The empty key differs from every path, and so forces a probe. Unlike null, it does not count as a first probe.
    const previousKey = this.#isReprobeDue() ? '' : this.#probedPathKey
    this.#probedPathKey = pathKey

    const update =
      pathKey === previousKey
        ? this.#setPodMtu()
        : this.#probe(pathKey, previousKey === null, route.by === 'relay')
    update.catch((error: Error) => {
      this.#options.log('warn', 'mesh.path.untried', { address: this.#address, message: error.message })
      this.#scheduleReprobe(pathKey, REPROBE_INTERVAL_MS)
    })
  }

  #isReprobeDue(): boolean {
    if (this.#lastSuccess === null) return false
    const { at, sentBytes } = this.#lastSuccess
    return (
      performance.now() - at >= REPROBE_INTERVAL_MS &&
      Math.abs(this.#sentBytes - sentBytes) >= REPROBE_AFTER_BYTES
    )
  }

  forget(): void {
    this.#lastSuccess = null
    this.#probedPathKey = null
    this.#lowMtuRanges = null
  }

  #scheduleReprobe(pathKey: string, delayMs: number): void {
    const forget = (): void => {
      if (this.#probedPathKey === pathKey) this.#probedPathKey = null
    }

    setTimeout(forget, delayMs).unref()
  }

  async #probe(pathKey: string, isFirst: boolean, isRelayed: boolean): Promise<void> {
    this.#lastSuccess = null
    const address = this.#address
    const interfaceName = this.#options.interfaceName

    if (hasHostRoute(readKernelRoutes(), interfaceName, address)) {
      // A host route that lowers the MTU for this peer already exists. If this daemon has not measured the path MTU
      // yet, the route is the result from before a daemon restart, so keep it instead of measuring again.
      if (isFirst) {
        this.#lowMtuRanges = ''
        return
      }
      await runNetworkTool('ip', ['route', 'delete', `${address}/32`, 'dev', interfaceName])
      await this.#setPodMtu([])
      this.#lowMtuRanges = null
    }

    const isReachable = (bytes?: number): Promise<boolean> => isUdpRefused(address, DISCARD_PORT, bytes)
    for (let attempt = 1; attempt <= PROBE_ATTEMPTS_MAX && this.#probedPathKey === pathKey; attempt++) {
      if (!(await isReachable())) continue
      if (await isReachable(FULL_PROBE_BYTES)) {
        if (isRelayed) this.#scheduleReprobe(pathKey, REPROBE_INTERVAL_MS)
        else this.#lastSuccess = { at: performance.now(), sentBytes: this.#sentBytes }
        return
      }
      // A packet of the full MTU got no reply. If a small packet does get a reply, the path drops large packets, so
      // lower the MTU. Otherwise the peer is simply unreachable.
      if (await isReachable()) return await this.#reduceMtu(pathKey)
    }
    this.#scheduleReprobe(pathKey, UNREACHABLE_RETRY_DELAY_MS)
  }

  async #reduceMtu(pathKey: string): Promise<void> {
    const address = this.#address
    const interfaceName = this.#options.interfaceName
    if (this.#probedPathKey !== pathKey) return

    this.#options.log('info', 'mesh.path.narrow', { address, mtu: MTU_MIN })
    const outcome = await runNetworkTool('ip', [
      'route',
      'replace',
      `${address}/32`,
      'dev',
      interfaceName,
      ...LOW_MTU_ARGS,
    ])
    if (!outcome.ok) throw toolFailedError('ip route replace', outcome.stderr)
    this.#lowMtuRanges = ''
    await this.#setPodMtu()
  }

  /**
   * Sets the MTU on the routes to the peer's pods, because flannel's `host-gw` routes do not inherit the MTU of the
   * route to the peer.
   */
  async #setPodMtu(mtuArgs: readonly string[] = LOW_MTU_ARGS): Promise<void> {
    const address = this.#address
    const interfaceName = this.#options.interfaceName
    if (this.#lowMtuRanges === null) return
    const ranges = parsePodRoutes(this.#options.routes(), interfaceName, `${address}/32`).get(address) ?? []
    if (mtuArgs === LOW_MTU_ARGS && ranges.join() === this.#lowMtuRanges) return

    this.#lowMtuRanges = ranges.join()
    for (const range of ranges) {
      await runNetworkTool('ip', ['route', 'change', range, 'via', address, 'dev', interfaceName, ...mtuArgs])
    }
  }
}

/** Returns the relay or host to which a route's UDP datagrams go first, or null if the route does not use UDP. */
function nextHopOf({ by, endpoint, via }: DatagramRoute): string | null {
  if (by === 'relay') return via
  return by === 'direct' && endpoint !== null ? hostOfEndpoint(endpoint) : null
}

const hasHostRoute = (table: string, interfaceName: string, address: string): boolean => {
  const destination = Buffer.from(address.split('.').map(Number).reverse()).toString('hex').toUpperCase()
  return table.split('\n').some((line) => line.startsWith(`${interfaceName}\t${destination}\t`))
}

export interface DatagramRoute {
  /** How datagrams travel: not at all, directly, through a UDP relay, or through a TCP tunnel. */
  readonly by: 'none' | 'direct' | 'relay' | 'tcp'
  /** WireGuard's endpoint for the peer: either the peer's address or the loopback address of a tunnel. */
  readonly endpoint: string | null
  readonly via: ObservedRelayState['via']
  readonly why: string
  /** Why WireGuard cannot reach the peer directly, such as blocked UDP. Null if no cause is known. */
  readonly obstacle: ObservedRelayState['obstacle']
}
