/**
 * Checks this machine and its connectivity to peers until the machine is ready, and reports problems that may delay the
 * cluster's bootstrap. After bootstrap, this module watches for new networks that overlap the cluster's IP ranges.
 */

import type { NodeId } from '../../../core/base/ids.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { ClusterSettings } from '../../../core/base/settings.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { coalescedSleep } from '../../base/shared-timer.ts'
import { ETCD_PEER_PORT } from '../../distribution/kubernetes/paths.ts'
import type { PeerTraffic } from '../../net/mesh/wg.ts'
import { isOnLocalNetwork } from '../../net/p2p/addresses/addresses.ts'
import { addressesOn, isVirtualInterface } from '../../net/p2p/addresses/interfaces.ts'
import type { Network } from '../../net/p2p/types.ts'
import { answersTcp, isUdpRefused } from '../../net/reachability.ts'
import { type PreflightResult, runCheck, runChecks } from './checks.ts'
import type { PreflightConfig } from './environment.ts'
import {
  NEIGHBOUR_PROTOCOL,
  type NeighbourPath,
  type NeighbourReport,
  readReport,
  STREAMS_MAX,
  sendReport,
} from './neighbour-protocol.ts'
import { Neighbours } from './neighbours.ts'
import { formedClusterRangeProblems, networkFingerprint } from './ranges.ts'

const ROUND_INTERVAL_MS = 10_000
const EXCHANGE_TIMEOUT_MS = 5_000
/**
 * The WireGuard tunnel to a peer counts as down if nothing was received for this long while we probe the peer. A
 * working tunnel is never silent for so long: WireGuard acknowledges data with a keepalive within 10 s, even if the
 * peer's firewall drops the decrypted probe.
 */
const TUNNEL_IDLE_TIMEOUT_MS = 30_000
/** How many peers each connectivity check covers, in rotation. Up to as many peers with known problems are added. */
const PEERS_PER_ROUND_MAX = 8
const REPORTED_PROBLEMS_MAX = 8

const stableAddresses = (meshInterface: string): string =>
  [...addressesOn((name) => name !== meshInterface && !isVirtualInterface(name))].sort().join()

const isRangeOverlap = ({ code }: Pick<HostProblem, 'code'>): boolean =>
  code.endsWith('.range-overlap') || code.startsWith('range.')

/**
 * The problem code that is reported while changed kernel routes are being checked for overlaps with the cluster's IP
 * ranges. Reporting a problem keeps the cluster from forming before the result is known.
 */
const POSSIBLE_OVERLAP = 'perhaps.range-overlap'

export interface PreflightOptions {
  /** The configuration of the cluster that this machine is about to form or join. */
  readonly prospect: PreflightConfig
  /** The result of the checks at startup. */
  readonly first: PreflightResult
  readonly status: () => StatusDocument
  readonly planned: () => ClusterSettings | null
  readonly memberAddresses: () => readonly string[]
  readonly traffic: () => Promise<readonly PeerTraffic[]>
  readonly onProblems: (codes: readonly string[]) => void
  readonly log: WriteLog
  readonly routes?: () => string
}

export interface Preflight {
  problems(): HostProblem[]
  /**
   * Registers a newly connected peer, and rechecks the local routes for IP range overlaps. Call this before the core
   * state machine learns of the peer, because it could otherwise form a cluster despite an overlap.
   */
  connected(peer: NodeId, addresses: readonly string[]): void
  join(network: Pick<Network, 'streams' | 'connected'>): Promise<void>
  stop(): Promise<void>
}

