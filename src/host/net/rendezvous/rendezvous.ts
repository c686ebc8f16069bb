/**
 * Discovers machines with the same token through an untrusted DHT. The DHT only supplies addresses, and the private
 * network's handshake authenticates them. Machines also keep a session with servers that relay (room-client.ts).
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
import { limitProblem, rendezvousProblems, type VisitOutcome } from './rendezvous-problems.ts'
import { RoomClient } from './room-client.ts'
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
  readonly isInside: IsClusterInternal
  readonly network: Pick<
    Network,
    | 'id'
    | 'addresses'
    | 'connected'
    | 'inboundPeers'
    | 'known'
    | 'dialUnverified'
    | 'useRendezvous'
    | 'upgradeStream'
    | 'routeTo'
  >
  readonly mesh: Pick<Mesh, 'beacon' | 'facts'>
  readonly outside: Pick<ObservedAddressWatch, 'seenAt' | 'sighted'>
  /** Returns the cluster status. Once it names a leader, the rendezvous client stops searching for the cluster. */
  readonly status: () => {
    readonly cluster: Pick<StatusDocument['cluster'], 'leader'>
    readonly nodes: readonly Pick<StatusDocument['nodes'][number], 'id' | 'alive'>[]
  }
}

export function startRendezvous(options: RendezvousOptions): Rendezvous {
  const { network } = options
  const ending = new AbortController()
  let outcome: VisitOutcome | null = null
  let failingSince: number | null = null
  let connected = 0
  const ownAddresses = (): string => network.addresses().map(String).sort().join()
  let publishedAddresses = ''
  let publishedDay = today()
  const proxy = { rendezvous: options.rendezvous, env: options.outbound ?? {} }
  const rooms = new RoomClient({ ...options, proxy })
  network.useRendezvous(rooms)
  const schedule = new VisitSchedule()

  const visit = async (): Promise<VisitResult> => {
    const day = today()
    publishedDay = day
    const [token] = options.tokens()
    publishedAddresses = ownAddresses()
    const seen = await visitDht({
      ...proxy,
      protocol: options.rendezvousProtocol,
      key: await keyOfDay(options.privateKey, day),
      former: await Promise.all([day - 1, day + 1].map((other) => keyOfDay(options.privateKey, other))),
      place: rendezvousKey(token, day),
      places: [day, day - 1, day + 1].map((other) => rendezvousKey(token, other)),
      own: network.addresses(),
      isInside: options.isInside,
      signal: ending.signal,
    })
    if (seen.seen !== null) options.outside.seenAt(seen.seen)
    const [byAddress, byRoom] = await Promise.all([
      dialDiscovered(network, seen.found, ending.signal),
      joinRooms(seen, ending.signal),
    ])
    const connectedCount = byAddress + byRoom
    outcome = { ...seen, met: connectedCount }
    connected = network.connected().length
    const open = seen.statuses.filter(({ failure }) => failure === null).length
    failingSince = open > 0 && seen.keepers > 0 ? null : (failingSince ?? performance.now())
    options.count('rendezvous.visit', { reached: open > 0 ? 'yes' : 'no' })
    options.log('debug', 'rendezvous.visit', {
      open,
      keepers: seen.keepers,
      found: seen.found.length,
      met: connectedCount,
    })
    return seen
  }

  const joinRooms = async ({ statuses }: VisitResult, signal: AbortSignal): Promise<number> => {
    rooms.joinAt(statuses.flatMap(({ address, relays }) => (relays ? [address] : [])))
    // Give direct dials time to succeed before connecting through the relay.
    await sleep(DIRECT_HEAD_START_MS, null, { signal })
    // Connect to the machines that the rendezvous servers list only while this machine has not found its cluster. After
    // that, it learns peer addresses from the cluster, and new machines dial it themselves.
    return schedule.hasCluster(performance.now()) ? 0 : await rooms.meet()
  }

  const updateSchedule = (): number => {
    const now = performance.now()
    rooms.joinNewRooms()
    const { cluster, nodes } = options.status()
    const unreachable = new Set(nodes.flatMap(({ id, alive }) => (alive ? [] : [id])))
    schedule.sees(cluster.leader !== null, now)
    schedule.stands(
      {
        // Republish this machine's addresses if they changed, or if the clock jumped by more than a day. The DHT key
        // depends on the date, so peers would no longer find the old record.
        hasMoved: ownAddresses() !== publishedAddresses || Math.abs(today() - publishedDay) > 1,
        callers: network.inboundPeers(),
        isUnreachable: (member) => unreachable.has(member),
      },
      now,
    )
    return now
  }

  const logFailure = (error: unknown): void => {
    if (!ending.signal.aborted) options.log('warn', 'rendezvous.failed', { message: String(error) })
  }

  const keepRunning = async (loop: () => Promise<void>): Promise<void> => {
    while (!ending.signal.aborted) {
      await loop().catch(logFailure)
      await sleep(RESTART_DELAY_MS, null, { signal: ending.signal }).catch(() => undefined)
    }
  }

  const run = async (): Promise<void> => {
    while (!ending.signal.aborted) {
      const [isPublished, isReached] = await visit().then(
        ({ keepers, statuses }) => [keepers > 0, statuses.some(({ failure }) => failure === null)] as const,
        (error: unknown) => {
          logFailure(error)
          return [false, true] as const
        },
      )
      const since = updateSchedule()
      schedule.visited(isPublished, isReached, since)
      // Add jitter, so that machines that boot together do not all query at the same time.
      const jitter = 0.75 + Math.random() / 2
      for (let now = since; now - since < schedule.pauseMs(now) * jitter; now = updateSchedule()) {
        await sleep(POLL_INTERVAL_MS, null, { signal: ending.signal })
      }
    }
  }

  const running = Promise.all([
    keepRunning(run),
    keepRunning(() => watchObservedPort({ ...options, rooms }, ending.signal)),
  ])

  return {
    problems: () => {
      // Suppress the warning that the last rendezvous lookup reached no other machine if this machine has since found
      // its cluster or connected to another peer.
      const isSettled = schedule.hasCluster(performance.now()) || network.connected().length > connected
      const isBrief = failingSince !== null && performance.now() - failingSince < FAILURE_GRACE_MS
      const isReachable = outcome?.statuses.some(({ failure }) => failure === null) ?? true
      if (isReachable && rooms.limits.length > 0) return [limitProblem(rooms.limits)]
      return outcome === null || isBrief ? [] : rendezvousProblems(outcome, isSettled)
    },
    stop: async () => {
      ending.abort()
      // Close the rendezvous sessions while waiting for the background loops (`running`) to end. The loops may be
      // blocked on a request to a server, and closing the session cancels that request.
      await Promise.all([running, rooms.stop()])
    },
  }
}

async function dialDiscovered(
  network: RendezvousOptions['network'],
  discovered: VisitResult['found'],
  signal: AbortSignal,
): Promise<number> {
  const connectedPeers = new Set<string>(network.connected())
  const connectedAddresses = new Set(
    network.known().flatMap(({ id, addresses }) => (connectedPeers.has(id) ? addresses : [])),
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
