/**
 * Path MTU discovery per peer, with full packets through WireGuard. Some lines drop fragments: pings pass,
 * but a transfer stalls. Then a route with a lower MTU makes packets smaller.
 */
import type { WriteLog } from '../../base/log/log.ts'
import { isUdpRefused } from '../reachability.ts'
import { MTU_DEFAULT, MTU_MIN } from './mesh-timing.ts'
import { runNetworkTool } from './network-tools.ts'
import type { DatagramRoute } from './peer-path.ts'
import { parseKernelRoutes, podRoutesIn, readKernelRoutes } from './pod-routes.ts'
import { hostOfEndpoint } from './usable-peers.ts'

/** UDP `discard`: nobody offers it, so the peer's kernel answers "port unreachable". */
export const DISCARD_PORT = 9
const FULL_BYTES = MTU_DEFAULT - 28
const NARROW = ['mtu', String(MTU_MIN)]

/** Three seconds each, for a path over another uplink. */
const TRIES = 3
/** A firewall may keep the mesh out until a person opens it. */
const SILENT_MS = 5 * 60_000
/** A line may begin to lose long packets at any time. */
const AGAIN_MS = 30_000
/**
 * A direct path is only tried again after it was given this much, so that an idle mesh stays quiet. The first
 * packets of a transfer that stalls are more, and so are the repetitions of a single full one.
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
  /** Where full packets were tried; null to retry. */
  #tried: string | null = null
  /** Ranges behind the peer with smaller packets; null without. */
  #narrow: string | null = null
  #sentBytes = 0
  /** Full packets passed a direct path then, after WireGuard had sent this much on it. */
  #passed: { readonly at: number; readonly sentBytes: number } | null = null

  constructor(address: string, ports: PathMtuOptions) {
    this.#address = address
    this.#ports = ports
  }

  /** @param route over TCP, packets may have any size */
  saw({ by, endpoint, via }: DatagramRoute, sentBytes: number): void {
    this.#sentBytes = sentBytes
    // A second uplink, such as a mobile one, may carry less.
    const next = by === 'relay' ? via : by === 'direct' && endpoint !== null ? hostOfEndpoint(endpoint) : null
    if (next === null) return
    const way = `${next},${this.#ports.uplinks()}`
    const before = this.#isDue() ? '' : this.#tried
    this.#tried = way
    const done = way === before ? this.#tellPods() : this.#try(way, before === null, by === 'relay')
    done.catch((error: Error) => {
      this.#ports.log('warn', 'mesh.path.untried', { address: this.#address, message: error.message })
    })
  }

  #isDue(): boolean {
    if (this.#passed === null) return false
    const { at, sentBytes } = this.#passed
    return performance.now() - at >= AGAIN_MS && Math.abs(this.#sentBytes - sentBytes) >= IN_USE_BYTES
  }

  forget(): void {
    this.#passed = null
    this.#tried = null
    this.#narrow = null
  }

  #retry(way: string, afterMs: number): void {
    const forget = (): void => {
      if (this.#tried === way) this.#tried = null
    }
    setTimeout(forget, afterMs).unref()
  }

  async #try(way: string, isFirst: boolean, isRelayed: boolean): Promise<void> {
    this.#passed = null
    const [address, name] = [this.#address, this.#ports.interfaceName]
    if (hasRoute(readKernelRoutes(), name, address)) {
      // From an earlier run of the daemon.
      if (isFirst) {
        this.#narrow = ''
        return
      }
      await runNetworkTool('ip', ['route', 'delete', `${address}/32`, 'dev', name])
      await this.#tellPods([])
      this.#narrow = null
    }
    const isThere = (bytes?: number): Promise<boolean> => isUdpRefused(address, DISCARD_PORT, bytes)
    for (let tries = 1; tries <= TRIES && this.#tried === way; tries++) {
      if (!(await isThere())) continue
      if (await isThere(FULL_BYTES)) {
        if (isRelayed) this.#retry(way, AGAIN_MS)
        else this.#passed = { at: performance.now(), sentBytes: this.#sentBytes }
        return
      }
      // The whole path may have died meanwhile.
      if (await isThere()) return await this.#narrowTo(way)
    }
    this.#retry(way, SILENT_MS)
  }

  async #narrowTo(way: string): Promise<void> {
    const [address, name] = [this.#address, this.#ports.interfaceName]
    if (this.#tried !== way) return
    this.#ports.log('info', 'mesh.path.narrow', { address, mtu: MTU_MIN })
    await runNetworkTool('ip', ['route', 'replace', `${address}/32`, 'dev', name, ...NARROW])
    this.#narrow = ''
    await this.#tellPods()
  }

  /** flannel with `host-gw` has its own routes to the peer's pods, which ignore the MTU of the peer's. */
  async #tellPods(size: readonly string[] = NARROW): Promise<void> {
    const [address, name] = [this.#address, this.#ports.interfaceName]
    if (this.#narrow === null) return
    const ranges = podRoutesIn(this.#ports.routes(), name, `${address}/32`).get(address) ?? []
    if (size === NARROW && ranges.join() === this.#narrow) return
    this.#narrow = ranges.join()
    for (const range of ranges)
      await runNetworkTool('ip', ['route', 'change', range, 'via', address, 'dev', name, ...size])
  }
}

export const uplinksIn = (table: string): string =>
  parseKernelRoutes(table)
    .flatMap(({ device, destination, gateway }) =>
      destination === '00000000' ? [`${device} ${gateway}`] : [],
    )
    .join()

const hasRoute = (table: string, name: string, address: string): boolean => {
  const destination = Buffer.from(address.split('.').map(Number).reverse()).toString('hex').toUpperCase()
  return table.split('\n').some((line) => line.startsWith(`${name}\t${destination}\t`))
}
