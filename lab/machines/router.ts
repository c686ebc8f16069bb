/** A NAT router between a site and the network outside. */
import { MESH_PORT } from '../../src/core/base/mesh-defaults.ts'
import { inNetworkOf, type Lease, type Switch } from './switch.ts'

/**
 * The behaviour of a NAT.
 * - full-cone: after a machine has sent from a UDP port, any host can reach it there.
 * - port-restricted: only contacted endpoints can reply. All destinations see the same port.
 * - port-changing: like port-restricted, but WireGuard's public port differs from its local port.
 * - symmetric: each destination sees a different port.
 */
export type NatKind = 'full-cone' | 'port-restricted' | 'port-changing' | 'symmetric'

/** The outbound traffic that the router allows. `https` allows only TCP to port 443. */
export type Egress = 'all' | 'tcp' | 'https'

export interface RouterOptions {
  readonly nat: NatKind
  readonly egress: Egress
  /** The packet loss in each direction. */
  readonly lossPercent: number
  /** The router's address in the site's /24 network. */
  readonly address: string
  /** TCP and UDP port forwards to a machine of the site. */
  readonly forwards: { readonly ports: readonly number[]; readonly to: string } | null
}

export interface Router {
  /** Connects the router to the outer network, or reconnects it with a new address. */
  connect(before: Switch, port: number, lease: Lease): Promise<void>
  /** Flushes the connection tracking table, as a power cut would. */
  flushConntrack(): Promise<void>
}

/** The public WireGuard port behind a `port-changing` NAT. */
export const CHANGED_PORT = 40_001

const MASQUERADE: Readonly<Record<NatKind, readonly string[]>> = {
  'full-cone': ['masquerade'],
  'port-restricted': ['masquerade'],
  'port-changing': [`udp sport ${MESH_PORT} masquerade to :${CHANGED_PORT}`, 'masquerade'],
  symmetric: ['masquerade fully-random'],
}

const ALLOWED: Readonly<Record<Egress, string>> = {
  all: 'accept',
  tcp: 'meta l4proto tcp accept',
  https: 'tcp dport 443 accept',
}

/** Returns the router's IPv4 nftables rules. br0 is the LAN interface, and eth0 is the WAN interface. */
function rulesOf({ nat, egress, lossPercent, forwards }: RouterOptions): string {
  const forward =
    forwards === null || forwards.ports.length === 0
      ? ''
      : `meta l4proto { tcp, udp } th dport { ${forwards.ports.join(', ')} } dnat to ${forwards.to}`
  const [remember, find] =
    nat === 'full-cone'
      ? ['add @senders { udp sport : ip saddr }', 'dnat to udp dport map @senders']
      : ['', '']
  return `
table ip router {
  # The machine behind a UDP port, while the router gives it the port that it sends from.
  map senders { type inet_service : ipv4_addr; flags dynamic, timeout; timeout 5m; size 4096; }
  chain before { type nat hook prerouting priority dstnat; iifname "eth0" jump arriving; }
  chain arriving {
    ${forward}
    ${find}
  }
  chain after {
    type nat hook postrouting priority srcnat
    ${MASQUERADE[nat].map((rule) => `oifname "eth0" ${rule}`).join('\n    ')}
  }
  chain through {
    type filter hook forward priority filter; policy drop
    numgen random mod 100 < ${lossPercent} drop
    ct state invalid drop
    iifname "br0" oifname "eth0" ${remember}
    ct state established,related accept
    ct status dnat accept
    iifname "br0" oifname "eth0" ${ALLOWED[egress]}
  }
  chain here { type filter hook input priority filter; iifname "eth0" ct state new meta l4proto { tcp, udp } drop; }
}
`
}

/** As on most home routers, IPv6 has no NAT, but a stateful firewall blocks inbound connections. */
const ipv6Rules = ({ egress, lossPercent }: RouterOptions): string => `
table ip6 router {
  chain through {
    type filter hook forward priority filter; policy drop
    numgen random mod 100 < ${lossPercent} drop
    ct state established,related accept
    iifname "br0" oifname "eth0" ${ALLOWED[egress]}
  }
}
`

/** Answers ARP only on the interface that has the address, and does not pick up flushed connections mid-stream. */
const SETTINGS = `
echo 1 > /proc/sys/net/ipv4/ip_forward
echo 1 > /proc/sys/net/ipv4/conf/all/arp_ignore
echo 0 > /proc/sys/net/netfilter/nf_conntrack_tcp_loose
`

/** Creates a router on the site's switch. */
export async function createRouter(site: Switch, options: RouterOptions): Promise<Router> {
  const run = (argv: readonly string[], input?: string) => inNetworkOf(site.pid, argv, input)
  await run(['ip', 'addr', 'add', `${options.address}/24`, 'broadcast', '+', 'dev', 'br0'])
  await run(['nft', '-f', '-'], `${rulesOf(options)}${ipv6Rules(options)}`)
  // The rules load the module nf_conntrack, without which its settings do not exist.
  await run(['sh', '-e'], SETTINGS)
  let uplink: { readonly before: Switch; readonly port: number } | null = null
  return {
    connect: async (before, port, lease) => {
      await uplink?.before.unplug(uplink.port)
      uplink = { before, port }
      await before.plug(port, site.pid, lease)
    },
    flushConntrack: () => run(['conntrack', '--flush']),
  }
}
