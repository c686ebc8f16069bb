/** Watches this machine's addresses, and reports mDNS failures and unreachable configured peers. */
import { hostname, networkInterfaces } from 'node:os'
import type { Multiaddr } from '@multiformats/multiaddr'
import type { HostProblem } from '../../../core/base/problem.ts'
import { pollEvery } from '../../base/shared-timer.ts'
import { rankedInterfaces } from '../mesh/preferred-path/lans.ts'
import { ipOf } from './addresses/addresses.ts'
import { addressesOn, isVirtualInterface } from './addresses/interfaces.ts'
import type { FailingAddress, Redial } from './dialling/redial.ts'
import type { MdnsDiscovery } from './discovery/mdns.ts'
import { multicastProblem, socketProblem } from './discovery/mdns-problems.ts'
import type { NetworkCallbacks } from './network-callbacks.ts'

/** How often the network interfaces are checked for changes. A check takes less than a millisecond. */
const CHECK_INTERVAL_MS = 10_000
/** How often this machine's addresses are recomputed even if the network interfaces have not changed. */
const FULL_CHECK_INTERVAL_MS = 60_000
/** The grace period before an unreachable address is reported, because that machine may still be booting. */
const UNREACHABLE_GRACE_MS = 30_000
/** The delay before reporting a token mismatch, because a peer that restarts mid-handshake causes the same error. */
const REFUSED_GRACE_MS = 10_000
const LISTED_ADDRESSES_MAX = 8

export interface NetworkProblems {
  all(): HostProblem[]
  refresh(): void
  stop(): void
}

export interface ExpectedMachines {
  isMember(peer: string): boolean
  areAllConnected(): boolean
  /** Whether this is the site's own public IP, which is often unreachable from inside (no hairpin NAT). */
  isSitePublicIp(ip: string): boolean
}

interface NetworkProblemsOptions {
  readonly addresses: () => Multiaddr[]
  /**
   * Returns strings that identify the current network interfaces. Comparing them reveals changes that leave the IP
   * addresses the same, such as an address moving from a physical interface to a bridge.
   */
  readonly labels: () => readonly string[]
  readonly multicast: MdnsDiscovery | null
  readonly redial: Pick<Redial, 'failingAddresses'>
  readonly onAddresses: NetworkCallbacks['onAddresses']
  readonly cluster: ExpectedMachines
  /** Called when this machine's LAN addresses or interfaces have changed. */
  readonly onMoved: () => void
}

