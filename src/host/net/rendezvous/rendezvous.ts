/**
 * Discovers machines with the same token through an untrusted DHT. The DHT only supplies addresses, and the private
 * network's handshake authenticates them. Machines also keep a session with servers that relay (relay-group-client.ts).
 * A "visit" is one short connection to the DHT, to publish this machine's addresses and look up the others.
 */
import { hkdfSync } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { generateKeyPairFromSeed } from '@libp2p/crypto/keys'
import type { PrivateKey } from '@libp2p/interface'
import type { HostProblem } from '../../../core/base/problem.ts'
import { rendezvousKey, type Token } from '../../../core/base/token.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import type { Variables } from '../../base/outbound/settings.ts'
import { shuffled } from '../../base/shuffled.ts'
import type { Mesh } from '../mesh/mesh.ts'
import type { ObservedAddressWatch } from '../mesh/nat-traversal/observed-address.ts'
import type { IsClusterInternal } from '../p2p/addresses/cluster-internal.ts'
import type { NetworkCallbacks } from '../p2p/network-callbacks.ts'
import type { Network } from '../p2p/types.ts'
import { type VisitResult, visitDht } from './dht-visit.ts'
import { watchObservedPort } from './observed-port.ts'
import type { ProxyAccess } from './proxy-transport.ts'
import { RelayGroupClient } from './relay-group-client.ts'
import { limitProblem, rendezvousProblems, type VisitOutcome } from './rendezvous-problems.ts'
import { VisitSchedule } from './visit-schedule.ts'

const DAY_MS = 24 * 60 * 60_000
const today = (): number => Math.floor(Date.now() / DAY_MS)
/** The grace period before a rendezvous failure is reported, to ignore brief uplink outages. */
const FAILURE_GRACE_MS = 15_000
const POLL_INTERVAL_MS = 2_500
/** The pause before a background loop restarts after an error, such as a lack of file descriptors. */
const RESTART_DELAY_MS = 10_000
/**
 * The maximum number of discovered machines to dial. It can be low, because one connected machine supplies the
 * addresses of the others.
 */
const DIALS_MAX = 24
const CONCURRENT_DIALS = 4
const DIRECT_HEAD_START_MS = 1_000

export interface RendezvousOptions extends Pick<NetworkCallbacks, 'log' | 'count'> {
  /** The rendezvous servers, as multiaddrs with peer IDs. */
  readonly rendezvous: readonly string[]
  readonly rendezvousProtocol: string
  /** This machine's proxy settings. */
  readonly outbound?: Variables
  /** The node's private key. It is used only to derive a DHT identity, which changes daily. */
  readonly privateKey: Uint8Array
  /** Returns the newest token, followed by old tokens that members may still use. */
  readonly tokens: () => readonly [Token, ...Token[]]
  readonly isClusterInternal: IsClusterInternal
  readonly network: Pick<
    Network,
    | 'id'
    | 'addresses'
    | 'connected'
    | 'inboundPeers'
    | 'knownPeers'
    | 'dialUnverified'
    | 'useRendezvous'
    | 'upgradeStream'
    | 'routeTo'
  >
  readonly mesh: Pick<Mesh, 'setBeacon' | 'observedState'>
  readonly observedAddress: Pick<ObservedAddressWatch, 'setPublicIp' | 'recordObservations'>
  /** Returns the cluster status. Once it names a leader, the rendezvous client stops searching for the cluster. */
  readonly status: () => {
    readonly cluster: Pick<StatusDocument['cluster'], 'leader'>
    readonly nodes: readonly Pick<StatusDocument['nodes'][number], 'id' | 'alive'>[]
  }
}

export function startRendezvous(options: RendezvousOptions): Rendezvous {
  return new RendezvousDiscovery(options)
}

class RendezvousDiscovery implements Rendezvous {
  readonly #options: RendezvousOptions
  readonly #proxy: ProxyAccess
  readonly #relayGroups: RelayGroupClient
  readonly #schedule = new VisitSchedule()
  readonly #stopping = new AbortController()
  readonly #backgroundLoops: Promise<unknown>
  #lastOutcome: VisitOutcome | null = null
  #failingSince: number | null = null
  #peerCountAfterVisit = 0
  #publishedAddressesKey = ''
  #publishedDay = today()

