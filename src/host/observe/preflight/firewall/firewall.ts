/** Checks whether this machine's firewalls let the cluster's traffic pass. */

import type { HostProblem } from '../../../../core/base/problem.ts'
import type { ProgramOutcome } from '../../../base/run-program.ts'
import { clusterCidrs } from '../../../distribution/cluster-cidrs.ts'
import { readMachineNetwork } from '../../../distribution/kubernetes/machine/machine-network.ts'
import { parseAddress, portOf } from '../../../net/p2p/addresses/addresses.ts'
import { type CheckResult, notChecked, type PreflightConfig } from '../environment.ts'
import { type BaseChain, judgeChains, listRules } from './chains.ts'
import { readFirewalld } from './firewalld.ts'
import { iptablesChains } from './iptables.ts'
import { nftablesChains } from './nftables.ts'
import { covers, type Firewall, matches, type Rule, type Traffic, type Verdict } from './rules.ts'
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

interface Judged {
  readonly traffic: Traffic
  readonly verdict: Verdict
}

type Result = CheckResult<HostProblem>

export async function checkFirewalls(config: FirewallConfig): Promise<Result[]> {
  const { ranges, lanInterface } = readMachineNetwork('')
  const lans = ranges
    .filter((range) => range.interface !== config.interfaceName)
    .sort((a, b) => Number(b.interface === lanInterface) - Number(a.interface === lanInterface))
  const managed = (await Promise.all([readUfw(), readFirewalld()])).filter((firewall) => firewall !== null)
  return [
    ...managed.map((firewall) => checkManaged(firewall, config, lans)),
    ...(await checkPlain(config, lans)),
  ]
}

