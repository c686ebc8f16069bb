/**
 * Checks this machine and its connectivity to peers until the machine is ready, and reports problems that may delay the
 * cluster's bootstrap. After bootstrap, this module watches for new networks that overlap the cluster's IP ranges.
 */

import type { NodeId } from '../../../core/base/ids.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { ClusterSettings } from '../../../core/base/settings.ts'
import { LARGE_CLUSTER_MIN_MEMBERS } from '../../../core/base/timing.ts'
import { POSSIBLE_OVERLAP } from '../../../core/bootstrap/refusal.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { coalescedSleep } from '../../base/shared-timer.ts'
import { ETCD_PEER_PORT } from '../../distribution/kubernetes/paths.ts'
import type { PeerTraffic } from '../../net/mesh/wg.ts'
import { isOnLocalNetwork } from '../../net/p2p/addresses/addresses.ts'
import { addressesOn, isVirtualInterface } from '../../net/p2p/addresses/interfaces.ts'
import type { Network } from '../../net/p2p/types.ts'
import { answersTcp, isUdpRefused } from '../../net/reachability.ts'
import { type PreflightResult, runPreflightCheck, runPreflightChecks } from './checks.ts'
import type { PreflightConfig } from './environment.ts'
import {
  NEIGHBOUR_PROTOCOL,
  NEIGHBOUR_STREAMS_MAX,
  type NeighbourPath,
  type NeighbourReport,
  readReport,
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

/** Returns a text that changes with this machine's addresses, ignoring the mesh and virtual interfaces. */
const stableAddresses = (meshInterface: string): string =>
  [...addressesOn((name) => name !== meshInterface && !isVirtualInterface(name))].sort().join()

const isRangeOverlap = ({ code }: Pick<HostProblem, 'code'>): boolean =>
  code.endsWith('.range-overlap') || code.startsWith('range.')

export interface PreflightOptions {
  /** The configuration of the cluster that this machine is about to form or join. */
  readonly config: PreflightConfig
  /** The result of the checks at startup. */
  readonly initialResult: PreflightResult
  readonly status: () => StatusDocument
  readonly plannedSettings: () => ClusterSettings | null
  readonly memberAddresses: () => readonly string[]
  readonly traffic: () => Promise<readonly PeerTraffic[]>
  readonly onProblems: (codes: readonly string[]) => void
  readonly log: WriteLog
  readonly routes?: () => string
}

type PeerNetwork = Pick<Network, 'streams' | 'connected'>

export interface Preflight {
  problems(): HostProblem[]
  /**
   * Registers a newly connected peer, and rechecks the local routes for IP range overlaps. Call this before the core
   * state machine learns of the peer, because it could otherwise form a cluster despite an overlap.
   */
  connected(peer: NodeId, addresses: readonly string[]): void
  /** Starts answering the reports of peers, and starts the periodic checks. */
  join(network: PeerNetwork): Promise<void>
  stop(): Promise<void>
}

export function startPreflight(options: PreflightOptions): Preflight {
  const localChecks = new LocalChecks(options)
  const peerChecks = new PeerChecks(options, localChecks)
  const stopping = new AbortController()
  let loop: Promise<void> = Promise.resolve()

  const runLoop = async (network: PeerNetwork): Promise<void> => {
    while (!stopping.signal.aborted) {
      // Rerun the preflight checks only while they report problems. They briefly bind ports, which could make a
      // starting service fail with "address already in use".
      if (localChecks.hasFailures()) await localChecks.rerun()
      await localChecks.checkNewRoutes()
      await peerChecks.runRound(network, stopping.signal)
      await coalescedSleep(ROUND_INTERVAL_MS, stopping.signal)
    }
  }

  return {
    problems: () => [...localChecks.problems(), ...peerChecks.problems()],
    connected(peer, addresses) {
      void localChecks.checkNewRoutes()
      peerChecks.onConnected(peer, addresses)
    },
    async join(network) {
      await peerChecks.serve(network)
      loop = runLoop(network)
    },
    async stop() {
      stopping.abort()
      await loop
    },
  }
}

/** Repeats the checks of this machine: all of them before the bootstrap, and only the IP range check afterwards. */
class LocalChecks {
  readonly #options: PreflightOptions
  #preflightProblems: readonly HostProblem[] = []
  /** The overlaps with the cluster's IP ranges that were found after the bootstrap. */
  #rangeProblems: readonly HostProblem[] = []
  /** The fingerprint of the routes and name servers at the last check. */
  #checkedRoutes: string

  constructor(options: PreflightOptions) {
    this.#options = options
    this.#checkedRoutes = options.initialResult.routes
    this.#setProblems(options.initialResult.problems)
  }

  problems(): HostProblem[] {
    return [...this.bootstrapProblems(), ...this.#rangeProblems]
  }

  /** Returns the problems that may delay the bootstrap, or none once the cluster has formed. */
  bootstrapProblems(): readonly HostProblem[] {
    return this.#isFormed() ? [] : this.#preflightProblems
  }

  hasFailures(): boolean {
    return this.#preflightProblems.length > 0
  }

  async rerun(): Promise<void> {
    const result = this.#isFormed() ? null : await runPreflightChecks(this.#options.config)
    this.#checkedRoutes = result?.routes ?? this.#checkedRoutes
    this.#setProblems(result?.problems ?? [])
    this.#reportProblems()
  }

  /** Rechecks the IP ranges if the routes or name servers changed, as after a late DHCP lease. */
  async checkNewRoutes(): Promise<void> {
    const { config, plannedSettings, memberAddresses, routes = networkFingerprint } = this.#options
    const currentRoutes = routes()
    if (currentRoutes === this.#checkedRoutes) return
    this.#checkedRoutes = currentRoutes

    const cluster = plannedSettings()
    if (cluster !== null) {
      const rangeCheck = formedClusterRangeProblems({ ...config, cluster }, memberAddresses())
      this.#rangeProblems = await rangeCheck.catch(() => this.#rangeProblems)
      return
    }

    this.#reportProblems([POSSIBLE_OVERLAP])
    const overlapProblems = await runPreflightCheck('ranges', config)
    const otherProblems = this.#preflightProblems.filter((problem) => !isRangeOverlap(problem))
    this.#setProblems([...otherProblems, ...overlapProblems])
    this.#reportProblems()
  }

  #isFormed(): boolean {
    return this.#options.plannedSettings() !== null
  }

  /** Replaces the list of problems, and logs those that are new. */
  #setProblems(problems: readonly HostProblem[]): void {
    for (const { code, message } of problems) {
      const isNew = !this.#preflightProblems.some((previous) => previous.code === code)
      if (isNew) this.#options.log('warn', 'preflight.problem', { code, message })
    }
    this.#preflightProblems = problems
  }

  #reportProblems(extraCodes: readonly string[] = []): void {
    this.#options.onProblems([...this.#preflightProblems.map(({ code }) => code), ...extraCodes])
  }
}

