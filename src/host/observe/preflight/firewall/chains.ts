/** Follows the first packet of a connection through iptables or nftables chains, without guessing at unknown matches. */
import { type ProgramOutcome, runProgram } from '../../../base/run-program.ts'
import { coversAddress, coversPort, overlapsAddresses, type Traffic, type Verdict } from './rules.ts'

export type Field = 'protocol' | 'port' | 'input' | 'output' | 'from' | 'to' | 'state' | 'family'
type Packet = Readonly<Record<Field, string | undefined>> & Pick<Traffic, 'excludedRanges'>

export interface Condition {
  /** Undefined for a match that muster cannot evaluate. */
  readonly field: Field | undefined
  readonly values: readonly string[]
  readonly isNegated: boolean
}

export const UNKNOWN_MATCH: Condition = { field: undefined, values: [], isNegated: false }

type Outcome = 'accept' | 'drop' | 'return'

export interface ChainRule {
  readonly conditions: readonly Condition[]
  readonly action: Outcome | 'continue' | 'unknown' | { readonly chain: string; readonly isGoto: boolean }
}

/** A chain that the kernel calls. A packet must pass all of them. */
export interface BaseChain {
  /** The rules of all chains in the table, by chain name. */
  readonly table: ReadonlyMap<string, readonly ChainRule[]>
  readonly name: string
  readonly hook: string
  readonly dropsByDefault: boolean
  /** Whether Kubernetes will insert its own rules at the top of the chain when it starts. */
  readonly awaitsKubernetes?: boolean
  /** Names the rule at this index, or the chain's policy if the index is past its rules. */
  describe(index: number): string
  /** Returns a command that accepts the traffic before the rule at this index sees it. */
  fix(traffic: Traffic, index: number): string
}

export const listRules = (binary: string, ...args: string[]): Promise<ProgramOutcome> =>
  runProgram(binary, args, {
    env: { LC_ALL: 'C', PATH: `${process.env.PATH}:/usr/sbin:/sbin` },
    timeoutMs: 30_000,
    outputMax: 2 ** 24,
  })

const HOOKS_BY_DIRECTION = { in: ['prerouting', 'input'], out: ['output'], routed: ['forward'] }
/** etcd, the Kubernetes API, the kubelet and VXLAN stand for traffic that needs all ports. */
const SAMPLE_PORTS = ['2380/tcp', '6443/tcp', '10250/tcp', '8472/udp']
/** These chains implement Services and network policies, and are not part of the machine's firewall. */
const KUBERNETES_CHAINS = /^(KUBE-|CNI-|CILIUM_|cali-)/

function samplePackets({ direction, port, device = 'cni0', from, to, excludedRanges }: Traffic): Packet[] {
  const isIncoming = direction === 'in' || (direction === 'routed' && from !== undefined)
  return (port === undefined ? SAMPLE_PORTS : [port]).map((portWithProtocol) => ({
    family: 'ipv4',
    state: 'new',
    protocol: portWithProtocol.split('/')[1],
    port: portWithProtocol,
    input: isIncoming ? device : undefined,
    output: isIncoming ? undefined : device,
    from,
    to: portWithProtocol === '5353/udp' ? '224.0.0.251' : to,
    excludedRanges,
  }))
}

/** Returns null if the value may match only a part of the traffic, or is an address range of the form `FIRST-LAST`. */
function matchesValue(field: Field, value: string, packet: Packet): boolean | null {
  const packetValue = packet[field]
  if (field === 'from' || field === 'to') {
    if (coversAddress(value, packetValue)) return true
    return value.includes('-') || overlapsAddresses(value, packetValue, packet.excludedRanges) ? null : false
  }
  if (field === 'port') return coversPort(`${value}/any`, packetValue)
  return /[+*]$/.test(value) ? packetValue?.startsWith(value.slice(0, -1)) === true : packetValue === value
}

/** Returns null if the condition may or may not match the packet. */
function evaluateCondition({ field, values, isNegated }: Condition, packet: Packet): boolean | null {
  if (field === undefined) return null
  const results = values.map((value) => matchesValue(field, value, packet))
  if (results.includes(true)) return !isNegated
  return results.includes(null) ? null : isNegated
}

/** Returns each possible outcome of a chain, with the index of the first rule that leads to it. The kernel forbids loops. */
function possibleOutcomes(table: BaseChain['table'], name: string, packet: Packet): Map<Outcome, number> {
  const rules = KUBERNETES_CHAINS.test(name) ? [] : (table.get(name) ?? [])

  const ruleResults = ({ action }: ChainRule): (Outcome | 'continue')[] => {
    if (action === 'unknown') return ['accept', 'drop']
    if (typeof action === 'string') return [action]
    const innerOutcomes = [...possibleOutcomes(table, action.chain, packet).keys()]
    return innerOutcomes.map((outcome) => (outcome === 'return' && !action.isGoto ? 'continue' : outcome))
  }

  const outcomes = new Map<Outcome, number>()
  for (const [index, rule] of [...rules, END_OF_CHAIN].entries()) {
    const matched = rule.conditions.map((condition) => evaluateCondition(condition, packet))
    if (matched.includes(false)) continue

    const results = ruleResults(rule)
    for (const result of results) {
      if (result !== 'continue' && !outcomes.has(result)) outcomes.set(result, index)
    }
    if (!matched.includes(null) && !results.includes('continue')) break
  }
  return outcomes
}

const END_OF_CHAIN: ChainRule = { conditions: [], action: 'return' }

/** k3s' network policy controller keeps moving this chain to the top. It accepts no new forwarded connection. */
const NETWORK_POLICY_CHAIN = 'KUBE-ROUTER-FORWARD'

/** muster only assumes the names of the pods' interfaces, and does not follow the chains of Kubernetes. */
function mayTreatPodsDifferently({ action, conditions }: ChainRule): boolean {
  if (typeof action !== 'string') return action.chain !== NETWORK_POLICY_CHAIN
  return conditions.some(({ field }) => field === 'input' || field === 'output')
}

/** Decides whether the chains let the traffic pass. `lanTraffic` adds the interface and the addresses of one LAN. */
export function judgeChains(chains: readonly BaseChain[], traffic: Traffic, lanTraffic: Traffic): Verdict {
  const isPodTraffic = (traffic.port ?? traffic.device) === undefined
  const commands: string[] = []
  const blockingRules: string[] = []
  let isCertain = !isPodTraffic
  let isUnknown = false

  for (const { table, name, dropsByDefault, awaitsKubernetes, describe, fix } of chains.filter(({ hook }) =>
    HOOKS_BY_DIRECTION[lanTraffic.direction].includes(hook),
  )) {
    for (const packet of samplePackets(lanTraffic)) {
      const outcomes = possibleOutcomes(table, name, packet)
      const drops = [...outcomes.keys()].filter(
        (outcome) => outcome === 'drop' || (outcome === 'return' && dropsByDefault),
      )
      isUnknown ||= drops.length > 0
      // The chain blocks the packet only if every possible outcome drops it.
      if (drops.length < outcomes.size) continue

      const index = Math.min(...outcomes.values())
      commands.push(fix(traffic, index))
      blockingRules.push(describe(index))
      // Blocked pod traffic is certain only if neither Kubernetes nor a rule up to this one may make an exception.
      isCertain ||=
        !awaitsKubernetes &&
        !table
          .get(name)
          ?.slice(0, index + 1)
          .some(mayTreatPodsDifferently)
    }
  }

  if (commands.length > 0) return { commands, isCertain, blockingRules }
  return isUnknown ? 'unknown' : 'passes'
}