function* neededTraffic(
  { cluster, interfaceName, meshPort, listen, discovery }: FirewallConfig,
  lan?: Lan,
): Generator<Traffic> {
  const hasMesh = cluster.vpnMode !== 'none'
  const { 'cluster-cidr': pods, 'service-cidr': services } = clusterCidrs(cluster)
  const isIpv4 = (cidr: string): boolean => !cidr.includes(':')
  for (const direction of ['in', 'out'] as const) {
    const essential = { direction, isEssential: true }
    const optional = { direction, isEssential: false }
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
  const remote = traffic.direction === 'in' ? 'from' : 'to'
  const own = traffic.direction === 'in' ? 'to' : 'from'
  return { ...traffic, device: lan.interface, [remote]: lan.cidr, [own]: lan.cidr.replace(/\/.*/, '') }
}

function checkManaged(
  { name, rules, reload }: Firewall,
  config: FirewallConfig,
  lans: readonly Lan[],
): Result {
  const check = { name: 'firewall', about: name }
  if (rules === null) {
    const message = `${name} is active, but muster cannot read its rules`
    const hint = 'run `muster doctor` as root'
    return {
      ...check,
      untested: true,
      problems: [{ code: 'firewall.unknown', severity: 'warning', message, hint }],
    }
  }
  const internal = [config.cluster.vpnCidr, ...Object.values(clusterCidrs(config.cluster)).flat()]
  const isForOutside = ({ allows, from }: Rule): boolean =>
    allows && !internal.some((cidr) => covers(cidr, from))
  const judged = [...neededTraffic(config, lans[0])].map((traffic): Judged => {
    const rule = rules.find((each) => matches(each, onLan(traffic, lans[0])))
    if (rule === undefined || rule.allows) return { traffic, verdict: 'passes' }
    // A rule for certain senders or for another interface may be all that the other machines need.
    const isPartlyOpen =
      traffic.port !== undefined &&
      rules
        .slice(0, rules.indexOf(rule))
        .filter(isForOutside)
        .some((each) => lans.some((lan) => matches({ ...each, from: undefined }, onLan(traffic, lan))))
    return { traffic, verdict: { commands: rule.fix(traffic), isCertain: !isPartlyOpen, isPartlyOpen } }
  })
  return { ...check, problems: problemsOf(name, judged, reload) }
}

/** Checks the rules that neither ufw nor firewalld manages. */
async function checkPlain(config: FirewallConfig, lans: readonly Lan[]): Promise<Result[]> {
  const check = (name: string, listing: ProgramOutcome, parse: (text: string) => BaseChain[]): Result => {
    if (listing.errno === 'ENOENT') return notChecked(name, `${name} is not installed`)
    if (process.getuid?.() !== 0) return notChecked(name, 'only root can read the rules')
    if (!listing.ok) return notChecked(name, `listing the rules failed: ${listing.why.slice(0, 200)}`)
    try {
      return checkChains(name, parse(listing.stdout), config, lans)
    } catch {
      return notChecked(name, 'muster does not understand the list of rules')
    }
  }
  const saved = await listRules('iptables-save')
  const results = [check('iptables', saved, (text) => iptablesChains('iptables', text))]
  const legacy = 'iptables-legacy'
  if (saved.stderr.includes(`${legacy} tables present`))
    results.push(check(legacy, await listRules(`${legacy}-save`), (text) => iptablesChains(legacy, text)))
  // If iptables is the legacy variant, it has not listed the nftables tables of the same names.
  const usesNftables = (await listRules('iptables', '--version')).stdout.includes('nf_tables')
  const tables = usesNftables ? saved.stdout.match(/(?<=^\*)\w+/gm) : null
  const ruleset = await listRules('nft', '--json', 'list', 'ruleset')
  return [...results, check('nftables', ruleset, (text) => nftablesChains(text, tables ?? []))]
}

function checkChains(
  name: string,
  chains: readonly BaseChain[],
  config: FirewallConfig,
  lans: readonly Lan[],
): Result {
  const judged = [...neededTraffic(config, lans[0])].map((traffic): Judged => {
    const judgeOn = (lan?: Lan): Verdict => judgeChains(chains, traffic, onLan(traffic, lan))
    const verdict = judgeOn(lans[0])
    const isBlockedEverywhere = lans.every((lan) => typeof judgeOn(lan) !== 'string')
    if (typeof verdict === 'string' || isBlockedEverywhere) return { traffic, verdict }
    return { traffic, verdict: { ...verdict, isCertain: false, isPartlyOpen: true } }
  })
  const problems = problemsOf(name, judged, []).map((problem) => ({
    ...problem,
    message: `${problem.message}; to survive a reboot, the fix must also be added to the saved rules`,
  }))
  const unknown = new Set(
    judged.flatMap(({ traffic, verdict }) => (verdict === 'unknown' ? trafficText(traffic) : [])),
  )
  if (unknown.size === 0) return { name, about: '', problems }
  return {
    ...notChecked(name, `muster cannot tell whether the rules let ${[...unknown].join(', ')} pass`),
    problems,
  }
}

const trafficText = ({ purpose, port, device, from, to }: Traffic, isPartlyOpen = false): string =>
  `${purpose} (${port ?? device ?? from ?? to}${isPartlyOpen ? ', except from some senders' : ''})`

function problemsOf(name: string, judged: readonly Judged[], reload: readonly string[]): HostProblem[] {
  const blocked = judged.flatMap(({ traffic, verdict }) =>
    typeof verdict === 'string' ? [] : { traffic, ...verdict },
  )
  if (blocked.length === 0) return []
  const commands = [...new Set(blocked.flatMap((each) => each.commands)), ...reload]
  const texts = new Set(blocked.map(({ traffic, isPartlyOpen }) => trafficText(traffic, isPartlyOpen)))
  return [
    {
      code: 'firewall.blocks',
      severity: blocked.some(({ traffic, isCertain }) => traffic.isEssential && isCertain)
        ? 'error'
        : 'warning',
      message: `${name} blocks ${[...texts].join(', ')}`,
      hint: `run \`${commands.join(' && ')}\``,
      commands,
    },
  ]
}
