/** Lists this machine's network interfaces. Unlike Node's API, it includes interfaces without an IP address. */
import * as z from 'zod'
import type { NetworkInterface } from '../config/machine/per-machine-config.ts'
import { jsonOrNull } from '../host/base/files/json.ts'
import { runProgram } from '../host/base/run-program.ts'

const linksSchema = z.array(
  z.object({
    ifname: z.string(),
    link_type: z.string(),
    address: z.string().default(''),
    permaddr: z.string().optional(),
    flags: z.array(z.string()),
    linkinfo: z.object({ info_kind: z.string().optional() }).optional(),
    addr_info: z.array(z.object({ local: z.string(), prefixlen: z.number() })),
  }),
)

export interface Link extends NetworkInterface {
  /** The type of a virtual interface, such as `bond`, or null for a physical interface. */
  readonly kind: string | null
  readonly isConnected: boolean
  /** The IP addresses in CIDR notation, without the IPv6 link-local address that every interface has. */
  readonly ips: readonly string[]
}

const IP_COMMAND_TIMEOUT_MS = 60_000

export async function readLinks(): Promise<readonly Link[]> {
  const { stdout, why: reason } = await runProgram('ip', ['-json', '-details', 'address'], {
    timeoutMs: IP_COMMAND_TIMEOUT_MS,
  })
  const { data } = linksSchema.safeParse(jsonOrNull(stdout))
  if (data === undefined) throw new Error(`\`ip address\` does not list the network interfaces: ${reason}`)

  return data
    .filter(({ link_type }) => link_type === 'ether')
    .map(({ ifname, address, permaddr, flags, linkinfo, addr_info }) => ({
      name: ifname,
      address: permaddr ?? address,
      kind: linkinfo?.info_kind ?? null,
      isConnected: flags.includes('LOWER_UP'),
      ips: addr_info
        .filter(({ local }) => !local.startsWith('fe80:'))
        .map(({ local, prefixlen }) => `${local}/${prefixlen}`),
    }))
}
