/** Checks that this machine's IPv4 addresses are unique on their LANs, and that no policy route diverts those LANs. */
import { errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { readTextOrNull } from '../../base/files/read.ts'
import { runTool } from '../../net/mesh/network-tools.ts'
import { defaultGateway } from '../../net/mesh/pod-routes.ts'
import { ipOf, parseAddress } from '../../net/p2p/addresses/addresses.ts'
import { type LanAddress, lanAddresses } from '../../net/p2p/addresses/interfaces.ts'
import { findDivertingRoute, nearbyAddresses } from '../../net/shared-address/network-interface.ts'
import { type CheckResult, notChecked } from './environment.ts'

/** Runs a check for each LAN on which muster listens. The check throws if it cannot tell. */
function checkLans(
  listen: readonly string[],
  subject: string,
  check: (lan: LanAddress) => Promise<HostProblem[]>,
): Promise<CheckResult<HostProblem>[]> {
  const ips = listen.map((text) => ipOf(parseAddress(text)))
  const lans = lanAddresses().filter(({ address }) => ips.includes('0.0.0.0') || ips.includes(address))

  return Promise.all(
    lans.map(async (lan) => {
      const name = `${subject} of ${lan.device}`
      try {
        return { name, about: lan.cidr, problems: await check(lan) }
      } catch (error) {
        return notChecked(name, errorText(error))
      }
    }),
  )
}

export const checkRoutes = (listen: readonly string[]): Promise<CheckResult<HostProblem>[]> =>
  checkLans(listen, 'route', async ({ address, cidr }) => {
    const localAddresses = lanAddresses().map((lan) => lan.address)
    const neighbour = nearbyAddresses(address, [cidr]).find((ip) => !localAddresses.includes(ip))
    const route = await findDivertingRoute(neighbour ?? address)
    return route === null ? [] : [{ code: 'network.policy-route', ...route }]
  })

export const checkDuplicateAddresses = (listen: readonly string[]): Promise<CheckResult<HostProblem>[]> =>
  checkLans(listen, 'address', duplicateProblems)

const parseMacAddresses = (output: string): string[] =>
  output.toLowerCase().match(/(?<=\[)[\da-f:]{17}(?=\])/g) ?? []

/** Sends ARP probes (RFC 5227). The kernel's own requests would not do: Linux ignores a request from its own address. */
async function duplicateProblems({ device, address }: LanAddress): Promise<HostProblem[]> {
  const {
    stdout,
    errno,
    why: reason,
  } = await runTool('arping', ['-D', '-c', '2', '-I', device, address], 10_000)
  if (errno === 'ENOENT') throw new Error('the arping of iputils is not installed')
  if (/^Received 0 /m.test(stdout)) return []
  if (parseMacAddresses(stdout).length === 0) throw new Error(`arping failed: ${reason.slice(0, 200)}`)

  // `-D` ends at the first answer, which may come from this machine. The same probe without it shows all answers.
  const fullProbe = await runTool('arping', ['-b', '-s', '0.0.0.0', '-c', '2', '-I', device, address], 10_000)
  // Node lists only interfaces that have an address, but a spare port without one answers too.
  const links = await runTool('ip', ['link'], 10_000)
  if (!links.ok) throw new Error('`ip link` failed')
  const mac = parseMacAddresses(stdout + fullProbe.stdout).find(
    (candidate) => !links.stdout.includes(candidate),
  )
  if (mac === undefined) throw new Error('an interface of this machine answers the ARP probe')

  // The gateways of some clouds and Wi-Fi networks answer for every address.
  const neighbours = readTextOrNull('/proc/net/arp')?.split('\n') ?? []
  const gateway = defaultGateway()
  if (neighbours.some((line) => line.startsWith(`${gateway} `) && line.includes(mac))) {
    throw new Error('the gateway answers the ARP probe')
  }

  return [
    {
      code: 'network.duplicate-address',
      message: `another machine (${mac}) also uses this machine’s IP address ${address} on ${device}`,
      hint: 'give one of the two machines another address. Clones with the same /etc/machine-id get the same address by DHCP: on each new clone, run `truncate -s 0 /etc/machine-id; rm -f /var/lib/dbus/machine-id`, and reboot',
    },
  ]
}