  constructor(options: RendezvousOptions) {
    this.#options = options
    this.#proxy = { rendezvous: options.rendezvous, env: options.outbound ?? {} }
    this.#relayGroups = new RelayGroupClient({ ...options, proxy: this.#proxy })
    options.network.useRendezvous(this.#relayGroups)

    this.#backgroundLoops = Promise.all([
      this.#keepRunning(() => this.#runVisitLoop()),
      this.#keepRunning(() =>
        watchObservedPort({ ...options, relayGroups: this.#relayGroups }, this.#stopping.signal),
      ),
    ])
  }

  readonly problems = (): HostProblem[] => {
    // Suppress the warning that the last rendezvous lookup reached no other machine if this machine has since found
    // its cluster or connected to another peer.
    const isSettled =
      this.#schedule.hasCluster(performance.now()) ||
      this.#options.network.connected().length > this.#peerCountAfterVisit
    const isInGracePeriod =
      this.#failingSince !== null && performance.now() - this.#failingSince < FAILURE_GRACE_MS
    const isReachable = this.#lastOutcome?.statuses.some(({ failure }) => failure === null) ?? true

    if (isReachable && this.#relayGroups.limits.length > 0) return [limitProblem(this.#relayGroups.limits)]
    if (this.#lastOutcome === null || isInGracePeriod) return []
    return rendezvousProblems(this.#lastOutcome, isSettled)
  }

  readonly stop = async (): Promise<void> => {
    this.#stopping.abort()
    // Close the rendezvous sessions while waiting for the background loops to end. The loops may be blocked on a
    // request to a server, and closing the session cancels that request.
    await Promise.all([this.#backgroundLoops, this.#relayGroups.stop()])
  }

  /** Runs a loop until the client stops, and restarts it after an error. */
  async #keepRunning(loop: () => Promise<void>): Promise<void> {
    const { signal } = this.#stopping
    while (!signal.aborted) {
      await loop().catch((error: unknown) => this.#logFailure(error))
      await sleep(RESTART_DELAY_MS, null, { signal }).catch(() => undefined)
    }
  }

  async #runVisitLoop(): Promise<void> {
    const { signal } = this.#stopping
    while (!signal.aborted) {
      const { isPublished, isReached } = await this.#visit().then(
        ({ storedCount, statuses }) => ({
          isPublished: storedCount > 0,
          isReached: statuses.some(({ failure }) => failure === null),
        }),
        (error: unknown) => {
          this.#logFailure(error)
          return { isPublished: false, isReached: true }
        },
      )
      const visitedAt = this.#updateSchedule()
      this.#schedule.recordVisit(isPublished, isReached, visitedAt)

      // Add jitter, so that machines that boot together do not all query at the same time.
      const jitter = 0.75 + Math.random() / 2
      let now = visitedAt
      while (now - visitedAt < this.#schedule.nextDelayMs(now) * jitter) {
        await sleep(POLL_INTERVAL_MS, null, { signal })
        now = this.#updateSchedule()
      }
    }
  }

  /** Publishes this machine's addresses in the DHT, and connects to the machines that it finds there. */
  async #visit(): Promise<VisitResult> {
    const { network, privateKey } = this.#options
    const { signal } = this.#stopping
    const day = today()
    this.#publishedDay = day
    const [token] = this.#options.tokens()
    this.#publishedAddressesKey = this.#localAddressesKey()

    const result = await visitDht({
      ...this.#proxy,
      protocol: this.#options.rendezvousProtocol,
      key: await keyOfDay(privateKey, day),
      otherKeys: await Promise.all([day - 1, day + 1].map((otherDay) => keyOfDay(privateKey, otherDay))),
      publishKey: rendezvousKey(token, day),
      lookupKeys: [day, day - 1, day + 1].map((lookupDay) => rendezvousKey(token, lookupDay)),
      localAddresses: network.addresses(),
      isClusterInternal: this.#options.isClusterInternal,
      signal,
    })
    if (result.observedIp !== null) this.#options.observedAddress.setPublicIp(result.observedIp)

    const [directCount, relayedCount] = await Promise.all([
      dialDiscovered(network, result.discovered, signal),
      this.#joinRelayGroups(result),
    ])
    this.#recordVisit(result, directCount + relayedCount)
    return result
  }

  /** Registers with the servers that relay, and returns how many of the machines that they list are connected. */
  async #joinRelayGroups({ statuses }: VisitResult): Promise<number> {
    this.#relayGroups.joinAt(statuses.flatMap(({ address, canRelay }) => (canRelay ? [address] : [])))
    // Give direct dials time to succeed before connecting through the relay.
    await sleep(DIRECT_HEAD_START_MS, null, { signal: this.#stopping.signal })

    // Connect to the machines that the rendezvous servers list only while this machine has not found its cluster. After
    // that, it learns peer addresses from the cluster, and new machines dial it themselves.
    return this.#schedule.hasCluster(performance.now()) ? 0 : await this.#relayGroups.connectToListed()
  }

  #recordVisit(result: VisitResult, connectedCount: number): void {
    this.#lastOutcome = { ...result, connectedCount }
    this.#peerCountAfterVisit = this.#options.network.connected().length

    const reachableCount = result.statuses.filter(({ failure }) => failure === null).length
    const isPublished = reachableCount > 0 && result.storedCount > 0
    this.#failingSince = isPublished ? null : (this.#failingSince ?? performance.now())

    this.#options.count('rendezvous.visit', { reached: reachableCount > 0 ? 'yes' : 'no' })
    this.#options.log('debug', 'rendezvous.visit', {
      open: reachableCount,
      keepers: result.storedCount,
      found: result.discovered.length,
      met: connectedCount,
    })
  }

