/**
 * Kernel routes into the mesh. Programs such as systemd-networkd remove foreign routes, so a socket shows
 * every few seconds where a packet into the mesh would go.
 *
 * **To Kubernetes Services,** without a default route: kube-proxy redirects such traffic only once the kernel
 * has found a route. Table `default` (253) is read last, so a real default route wins.
 *
 * **To the machines,** if a VPN's table is read first: Tailscale's `10.0.0.0/8` or exit node would take all
 * mesh traffic. A policy rule sends the mesh's range to the main table.
 */
import { createSocket } from 'node:dgram'
import { isIPv4 } from 'node:net'
import ipaddr from 'ipaddr.js'
import * as z from 'zod'
import { prefixLength } from '../../../core/plan/mesh-addresses.ts'
import type { MeshOrder } from '../../../core/plan/orders.ts'
import type { WriteLog } from '../../base/log/log.ts'
import type { ProgramOutcome } from '../../base/run-program.ts'
import { runNetworkTool } from './network-tools.ts'

/** Tailscale's rules begin at 5210. */
const PRIORITY = 5_100
const APART_MS = 60_000
/** Then only once in {@link APART_MS}. One proves nothing: a route may be removed just after it was added. */
const VAIN_MAX = 3
const ANY_PORT = 9

interface KernelRoutesOptions {
  readonly interfaceName: string
  services(): readonly string[]
  podsBypassMesh(): boolean
  readonly log: WriteLog
}

export class KernelRoutes {
  readonly #ports: KernelRoutesOptions
  #nextAt = Number.NEGATIVE_INFINITY
  /** Tries in a row after which a route was still missing. */
  #vain = 0
  /** Null until known. With one table, all this would be in the main one. */
  #hasTables: boolean | null = null

  constructor(ports: KernelRoutesOptions) {
    this.#ports = ports
  }

  /** The mesh works without most of it, so `ip` may fail. */
  async look(order: MeshOrder, isNew: boolean): Promise<void> {
    const now = performance.now()
    const isDue = isNew || now >= this.#nextAt
    if (!isDue && (this.#vain >= VAIN_MAX || (await this.#areThere(order)))) return
    this.#nextAt = now + APART_MS
    this.#hasTables ??= (await runNetworkTool('ip', ['rule', 'show'])).ok
    if (this.#hasTables) await this.#mend(order)
    this.#vain = (await this.#areThere(order)) ? 0 : this.#vain + 1
  }

  async #areThere({ address }: MeshOrder): Promise<boolean> {
    const hosts = this.#ports.services().flatMap((range) => range.split('/')[0] ?? [])
    const services = await Promise.all(hosts.filter((host) => isIPv4(host)).map(sourceAddressTo))
    return (await sourceAddressTo(neighbourOf(address))) === address && !services.includes(null)
  }

  async #mend({ cidr, address }: MeshOrder): Promise<void> {
    const { interfaceName, services, podsBypassMesh, log } = this.#ports
    // Comes with the address, unless somebody removed it.
    const text = [
      `route add ${networkOf(cidr)} dev ${interfaceName} scope link src ${address} protocol kernel\n`,
      serviceRoutes(interfaceName, services()),
      `route get ${neighbourOf(address)}\n`,
    ].join('')
    // Also for a route that forbids the range; some VPNs have one while they are off.
    const way = await orNull(runNetworkTool('ip', ['-json', '-force', '-batch', '-'], { text }))
    const device = way === null ? 'prohibit' : deviceIn(way.stdout)
    if (device === null || device === interfaceName) return
    const own = podsBypassMesh() ? ['iif', 'lo'] : []
    const rule = ['rule', 'add', ...own, ...policyRuleFor(cidr)]
    const marked = await orNull(runNetworkTool('ip', [...rule, 'protocol', 'kernel']))
    // An older `ip` does not know the mark.
    const isUnknown = marked?.ok === false && !marked.stderr.includes('File exists')
    const added = isUnknown ? await orNull(runNetworkTool('ip', rule)) : marked
    // If the rule was there already, a route of the main table is in the way, which status reports.
    if (added?.ok === true) log('warn', 'mesh.range.claimed', { range: cidr, by: device })
  }
}

const orNull = (run: Promise<ProgramOutcome>): Promise<ProgramOutcome | null> => run.catch(() => null)

export const policyRuleFor = (cidr: string): string[] => [
  ...['to', networkOf(cidr), 'lookup', 'main'],
  ...['priority', String(PRIORITY)],
]

/** `10.43.0.1/16` becomes 10.43.0.0/16: the kernel accepts nothing else. */
const networkOf = (cidr: string): string =>
  `${ipaddr.IPv4.networkAddressFromCIDR(cidr)}/${prefixLength(cidr)}`

export const serviceRoutes = (name: string, services: readonly string[]): string =>
  services
    .filter((range) => ipaddr.IPv4.isValidCIDR(range))
    .map((range) => `route replace ${networkOf(range)} dev ${name} table 253 protocol kernel\n`)
    .join('')

function sourceAddressTo(address: string): Promise<string | null> {
  return new Promise((resolve) => {
    const socket = createSocket('udp4')
    const end = (source: string | null): void => {
      socket.close()
      resolve(source)
    }
    socket.once('error', () => end(null))
    socket.connect(ANY_PORT, address, () => end(socket.address().address))
  })
}

function neighbourOf(address: string): string {
  const bytes = ipaddr.IPv4.parse(address).toByteArray()
  return bytes.with(3, (bytes[3] ?? 0) ^ 2).join('.')
}

const wayTo = z.array(z.object({ type: z.string().optional(), dev: z.string().optional() })).min(1)

/** Null for an address of this machine: kube-proxy may keep members' addresses on an interface. */
function deviceIn(text: string): string | null {
  try {
    const [way] = wayTo.parse(JSON.parse(text.trim().split('\n').at(-1) ?? ''))
    return way?.type === 'local' ? null : (way?.dev ?? null)
  } catch {
    return null
  }
}
