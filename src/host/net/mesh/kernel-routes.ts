/**
 * Maintains the kernel routes into the mesh. Programs such as systemd-networkd remove foreign routes, so a UDP socket
 * checks every few seconds how a packet to the mesh would be routed.
 *
 * Kubernetes Services need a route on machines without a default route, because kube-proxy redirects traffic only after
 * the route lookup. That route is in table `default` (253), which is consulted last, so a real default route wins.
 *
 * If a VPN's table is consulted first, such as Tailscale's with `10.0.0.0/8` or an exit node, it would capture all mesh
 * traffic. A policy rule then sends the mesh range to the main table.
 */

import { createSocket } from 'node:dgram'
import { isIPv4 } from 'node:net'
import ipaddr from 'ipaddr.js'
import * as z from 'zod'
import { prefixLength } from '../../../core/plan/mesh-addresses.ts'
import type { MeshSpec } from '../../../core/plan/specs.ts'
import type { WriteLog } from '../../base/log/log.ts'
import type { ProgramOutcome } from '../../base/run-program.ts'
import { meshErrorToProblem } from './mesh-problems.ts'
import { runNetworkTool } from './network-tools.ts'

/** The priority of the mesh's policy routing rule. It precedes Tailscale's rules, which begin at 5210. */
const POLICY_RULE_PRIORITY = 5_100
const REPAIR_INTERVAL_MS = 60_000
/**
 * A missing kernel route is restored at once until this many consecutive attempts have failed, and after that only
 * periodically. A single failure may just be a race with another program that edits routes.
 */
const FAILED_REPAIRS_MAX = 3
const ANY_PORT = 9

interface KernelRoutesOptions {
  readonly interfaceName: string
  services(): readonly string[]
  podsBypassMesh(): boolean
  readonly log: WriteLog
}

export class KernelRoutes {
  readonly #options: KernelRoutesOptions
  #nextRepairAt = Number.NEGATIVE_INFINITY
  /** How many consecutive attempts to restore a missing kernel route for the mesh have failed. */
  #failedRepairs = 0
  /** Whether the kernel supports multiple routing tables (policy routing). A failed check is repeated. */
  #hasPolicyRouting = false

  constructor(options: KernelRoutesOptions) {
    this.#options = options
  }