export function startPreflight(options: PreflightOptions): Preflight {
  const { prospect, first, status, planned, traffic, onProblems, log, routes = networkFingerprint } = options
  const isFormed = (): boolean => planned() !== null
  const { meshPort, interfaceName } = prospect
  const hasMesh = prospect.cluster.vpnMode !== 'none'
  const neighbours = new Neighbours()
  const addresses = new Map<NodeId, string>()
  const received = new Map<NodeId, { readonly bytes: number; readonly grewAt: number }>()
  /** The peers that have answered a TCP connection through the mesh since they connected. */
  const verified = new Set<NodeId>()
  const ending = new AbortController()
  let own: readonly HostProblem[] = []
  let later: readonly HostProblem[] = []
  let ownAddresses = stableAddresses(interfaceName)
  let routesThen = first.routes
  let loop: Promise<void> = Promise.resolve()
  let round = 0

  const setProblems = (found: readonly HostProblem[]): void => {
    for (const { code, message } of found) {
      if (!own.some((known) => known.code === code)) log('warn', 'preflight.problem', { code, message })
    }
    own = found
  }

  const reportProblems = (more: readonly string[] = []): void =>
    onProblems([...own.map(({ code }) => code), ...more])

  const recheck = async (): Promise<void> => {
    const found = isFormed() ? null : await runChecks(prospect)
    routesThen = found?.routes ?? routesThen
    setProblems(found?.problems ?? [])
    reportProblems()
  }

  /** Rechecks the IP ranges if the routes or name servers changed, as after a late DHCP lease. */
  const checkNewRoutes = async (): Promise<void> => {
    const routesNew = routes()
    if (routesNew === routesThen) return
    routesThen = routesNew
    const cluster = planned()
    if (cluster !== null) {
      later = await formedClusterRangeProblems({ ...prospect, cluster }, options.memberAddresses()).catch(
        () => later,
      )
      return
    }
    reportProblems([POSSIBLE_OVERLAP])
    const found = await runCheck('ranges', prospect)
    setProblems([...own.filter((problem) => !isRangeOverlap(problem)), ...found])
    reportProblems()
  }

  const beforeBootstrap = (): readonly HostProblem[] => (isFormed() ? [] : own)

  const reportFor = (peer: NodeId): NeighbourReport => {
    const { self, cluster } = status()
    const problems = beforeBootstrap().map(({ code, message, hint }) => ({
      code: code.slice(0, 40),
      message: message.slice(0, 400),
      hint: hint.slice(0, 400),
    }))
    return {
      name: self.name,
      now: Date.now(),
      idlePort: cluster.id === null && hasMesh ? meshPort : null,
      lost: neighbours.lostTo(peer, performance.now()),
      problems: problems.slice(0, REPORTED_PROBLEMS_MAX),
    }
  }

  const recordReport = (peer: NodeId, report: NeighbourReport): void =>
    neighbours.hear(peer, report, Date.now(), performance.now())

  const probePaths = async (peer: NodeId, { idlePort }: NeighbourReport): Promise<void> => {
    const address = addresses.get(peer)
    // The firewall probe expects "port unreachable" from the peer's WireGuard port, so it works only while that port is
    // unbound. Probe only peers on the LAN, because a NAT router would drop the probe just as a firewall does.
    const isIdle = idlePort !== null && address !== undefined && isOnLocalNetwork(address)

    const tried = (path: NeighbourPath, arrives: boolean): void =>
      neighbours.tried(peer, path, arrives, performance.now())

    tried('udp', !isIdle || (await isUdpRefused(address, idlePort)))
    const { self, nodes } = status()
    const node = nodes.find(({ id }) => id === peer)
    const isMeshed = hasMesh && self.address !== null && node?.path === 'direct' && node.address !== null
    const arrives = !isMeshed || (await answersTcp(node.address, ETCD_PEER_PORT))
    if (isMeshed && arrives) verified.add(peer)
    tried('mesh', arrives || !(await isTunnelUp(peer)))
  }

  /** Whether WireGuard recently received data from the peer. If not, the tunnel is down rather than firewalled. */
  const isTunnelUp = async (peer: NodeId): Promise<boolean> => {
    const bytes = (await traffic()).find(({ id }) => id === peer)?.receivedBytes ?? 0
    const now = performance.now()
    const known = received.get(peer)
    const hasGrown = known !== undefined && bytes > known.bytes
    const grewAt = hasGrown ? now : (known?.grewAt ?? Number.NEGATIVE_INFINITY)
    received.set(peer, { bytes, grewAt })
    return now - grewAt <= TUNNEL_IDLE_TIMEOUT_MS
  }

  const exchange = async (peer: NodeId, network: Pick<Network, 'streams'>): Promise<void> => {
    const signal = AbortSignal.any([ending.signal, AbortSignal.timeout(EXCHANGE_TIMEOUT_MS)])
    const stream = await network.streams.open(peer, NEIGHBOUR_PROTOCOL, STREAMS_MAX, signal)
    signal.addEventListener('abort', () => stream.abort(new Error('no answer in time')), { once: true })
    await sendReport(stream, reportFor(peer))
    const report = await readReport(stream)
    recordReport(peer, report)
    await probePaths(peer, report)
  }

  const nextPeers = (peers: readonly NodeId[]): NodeId[] => {
    const first = peers.length === 0 ? 0 : (round * PEERS_PER_ROUND_MAX) % peers.length
    round += 1
    return [...peers.slice(first), ...peers.slice(0, first)].slice(0, PEERS_PER_ROUND_MAX)
  }

  const runLoop = async (network: Pick<Network, 'streams' | 'connected'>): Promise<void> => {
    while (!ending.signal.aborted) {
      // Rerun the preflight checks only while they report problems. They briefly bind ports, which could make a
      // starting service fail with "address already in use".
      if (own.length > 0) await recheck()
      await checkNewRoutes()
      const peers = network.connected()
      const here = new Set(peers)
      neighbours.retainOnly(here)
      const addressesNow = stableAddresses(interfaceName)
      if (addressesNow !== ownAddresses) for (const peer of peers) neighbours.changed(peer)
      ownAddresses = addressesNow
      for (const peer of addresses.keys()) if (!here.has(peer)) addresses.delete(peer)
      for (const peer of received.keys()) if (!here.has(peer)) received.delete(peer)
      for (const peer of verified) if (!here.has(peer)) verified.delete(peer)
      // Keep probing peers with known problems, to notice when an operator has fixed them.
      const suspects = peers.filter((peer) => neighbours.isDoubted(peer)).slice(0, PEERS_PER_ROUND_MAX)
      // A machine without a datastore is ready before any traffic has crossed the mesh.
      const { self, nodes } = status()
      const direct = new Set(nodes.flatMap(({ id, path }) => (hasMesh && path === 'direct' ? id : [])))
      const due = peers.filter((peer) => self.stage !== 'ready' || (direct.has(peer) && !verified.has(peer)))
      const asked = new Set([...suspects, ...nextPeers(due)])
      await Promise.all([...asked].map((peer) => exchange(peer, network).catch(() => undefined)))
      await coalescedSleep(ROUND_INTERVAL_MS, ending.signal)
    }
  }

  setProblems(first.problems)
  return {
    problems: () => [
      ...beforeBootstrap(),
      ...later,
      ...neighbours.problems(performance.now(), meshPort, interfaceName),
    ],
    connected: (peer, seen) => {
      void checkNewRoutes()
      neighbours.changed(peer)
      const address = seen.map((text) => /^\/ip[46]\/([^/]+)/.exec(text)?.[1]).find((ip) => ip !== undefined)
      if (address !== undefined) addresses.set(peer, address)
    },
    async join(network) {
      await network.streams.handle(NEIGHBOUR_PROTOCOL, STREAMS_MAX, (from, stream) => {
        const answer = async (): Promise<void> => {
          const report = await readReport(stream)
          recordReport(from, report)
          await sendReport(stream, reportFor(from))
          // Probe the network path to the peer that has just contacted us. This machine stops its periodic probes once
          // it is ready, so it would otherwise never test the path to a peer that joins later.
          await probePaths(from, report)
        }

        answer().catch((error: unknown) =>
          stream.abort(error instanceof Error ? error : new Error('no report received')),
        )
      })
      loop = runLoop(network)
    },
    async stop() {
      ending.abort()
      await loop
    },
  }
}