/** Exchanges reports with connected peers, and probes the network paths to them for firewalls. */
class PeerChecks {
  readonly #options: PreflightOptions
  readonly #localChecks: LocalChecks
  readonly #hasMesh: boolean
  readonly #neighbours = new Neighbours()
  readonly #peerAddresses = new Map<NodeId, string>()
  /** For each peer, WireGuard's count of received bytes, and the time at which that count last grew. */
  readonly #receivedTraffic = new Map<NodeId, { readonly bytes: number; readonly grewAt: number }>()
  /** The peers that have answered a TCP connection through the mesh since they connected. */
  readonly #verifiedPeers = new Set<NodeId>()
  #localAddresses: string
  #round = 0

  constructor(options: PreflightOptions, localChecks: LocalChecks) {
    this.#options = options
    this.#localChecks = localChecks
    this.#hasMesh = options.config.cluster.vpnMode !== 'none'
    this.#localAddresses = stableAddresses(options.config.interfaceName)
  }

  problems(): HostProblem[] {
    const { meshPort, interfaceName } = this.#options.config
    return this.#neighbours.problems(performance.now(), meshPort, interfaceName)
  }

  onConnected(peer: NodeId, multiaddrs: readonly string[]): void {
    this.#neighbours.resetPeer(peer)
    const address = multiaddrs
      .map((text) => /^\/ip[46]\/([^/]+)/.exec(text)?.[1])
      .find((ip) => ip !== undefined)
    if (address !== undefined) this.#peerAddresses.set(peer, address)
  }

  /** Starts answering the reports of peers. */
  async serve(network: PeerNetwork): Promise<void> {
    await network.streams.handle(NEIGHBOUR_PROTOCOL, NEIGHBOUR_STREAMS_MAX, (from, stream) => {
      const answer = async (): Promise<void> => {
        const report = await readReport(stream)
        this.#recordReport(from, report)
        await sendReport(stream, this.#buildReport(from))
        // Probe the network path to the peer that has just contacted us. This machine stops its periodic probes once
        // it is ready, so it would otherwise never test the path to a peer that joins later.
        await this.#probePaths(from, report)
      }

      answer().catch((error: unknown) =>
        stream.abort(error instanceof Error ? error : new Error('no report received')),
      )
    })
  }

  /** Exchanges reports with the next batch of peers. */
  async runRound(network: PeerNetwork, signal: AbortSignal): Promise<void> {
    const peers = network.connected()
    this.#dropStaleResults(peers)
    await Promise.all(
      this.#selectPeers(peers).map((peer) =>
        this.#exchangeReports(peer, network, signal).catch(() => undefined),
      ),
    )
  }

  /** Forgets disconnected peers. If this machine's addresses have changed, it also forgets all probe failures. */
  #dropStaleResults(peers: readonly NodeId[]): void {
    const connectedPeers = new Set(peers)
    this.#neighbours.retainOnly(connectedPeers)