  /**
   * Restores the kernel routes to the mesh and Service ranges if they are missing. A failed repair is retried later.
   * `isNew` means that the interface was just configured, and skips the check for missing routes.
   */
  async reconcile(spec: MeshSpec, isNew: boolean): Promise<void> {
    const now = performance.now()
    const isDue = isNew || now >= this.#nextRepairAt
    if (!isDue && (this.#failedRepairs >= FAILED_REPAIRS_MAX || (await this.#routesExist(spec)))) return

    this.#nextRepairAt = now + REPAIR_INTERVAL_MS
    this.#hasPolicyRouting ||= (await runNetworkTool('ip', ['rule', 'show'])).ok
    if (this.#hasPolicyRouting) await this.#repair(spec)
    this.#failedRepairs = (await this.#routesExist(spec)) ? 0 : this.#failedRepairs + 1
  }

  /**
   * Whether the kernel would send to the mesh range from this machine's mesh address, and has a route to each IPv4
   * Service range.
   */
  async #routesExist({ address }: MeshSpec): Promise<boolean> {
    const serviceIps = this.#options.services().flatMap((range) => range.split('/')[0] ?? [])
    const serviceSources = await Promise.all(serviceIps.filter((host) => isIPv4(host)).map(sourceAddressTo))
    return (await sourceAddressTo(neighbourOf(address))) === address && !serviceSources.includes(null)
  }

  async #repair({ cidr, address }: MeshSpec): Promise<void> {
    const { interfaceName, services, podsBypassMesh, log } = this.#options
    // Re-add the routes to the mesh and Service CIDRs, which another program may have deleted. Then use `route get` to
    // verify that mesh traffic leaves through the mesh interface.
    const commands = [
      `route add ${networkOf(cidr)} dev ${interfaceName} scope link src ${address} protocol kernel\n`,
      serviceRoutes(interfaceName, services()),
      `route get ${neighbourOf(address)}\n`,
    ].join('')
    const device = await routedDevice(
      runNetworkTool('ip', ['-json', '-force', '-batch', '-'], { text: commands }),
    )
    if (device === null || device === interfaceName) return

    const localTrafficOnly = podsBypassMesh() ? ['iif', 'lo'] : []
    const rule = ['rule', 'add', ...localTrafficOnly, ...buildPolicyRule(cidr)]
    const taggedOutcome = await nullOnError(runNetworkTool('ip', [...rule, 'protocol', 'kernel']))
    // Older versions of `ip rule` do not support the `protocol` argument.
    const isProtocolUnsupported = taggedOutcome?.ok === false && !taggedOutcome.stderr.includes('File exists')
    const outcome = isProtocolUnsupported ? await nullOnError(runNetworkTool('ip', rule)) : taggedOutcome

    // Another interface was capturing mesh traffic. Warn only when the policy rule that overrides its route is new, to
    // avoid a warning on every check. If the rule does not help, `muster status` reports the conflict.
    if (outcome?.ok === true) log('warn', 'mesh.range.claimed', { range: cidr, by: device })
  }
}

const nullOnError = (run: Promise<ProgramOutcome>): Promise<ProgramOutcome | null> => run.catch(() => null)

export const buildPolicyRule = (cidr: string): string[] => [
  ...['to', networkOf(cidr), 'lookup', 'main'],
  ...['priority', String(POLICY_RULE_PRIORITY)],
]

/** Clears the host bits (`10.43.0.1/16` becomes `10.43.0.0/16`), as the kernel requires for routes. */
const networkOf = (cidr: string): string =>
  `${ipaddr.IPv4.networkAddressFromCIDR(cidr)}/${prefixLength(cidr)}`

export const serviceRoutes = (name: string, services: readonly string[]): string =>
  services
    .filter((range) => ipaddr.IPv4.isValidCIDR(range))
    .map((range) => `route replace ${networkOf(range)} dev ${name} table 253 protocol kernel\n`)
    .join('')

/** Returns the source address that the kernel would use to reach `address`, or null if there is no route. */
function sourceAddressTo(address: string): Promise<string | null> {
  return new Promise((resolve) => {
    const socket = createSocket('udp4')

    const finish = (source: string | null): void => {
      socket.close()
      resolve(source)
    }

    socket.once('error', () => finish(null))
    socket.connect(ANY_PORT, address, (error?: Error) => finish(error ? null : socket.address().address))
  })
}

/** Returns another address close to this one, for testing how the kernel routes the mesh range. */
function neighbourOf(address: string): string {
  const bytes = ipaddr.IPv4.parse(address).toByteArray()
  return bytes.with(3, (bytes[3] ?? 0) ^ 2).join('.')
}

const routeGetSchema = z.array(z.object({ type: z.string().optional(), dev: z.string().optional() })).min(1)

/**
 * Returns the interface name in the output of `ip route get`. Returns null if the destination is local, which happens
 * when kube-proxy assigns a peer's address to a local interface.
 */
export async function routedDevice(lookup: Promise<Pick<ProgramOutcome, 'stdout'>>): Promise<string | null> {
  try {
    const [route] = routeGetSchema.parse(JSON.parse((await lookup).stdout.trim().split('\n').at(-1) ?? ''))
    return route?.type === 'local' ? null : (route?.dev ?? null)
  } catch (error) {
    // A "Permission denied" from `ip route get` means that a route of type `prohibit` blocks the destination. Some VPNs
    // add such routes while disconnected. After any other error, the route is unknown (null).
    return meshErrorToProblem(error).code === 'mesh.not-permitted' ? 'prohibit' : null
  }
}