  /** Gives the schedule the current state of the cluster and the network, and returns the current time. */
  #updateSchedule(): number {
    const now = performance.now()
    this.#relayGroups.joinNewGroups()

    const { cluster, nodes } = this.#options.status()
    const unreachableMembers = new Set(nodes.flatMap(({ id, alive }) => (alive ? [] : [id])))
    this.#schedule.observeLeader(cluster.leader !== null, now)

    // Republish this machine's addresses if they changed, or if the clock jumped by more than a day. The DHT key
    // depends on the date, so peers would no longer find the old record.
    const hasMoved =
      this.#localAddressesKey() !== this.#publishedAddressesKey || Math.abs(today() - this.#publishedDay) > 1
    this.#schedule.observeReachability(
      {
        hasMoved,
        inboundPeers: this.#options.network.inboundPeers(),
        isUnreachable: (member) => unreachableMembers.has(member),
      },
      now,
    )
    return now
  }

  #localAddressesKey(): string {
    return this.#options.network.addresses().map(String).sort().join()
  }

  #logFailure(error: unknown): void {
    if (!this.#stopping.signal.aborted) {
      this.#options.log('warn', 'rendezvous.failed', { message: String(error) })
    }
  }
}

async function dialDiscovered(
  network: RendezvousOptions['network'],
  discovered: VisitResult['discovered'],
  signal: AbortSignal,
): Promise<number> {
  const connectedPeers = new Set<string>(network.connected())
  const connectedAddresses = new Set(
    network.knownPeers().flatMap(({ id, addresses }) => (connectedPeers.has(id) ? addresses : [])),
  )

  const unconnected = discovered.filter(
    (machineAddresses) => !machineAddresses.some((address) => connectedAddresses.has(address)),
  )
  let connectedCount = discovered.length - unconnected.length
  const dialQueue = shuffled(unconnected).slice(0, DIALS_MAX)

  const dialFromQueue = async (): Promise<void> => {
    for (
      let addresses = dialQueue.pop();
      addresses !== undefined && !signal.aborted;
      addresses = dialQueue.pop()
    ) {
      if (await network.dialUnverified(addresses, signal)) connectedCount += 1
    }
  }

  await Promise.all(Array.from({ length: CONCURRENT_DIALS }, dialFromQueue))
  return connectedCount
}

/**
 * Derives this machine's DHT identity key for one day, which keeps its real peer ID private. The derivation is
 * deterministic, so that a restart does not add another DHT entry.
 */
export const keyOfDay = (privateKey: Uint8Array, day: number): Promise<PrivateKey> =>
  generateKeyPairFromSeed(
    'Ed25519',
    new Uint8Array(hkdfSync('sha256', privateKey, '', `muster rendezvous ${day}`, 32)),
  )

export interface Rendezvous {
  problems(): HostProblem[]
  stop(): Promise<void>
}
