/** Checks whether this machine's firewalls let the cluster's traffic pass. */

import { joinNames } from '../../../../core/base/join-names.ts'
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
import { type Firewall, matchesRule, overlapsAddresses, type Traffic, type Verdict } from './rules.ts'
import { readUfw } from './ufw.ts'

interface FirewallConfig extends Pick<PreflightConfig, 'cluster' | 'interfaceName' | 'meshPort'> {
  readonly listen: readonly string[]
  /** This machine's name in Kubernetes. Absent if it is not known to be in a cluster. */
  readonly nodeName?: string | undefined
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

interface JudgedTraffic {
  readonly traffic: Traffic
  readonly verdict: Verdict
}

/** `lanTraffic` is the traffic with the interface and the addresses of one LAN. */
type Judge = (traffic: Traffic, lanTraffic: Traffic) => Verdict

type FirewallResult = CheckResult<HostProblem>

export async function checkFirewalls(config: FirewallConfig): Promise<FirewallResult[]> {
  const { ranges, lanInterface } = readMachineNetwork('')
  const lans = ranges
    .filter((range) => range.interface !== config.interfaceName)
    .sort((a, b) => Number(b.interface === lanInterface) - Number(a.interface === lanInterface))

  const managed = (await Promise.all([readUfw(), readFirewalld()])).filter((firewall) => firewall !== null)
  return [
    ...managed.map((firewall) => checkManagedFirewall(firewall, config, lans)),
    ...(await checkUnmanagedRules(config, lans)),
  ]
}

function* neededTraffic(
  { cluster, interfaceName, meshPort, listen, discovery }: FirewallConfig,
  lan?: Lan,
): Generator<Traffic> {
  const hasMesh = cluster.vpnMode !== 'none'
  // The Service range needs no rule, because its addresses are translated before a firewall's usual chains see them.
  const podCidrs = clusterCidrs(cluster)['cluster-cidr'].filter((cidr) => !cidr.includes(':'))

  for (const direction of ['in', 'out'] as const) {
    const essential = { direction, isEssential: true }
    const optional = { direction, isEssential: false }
    const remoteSide = direction === 'in' ? 'from' : 'to'

    for (const port of new Set(listen.flatMap((address) => portOf(parseAddress(address)) || []))) {
      yield { ...essential, purpose: 'muster', port: `${port}/tcp` }
      if (hasMesh) yield { ...optional, purpose: 'relayed paths', port: `${port}/udp` }
    }

    if (discovery.mdns && discovery.peers.length === 0) {
      yield {
        direction,
        isEssential: discovery.rendezvous.length === 0,
        purpose: 'discovery',
        port: '5353/udp',
      }
    }

    if (hasMesh) {
      yield { ...essential, purpose: 'WireGuard', port: `${meshPort}/udp` }
      yield {
        ...essential,
        purpose: 'the mesh',
        device: interfaceName,
        from: cluster.vpnCidr,
        to: cluster.vpnCidr,
      }
    } else if (lan !== undefined && cluster.distribution !== 'none') {
      yield {
        ...optional,
        purpose: 'the cluster’s other ports on the LAN',
        device: lan.interface,
        [remoteSide]: lan.cidr,
      }
    }

    for (const cidr of podCidrs) yield { ...essential, purpose: 'pods', [remoteSide]: cidr }
  }

  const routed = { direction: 'routed', isEssential: true, purpose: 'forwarding for pods' } as const
  for (const cidr of podCidrs) {
    yield* [
      { ...routed, from: cidr },
      { ...routed, to: cidr },
    ]
  }
}

/** Adds a LAN's interface and addresses to traffic that has a port. Other traffic is returned unchanged. */
function withLanAddresses(
  traffic: Traffic,
  lan: Lan | undefined,
  excludedRanges: string[],
  peers = lan?.cidr,
): Traffic {
  if (traffic.port === undefined || lan === undefined) return traffic
  const localAddress = lan.cidr.replace(/\/.*/, '')
  const addresses =
    traffic.direction === 'in' ? { from: peers, to: localAddress } : { from: localAddress, to: peers }
  return { ...traffic, device: lan.interface, excludedRanges, ...addresses }
}

/**
 * Judges the needed traffic on the first LAN. A blockage is certain only if it affects every LAN and every address,
 * because a machine at another site can connect without being named in this machine's configuration.
 */
function judgeNeededTraffic(judge: Judge, config: FirewallConfig, lans: readonly Lan[]): JudgedTraffic[] {
  const internal = [
    '127.0.0.0/8',
    config.cluster.vpnCidr,
    ...Object.values(clusterCidrs(config.cluster)).flat(),
  ]
  return [...neededTraffic(config, lans[0])].map((traffic) => {
    const verdict = judge(traffic, withLanAddresses(traffic, lans[0], internal))
    if (typeof verdict === 'string') return { traffic, verdict }

    const isCertain =
      verdict.isCertain &&
      lans.every((lan) => {
        const lanVerdict = judge(traffic, withLanAddresses(traffic, lan, internal, '0.0.0.0/0'))
        return typeof lanVerdict !== 'string' && lanVerdict.isCertain
      })
    return { traffic, verdict: { ...verdict, isCertain } }
  })
}

function checkManagedFirewall(
  { name, rules, reload }: Firewall,
  config: FirewallConfig,
  lans: readonly Lan[],
): FirewallResult {
  if (rules === null) {
    const message = `${name} is active, but muster cannot read its rules`
    const hint = 'run `muster doctor` as root'
    return {
      ...notChecked('firewall', name),
      problems: [{ code: 'firewall.unknown', message, hint }],
    }
  }

  const judge: Judge = (traffic, lanTraffic) => {
    const rule = rules.find((candidate) => matchesRule(candidate, lanTraffic))
    if (rule === undefined || rule.allows) return 'passes'

    // A rule for certain addresses, or for the pods' bridge, may be all that the cluster needs.
    const isPartlyOpen = rules
      .slice(0, rules.indexOf(rule))
      .some(
        (earlierRule) =>
          earlierRule.allows &&
          matchesRule(earlierRule, { device: 'cni0', ...lanTraffic }, overlapsAddresses),
      )
    // The pod network's own forwarding rules come before the default policy of ufw.
    return { commands: rule.fix(traffic), isCertain: !isPartlyOpen && traffic.direction !== 'routed' }
  }

  const result = buildResult(name, judgeNeededTraffic(judge, config, lans), { reload })
  return { ...result, name: 'firewall', about: result.about || name }
}

/** Checks the rules that neither ufw nor firewalld manages. */
async function checkUnmanagedRules(config: FirewallConfig, lans: readonly Lan[]): Promise<FirewallResult[]> {
  const checkListing = (
    name: string,
    listing: ProgramOutcome,
    parse: (text: string) => BaseChain[],
  ): FirewallResult => {
    if (listing.errno === 'ENOENT') return notChecked(name, `${name} is not installed`)
    if (process.getuid?.() !== 0) return notChecked(name, 'only root can read the rules')
    if (!listing.ok) return notChecked(name, `listing the rules failed: ${listing.why.slice(0, 200)}`)

    try {
      const chains = parse(listing.stdout)
      const judged = judgeNeededTraffic(
        (traffic, lanTraffic) => judgeChains(chains, traffic, lanTraffic),
        config,
        lans,
      )
      const note = '; to survive a reboot, the fix must also be added to the saved rules'
      return buildResult(name, judged, { note, nodeName: config.nodeName })
    } catch {
      return notChecked(name, 'muster does not understand the list of rules')
    }
  }

  const iptablesListing = await listRules('iptables-save')
  const results = [checkListing('iptables', iptablesListing, (text) => iptablesChains('iptables', text))]
  const legacy = 'iptables-legacy'
  if (iptablesListing.stderr.includes(`${legacy} tables present`)) {
    results.push(
      checkListing(legacy, await listRules(`${legacy}-save`), (text) => iptablesChains(legacy, text)),
    )
  }

  // If iptables is the legacy variant, it has not listed the nftables tables of the same names.
  const usesNftables = (await listRules('iptables', '--version')).stdout.includes('nf_tables')
  const tables = usesNftables ? iptablesListing.stdout.match(/(?<=^\*)\w+/gm) : null
  const ruleset = await listRules('nft', '--json', 'list', 'ruleset')
  return [...results, checkListing('nftables', ruleset, (text) => nftablesChains(text, tables ?? []))]
}

function formatTraffic(judged: readonly Pick<JudgedTraffic, 'traffic'>[]): string {
  const texts = judged.map(
    ({ traffic: { purpose, port, device, from, to } }) => `${purpose} (${port ?? device ?? from ?? to})`,
  )
  return [...new Set(texts)].join(', ')
}

interface HintDetails extends Pick<FirewallConfig, 'nodeName'> {
  /** The commands that activate changed rules. */
  readonly reload?: readonly string[]
  readonly note?: string
}

/** Kubernetes keeps sending clients to such a machine's pods, because the kubelet's probes are not forwarded. */
const drainHint = (nodeName: string): string =>
  `. If the rule must stay for now, move the pods off this machine with \`kubectl drain ${nodeName} --ignore-daemonsets --delete-emptydir-data\``

/**
 * The check fails if essential traffic is certainly blocked, and passes if all traffic passes. Otherwise it is reported
 * as not checked.
 */
function buildResult(
  name: string,
  judged: readonly JudgedTraffic[],
  { reload = [], note = '', nodeName }: HintDetails,
): FirewallResult {
  const doubtful = judged.filter(({ verdict }) => verdict !== 'passes')
  const blocked = judged.flatMap(({ traffic, verdict }) =>
    typeof verdict === 'string' ? [] : { traffic, ...verdict },
  )
  const isFailed = blocked.some(({ traffic, isCertain }) => traffic.isEssential && isCertain)
  const baseResult =
    isFailed || doubtful.length === 0
      ? { name, about: '', problems: [] }
      : notChecked(
          name,
          `muster cannot tell whether the rules allow what the cluster needs for ${formatTraffic(doubtful)}`,
        )
  if (blocked.length === 0) return baseResult

  const commands = [...new Set(blocked.flatMap((blockage) => blockage.commands)), ...reload]
  const culprits = [...new Set(blocked.flatMap((blockage) => blockage.blockingRules ?? []))]
  const cause = culprits.length === 0 ? '' : ` with ${joinNames(culprits)}`
  const blocksForwarding = blocked.some(
    ({ traffic, isCertain }) => traffic.direction === 'routed' && isCertain,
  )
  const alternative = blocksForwarding && nodeName !== undefined ? drainHint(nodeName) : ''

  const problem: HostProblem = {
    code: 'firewall.blocks',
    severity: isFailed ? 'error' : 'info',
    message: `${name} ${isFailed ? 'blocks' : 'may block'} ${formatTraffic(blocked)}${cause}${note}`,
    hint: `run \`${commands.join(' && ')}\`${alternative}`,
    commands,
  }
  return { ...baseResult, problems: [problem] }
}
