import { hostname, networkInterfaces } from 'node:os'
import type { Multiaddr } from '@multiformats/multiaddr'
import type { HostProblem } from '../../../core/base/problem.ts'
import { pollEvery } from '../../base/shared-timer.ts'
import { ipOf } from './addresses/addresses.ts'
import { addressesOn, isVirtualInterface } from './addresses/interfaces.ts'
import type { FailingAddress, Redial } from './dialling/redial.ts'
import type { MdnsDiscovery } from './discovery/mdns.ts'
import { multicastProblem, socketProblem } from './discovery/mdns-problems.ts'
import type { NetworkCallbacks } from './network-callbacks.ts'

/** Costs less than a millisecond. */
const LOOK_MS = 10_000
/** Even if nothing changed. */
const WHOLE_MS = 60_000
/** It may be a machine that boots later. */
const SILENT_TOLD_MS = 30_000
/** A machine that restarts during the handshake seems to have another token. */
const REFUSED_TOLD_MS = 10_000
const NAMED_MAX = 8

export interface NetworkProblems {
  all(): HostProblem[]
  look(): void
  stop(): void
}

export interface ExpectedMachines {
  isMember(peer: string): boolean
  isWhole(): boolean
  /** The site's router, which often cannot be reached so from inside (no hairpin NAT). */
  isOutside(ip: string): boolean
}

interface NetworkProblemsOptions {
  readonly addresses: () => Multiaddr[]
  /** An address may move from a card to a bridge. */
  readonly labels: () => readonly string[]
  readonly multicast: MdnsDiscovery | null
  readonly redial: Pick<Redial, 'failing'>
  readonly onAddresses: NetworkCallbacks['onAddresses']
  readonly cluster: ExpectedMachines
  readonly onMoved: () => void
}

export function watchNetworkProblems(sight: NetworkProblemsOptions): NetworkProblems {
  const { addresses, labels, multicast, redial, cluster, onAddresses, onMoved } = sight
  let told: string | null = null
  let ways: string | null = null
  let renewedAt = performance.now()
  let found: HostProblem | null = null
  let foundAt = 0
  let stopped = false

  let seen = ''
  let seenAt = Number.NEGATIVE_INFINITY
  const look = async (isAsked: boolean): Promise<void> => {
    const now = performance.now()
    const interfaces = JSON.stringify([hostname(), networkInterfaces(), multicast?.error()?.message])
    // Addresses cost ten times as much.
    if (!isAsked && interfaces === seen && now - seenAt < WHOLE_MS) return
    seen = interfaces
    seenAt = now
    const own = addresses()
    const names = labels()
    const text = [...names, ...own.map(String).sort()].join()
    if (text !== told) onAddresses(own)
    told = text
    // Docker's address comes with its first container, and goes with its last.
    const inner = addressesOn(isVirtualInterface)
    const outer = own.filter((address) => !inner.has(ipOf(address) ?? ''))
    const before = ways
    ways = [...names, ...outer.map(String).sort()].join()
    const hasMoved = before !== null && ways !== before
    if (hasMoved) onMoved()
    if (multicast === null) return
    const isDeaf = multicast.error() !== null && now - renewedAt >= WHOLE_MS
    if (hasMoved || isDeaf) {
      renewedAt = now
      await multicast.renew()
      seen = ''
      if (isDeaf) return
    }
    const error = multicast.error()
    const ips = own.map(ipOf).filter((ip) => ip !== null)
    const problem = error === null ? multicastProblem(ips) : socketProblem(error)
    if (problem?.code !== found?.code) foundAt = performance.now()
    found = problem
  }
  const lookSafely = (isAsked: boolean): void => {
    if (!stopped) look(isAsked).catch(() => undefined)
  }
  const endLooks = pollEvery(LOOK_MS, () => lookSafely(false))

  return {
    // DHCP may take seconds.
    all: () => [
      ...(found === null || performance.now() - foundAt < SILENT_TOLD_MS ? [] : [found]),
      ...peerProblems(redial.failing(), cluster),
    ],
    look: () => lookSafely(true),
    stop: () => {
      stopped = true
      endLooks()
    },
  }
}

export function peerProblems(
  failing: readonly FailingAddress[],
  cluster: ExpectedMachines,
  now = Date.now(),
): HostProblem[] {
  const lasts = ({ since }: FailingAddress, ms: number): boolean => now - since.getTime() >= ms
  const refused = failing.filter((each) => each.failure.kind === 'refused' && lasts(each, REFUSED_TOLD_MS))
  const silent = failing.filter(
    (each) =>
      each.failure.kind !== 'refused' &&
      lasts(each, SILENT_TOLD_MS) &&
      // Status reports silent members.
      !(each.peer !== null && cluster.isMember(each.peer)) &&
      ![...each.hosts].some((host) => cluster.isOutside(host)),
  )
  const problems: HostProblem[] = []
  if (refused.length > 0) {
    problems.push({
      code: 'network.peer-refused',
      severity: 'warning',
      message: `no machine of this network answers at ${listed(refused)}`,
      hint: 'give that machine the same token as this one, or correct the address under muster.discovery.peers',
    })
  }
  if (silent.length > 0) {
    const isWhole = cluster.isWhole()
    problems.push({
      code: 'network.peer-unreachable',
      severity: isWhole ? 'info' : 'warning',
      message: `cannot reach ${listed(silent)}${isWhole ? ', although all machines of the cluster are connected' : ''}`,
      hint: isWhole
        ? 'if it is this site’s own public address, it may work only from outside; if it is another machine, check that muster runs there'
        : 'check that muster runs there, that the port is open, and the address under muster.discovery.peers',
    })
  }
  return problems
}

function listed(failing: readonly FailingAddress[]): string {
  const named = failing
    .slice(0, NAMED_MAX)
    .map(({ written, failure, since }) => `${written} (${failure.text}, since ${since.toISOString()})`)
  const more = failing.length - named.length
  return more > 0 ? `${named.join(', ')} and ${more} more` : named.join(', ')
}
