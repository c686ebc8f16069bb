/** Checks whether this machine's ufw or firewalld lets the cluster's traffic pass. */
import type { HostProblem } from '../../../../core/base/problem.ts'
import { clusterCidrs } from '../../../distribution/cluster-cidrs.ts'
import { readMachineNetwork } from '../../../distribution/kubernetes/machine/machine-network.ts'
import { parseAddress, portOf } from '../../../net/p2p/addresses/addresses.ts'
import type { CheckResult, PreflightConfig } from '../environment.ts'
import { readFirewalld } from './firewalld.ts'
import { covers, type Firewall, matches, type Rule, type Traffic } from './rules.ts'
import { readUfw } from './ufw.ts'

interface FirewallConfig extends Pick<PreflightConfig, 'cluster' | 'interfaceName' | 'meshPort'> {
  readonly listen: readonly string[]
  readonly discovery: {
    readonly mdns: boolean
    readonly peers: readonly string[]
    readonly rendezvous: readonly string[]
  }
}

interface Lan {
  readonly interface: string
  readonly cidr: string
}

/** Returns one result for each active firewall. */
export async function checkFirewalls(config: FirewallConfig): Promise<CheckResult[]> {
  const { ranges, lanInterface } = readMachineNetwork('')
  const lans = ranges
    .filter((range) => range.interface !== config.interfaceName)
    .sort((a, b) => Number(b.interface === lanInterface) - Number(a.interface === lanInterface))
  return (await Promise.all([readUfw(), readFirewalld()]))
    .filter((firewall) => firewall !== null)
    .map((firewall) => ({
      name: 'firewall',
      about: firewall.name,
      problems: problemsOf(firewall, config, lans),
    }))
}

function* neededTraffic(
  { cluster, interfaceName, meshPort, listen, discovery }: FirewallConfig,
  lan?: Lan,
): Generator<Traffic> {
  const hasMesh = cluster.vpnMode !== 'none'
  const { 'cluster-cidr': pods, 'service-cidr': services } = clusterCidrs(cluster)
  const isIpv4 = (cidr: string): boolean => !cidr.includes(':')
  for (const direction of ['in', 'out'] as const) {
    const [essential, optional] = [
      { direction, isEssential: true },
      { direction, isEssential: false },
    ]
    const remote = direction === 'in' ? 'from' : 'to'
    for (const port of new Set(listen.flatMap((address) => portOf(parseAddress(address)) || []))) {
      yield { ...essential, purpose: 'muster', port: `${port}/tcp` }
      if (hasMesh) yield { ...optional, purpose: 'relayed paths', port: `${port}/udp` }
    }
    if (discovery.mdns && discovery.peers.length === 0)
      yield {
        direction,
        isEssential: discovery.rendezvous.length === 0,
        purpose: 'discovery',
        port: '5353/udp',
      }
    if (hasMesh) {
      yield { ...essential, purpose: 'WireGuard', port: `${meshPort}/udp` }
      yield { ...essential, purpose: 'the mesh', device: interfaceName, [remote]: cluster.vpnCidr }
    } else if (lan !== undefined && cluster.distribution !== 'none')
      yield {
        ...optional,
        purpose: 'the cluster’s other ports on the LAN',
        device: lan.interface,
        [remote]: lan.cidr,
      }
    for (const cidr of pods.filter(isIpv4)) yield { ...essential, purpose: 'pods', [remote]: cidr }
    for (const cidr of services.filter(isIpv4)) yield { ...optional, purpose: 'Services', [remote]: cidr }
  }
  // Some network plugins add their own rules for this traffic.
  const routed = { direction: 'routed', isEssential: false, purpose: 'forwarding for pods' } as const
  for (const cidr of pods.filter(isIpv4))
    yield* [
      { ...routed, from: cidr },
      { ...routed, to: cidr },
    ]
}

function onLan(traffic: Traffic, lan?: Lan): Traffic {
  if (traffic.port === undefined || lan === undefined) return traffic
  const [remote, own] = traffic.direction === 'in' ? (['from', 'to'] as const) : (['to', 'from'] as const)
  return { ...traffic, device: lan.interface, [remote]: lan.cidr, [own]: lan.cidr.replace(/\/.*/, '') }
}

function problemsOf(
  { name, rules, reload }: Firewall,
  config: FirewallConfig,
  lans: readonly Lan[],
): HostProblem[] {
  if (rules === null) {
    const message = `${name} is active, but muster cannot read its rules`
    return [{ code: 'firewall.unknown', severity: 'warning', message, hint: 'run `muster doctor` as root' }]
  }
  const internal = [config.cluster.vpnCidr, ...Object.values(clusterCidrs(config.cluster)).flat()]
  const isForOutside = ({ allows, from }: Rule): boolean =>
    allows && !internal.some((cidr) => covers(cidr, from))
  const blocked = [...neededTraffic(config, lans[0])].flatMap((traffic) => {
    const rule = rules.find((each) => matches(each, onLan(traffic, lans[0])))
    if (rule === undefined || rule.allows) return []
    // A rule for certain senders or for another interface may be all that the other machines need.
    const isPartlyOpen =
      traffic.port !== undefined &&
      rules
        .slice(0, rules.indexOf(rule))
        .filter(isForOutside)
        .some((each) => lans.some((lan) => matches({ ...each, from: undefined }, onLan(traffic, lan))))
    const { purpose, port, device, from, to, isEssential } = traffic
    const text = `${purpose} (${port ?? device ?? from ?? to}${isPartlyOpen ? ', except from some senders' : ''})`
    return { text, isCertain: isEssential && !isPartlyOpen, commands: rule.fix(traffic) }
  })
  if (blocked.length === 0) return []
  const commands = [...new Set(blocked.flatMap((each) => each.commands)), ...reload]
  return [
    {
      code: 'firewall.blocks',
      severity: blocked.some(({ isCertain }) => isCertain) ? 'error' : 'warning',
      message: `${name} blocks ${[...new Set(blocked.map(({ text }) => text))].join(', ')}`,
      hint: `run \`${commands.join(' && ')}\``,
      commands,
    },
  ]
}