export function watchNetworkProblems(options: NetworkProblemsOptions): NetworkProblems {
  const { addresses, labels, multicast, redial, cluster, onAddresses, onMoved } = options
  let reportedKey: string | null = null
  let networkKey: string | null = null
  let renewedAt = performance.now()
  let mdnsProblem: HostProblem | null = null
  let mdnsProblemSince = 0
  let isStopped = false

  let lastSnapshot = ''
  let lastSnapshotAt = Number.NEGATIVE_INFINITY

  const check = async (isForced: boolean): Promise<void> => {
    const now = performance.now()
    const nics = networkInterfaces()
    const rankedNics = rankedInterfaces(nics)
    const snapshot = JSON.stringify([hostname(), nics, rankedNics, multicast?.error()?.message])
    // Recompute this machine's advertised addresses only if its network interfaces changed or a full check is due.
    // Recomputing costs ten times as much CPU time as comparing the interfaces.
    if (!isForced && snapshot === lastSnapshot && now - lastSnapshotAt < FULL_CHECK_INTERVAL_MS) return

    lastSnapshot = snapshot
    lastSnapshotAt = now

    const localAddresses = addresses()
    const nicLabels = labels()
    const addressesKey = [...nicLabels, ...rankedNics, ...localAddresses.map(String).sort()].join()
    if (addressesKey !== reportedKey) onAddresses(localAddresses)
    reportedKey = addressesKey

    // Ignore virtual interfaces when deciding whether this machine has moved to another network. Docker's bridge
    // address, for example, appears and disappears as containers start and stop.
    const virtualIps = addressesOn(isVirtualInterface)
    const lanAddresses = localAddresses.filter((address) => !virtualIps.has(ipOf(address) ?? ''))
    const previousNetworkKey = networkKey
    networkKey = [...nicLabels, ...lanAddresses.map(String).sort()].join()
    const hasMoved = previousNetworkKey !== null && networkKey !== previousNetworkKey
    if (hasMoved) onMoved()

    if (multicast === null) return
    const shouldReopen = multicast.error() !== null && now - renewedAt >= FULL_CHECK_INTERVAL_MS
    if (hasMoved || shouldReopen) {
      renewedAt = now
      await multicast.renew()
      lastSnapshot = ''
      if (shouldReopen) return
    }

    const error = multicast.error()
    const ips = localAddresses.map(ipOf).filter((ip) => ip !== null)
    const problem = error === null ? multicastProblem(ips) : socketProblem(error)
    if (problem?.code !== mdnsProblem?.code) mdnsProblemSince = performance.now()
    mdnsProblem = problem
  }

  const checkSafely = (isForced: boolean): void => {
    if (!isStopped) check(isForced).catch(() => undefined)
  }

  const stopPolling = pollEvery(CHECK_INTERVAL_MS, () => checkSafely(false))

  return {
    // Delay warnings about a missing or unusable network interface, which may still be waiting for a DHCP lease.
    all: () => [
      ...(mdnsProblem === null || performance.now() - mdnsProblemSince < UNREACHABLE_GRACE_MS
        ? []
        : [mdnsProblem]),
      ...peerProblems(redial.failingAddresses(), cluster),
    ],
    refresh: () => checkSafely(true),
    stop: () => {
      isStopped = true
      stopPolling()
    },
  }
}

export function peerProblems(
  failing: readonly FailingAddress[],
  cluster: ExpectedMachines,
  now = Date.now(),
): HostProblem[] {
  const hasLasted = ({ since }: FailingAddress, durationMs: number): boolean =>
    now - since.getTime() >= durationMs

  const refused = failing.filter(
    (address) => address.failure.kind === 'refused' && hasLasted(address, REFUSED_GRACE_MS),
  )
  const unreachable = failing.filter(
    (address) =>
      address.failure.kind !== 'refused' &&
      hasLasted(address, UNREACHABLE_GRACE_MS) &&
      // Do not warn about an unreachable address of a cluster member. `muster status` already shows the member as down.
      !(address.peer !== null && cluster.isMember(address.peer)) &&
      ![...address.hosts].some((host) => cluster.isSitePublicIp(host)),
  )

  const problems: HostProblem[] = []
  if (refused.length > 0) {
    problems.push({
      code: 'network.peer-refused',
      message: `no machine with this network token responds at ${formatFailures(refused)}`,
      hint: 'configure the machine at that address with the same token, or correct the address under muster.discovery.peers',
    })
  }
  if (unreachable.length > 0) {
    const isWhole = cluster.areAllConnected()
    problems.push({
      code: 'network.peer-unreachable',
      severity: isWhole ? 'info' : 'warning',
      message: `cannot reach ${formatFailures(unreachable)}${isWhole ? ', although all machines of the cluster are connected' : ''}`,
      hint: isWhole
        ? 'this is harmless for this site’s own public address, which may work only from outside. If the address belongs to another machine, check that muster runs there'
        : 'check that muster runs there, that the port is open, and that the address under muster.discovery.peers is correct',
    })
  }
  return problems
}

function formatFailures(failing: readonly FailingAddress[]): string {
  const descriptions = failing
    .slice(0, LISTED_ADDRESSES_MAX)
    .map(
      ({ configuredAs, failure, since }) => `${configuredAs} (${failure.text}, since ${since.toISOString()})`,
    )
  const omittedCount = failing.length - descriptions.length
  return omittedCount > 0 ? `${descriptions.join(', ')} and ${omittedCount} more` : descriptions.join(', ')
}