    const currentAddresses = stableAddresses(this.#options.config.interfaceName)
    if (currentAddresses !== this.#localAddresses) {
      for (const peer of peers) this.#neighbours.resetPeer(peer)
    }
    this.#localAddresses = currentAddresses

    for (const byPeer of [this.#peerAddresses, this.#receivedTraffic, this.#verifiedPeers]) {
      for (const peer of byPeer.keys()) if (!connectedPeers.has(peer)) byPeer.delete(peer)
    }
  }

  #selectPeers(peers: readonly NodeId[]): NodeId[] {
    // Keep probing peers with known problems, to notice when an operator has fixed them.
    const suspects = peers
      .filter((peer) => this.#neighbours.hasSuspectedProblem(peer))
      .slice(0, PEERS_PER_ROUND_MAX)

    // A machine without a datastore is ready before any traffic has crossed the mesh.
    const { self, nodes } = this.#options.status()
    const directPeers = new Set(
      nodes.flatMap(({ id, path }) => (this.#hasMesh && path === 'direct' ? id : [])),
    )
    const duePeers = peers.filter(
      (peer) => self.stage !== 'ready' || (directPeers.has(peer) && !this.#verifiedPeers.has(peer)),
    )

    // An exchange builds the status, whose cost grows with the number of machines.
    const batchSize = nodes.length < LARGE_CLUSTER_MIN_MEMBERS ? PEERS_PER_ROUND_MAX : 1
    return [...new Set([...suspects, ...this.#nextBatch(duePeers, batchSize)])]
  }

  /** Takes a different batch of the peers in each round. */
  #nextBatch(peers: readonly NodeId[], size: number): NodeId[] {
    const offset = peers.length === 0 ? 0 : (this.#round * size) % peers.length
    this.#round += 1
    return [...peers.slice(offset), ...peers.slice(0, offset)].slice(0, size)
  }

  async #exchangeReports(peer: NodeId, network: PeerNetwork, stopSignal: AbortSignal): Promise<void> {
    const signal = AbortSignal.any([stopSignal, AbortSignal.timeout(EXCHANGE_TIMEOUT_MS)])
    const stream = await network.streams.open(peer, NEIGHBOUR_PROTOCOL, NEIGHBOUR_STREAMS_MAX, signal)
    signal.addEventListener('abort', () => stream.abort(new Error('no answer in time')), { once: true })

    await sendReport(stream, this.#buildReport(peer))
    const report = await readReport(stream)
    this.#recordReport(peer, report)
    await this.#probePaths(peer, report)
  }

  #buildReport(peer: NodeId): NeighbourReport {
    const { self, cluster } = this.#options.status()
    const problems = this.#localChecks.bootstrapProblems().map(({ code, message, hint }) => ({
      code: code.slice(0, 40),
      message: message.slice(0, 400),
      hint: hint.slice(0, 400),
    }))

    return {
      name: self.name,
      now: Date.now(),
      idlePort: cluster.id === null && this.#hasMesh ? this.#options.config.meshPort : null,
      lost: this.#neighbours.failingPaths(peer, performance.now()),
      problems: problems.slice(0, REPORTED_PROBLEMS_MAX),
    }
  }

  #recordReport(peer: NodeId, report: NeighbourReport): void {
    this.#neighbours.recordReport(peer, report, Date.now(), performance.now())
  }

  async #probePaths(peer: NodeId, { idlePort }: NeighbourReport): Promise<void> {
    const recordProbe = (path: NeighbourPath, hasArrived: boolean): void =>
      this.#neighbours.recordProbe(peer, path, hasArrived, performance.now())

    // The firewall probe expects "port unreachable" from the peer's WireGuard port, so it works only while that port is
    // unbound. Probe only peers on the LAN, because a NAT router would drop the probe just as a firewall does.
    const address = this.#peerAddresses.get(peer)
    const canProbeUdp = idlePort !== null && address !== undefined && isOnLocalNetwork(address)
    // A path that cannot be probed counts as working.
    recordProbe('udp', !canProbeUdp || (await isUdpRefused(address, idlePort)))

    const { self, nodes } = this.#options.status()
    const node = nodes.find(({ id }) => id === peer)
    const canProbeMesh =
      this.#hasMesh && self.address !== null && node?.path === 'direct' && node.address !== null
    const hasArrived = !canProbeMesh || (await answersTcp(node.address, ETCD_PEER_PORT))
    if (canProbeMesh && hasArrived) this.#verifiedPeers.add(peer)
    recordProbe('mesh', hasArrived || !(await this.#isTunnelUp(peer)))
  }

  /** Whether WireGuard recently received data from the peer. If not, the tunnel is down rather than firewalled. */
  async #isTunnelUp(peer: NodeId): Promise<boolean> {
    const bytes = (await this.#options.traffic()).find(({ id }) => id === peer)?.receivedBytes ?? 0
    const now = performance.now()

    const previous = this.#receivedTraffic.get(peer)
    const hasGrown = previous !== undefined && bytes > previous.bytes
    const grewAt = hasGrown ? now : (previous?.grewAt ?? Number.NEGATIVE_INFINITY)
    this.#receivedTraffic.set(peer, { bytes, grewAt })
    return now - grewAt <= TUNNEL_IDLE_TIMEOUT_MS
  }
}
