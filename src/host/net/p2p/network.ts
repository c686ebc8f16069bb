/** Runs the libp2p node in the private network that the token defines. It contains no cluster logic. */
import type { Multiaddr } from '@multiformats/multiaddr'
import { nodeId } from '../../../core/base/ids.ts'
import { parseAddress, portOf, withChosenPort, withoutPeerId } from './addresses/addresses.ts'
import { announcedAddresses } from './addresses/cluster-internal.ts'
import { listenError } from './addresses/listen-error.ts'
import { confirmedListenAddresses } from './addresses/local-addresses.ts'
import { type AccessRevocation, startAccessRevocation } from './admission/access-revocation.ts'
import { BLOCK_DURATION_MS } from './admission/blocked-peers.ts'
import { createGatekeeper, type Gatekeeper } from './admission/connection-gater.ts'
import { trackConnectedPeers } from './connections/connected-peers.ts'
import { limitConnections, TARGET_CONNECTIONS } from './connections/connection-limit.ts'
import { type Connections, watchConnections } from './connections/connections.ts'
import { closeIdleConnections } from './connections/idle-connections.ts'
import { pingConnection } from './connections/yamux.ts'
import { DialSlots } from './dialling/dial-slots.ts'
import { type Dialling, startDialling } from './dialling/dialling.ts'
import { startDhtClient } from './discovery/dht.ts'
import { DhtStore } from './discovery/dht-store.ts'
import type { MdnsListener } from './discovery/mdns.ts'
import { interfaceLabels } from './discovery/mdns-interfaces.ts'
import { watchFarPeers } from './latency/far-peers.ts'
import { RoundTrips } from './latency/round-trips.ts'
import { type NetworkProblems, watchNetworkProblems } from './network-problems.ts'
import { startRelay } from './relay/relay.ts'
import type { Relay } from './relay/relay-dialling.ts'
import { type Messages, startMessages } from './streams/messages.ts'
import { createStreams } from './streams/streams.ts'
import { createSwarm, type Swarm } from './swarm.ts'
import type { Network, NetworkOptions } from './types.ts'

export async function startNetwork(options: NetworkOptions): Promise<Network> {
  const listen = options.listen.map((text) => parseAddress(text))
  const configuredPeers = options.peers.map((text) => ({ text, address: parseAddress(text) }))
  const cleanup = new DisposableStack()

  const gatekeeper = createGatekeeper(options)
  const dialSlots = new DialSlots()
  const dhtStore = new DhtStore()
  const formerTags = (options.formerKeys ?? []).map(({ mdnsTag }) => mdnsTag)
  const swarm = await createSwarm({
    ...options,
    gatekeeper,
    // The DHT dials every peer that it hears of. While handshakes are slow, it must use the existing connections.
    mayDial: (peer) => !dialSlots.isPaused(performance.now()) || dialSlots.isDialling(peer),
    store: dhtStore,
    listen,
    rules: options.dht ? options.rules : null,
    multicast: options.mdns ? { tag: options.mdnsTag, former: formerTags } : null,
  })
  dhtStore.pinPeer(swarm.peerId)

  const services = await startConnectionServices(swarm, gatekeeper, dialSlots, options, cleanup)
  const { connections, revocation, dialling, messages, peers, relay } = services
  try {
    await swarm.start()
  } catch (error) {
    cleanup.dispose()
    throw listenError(error, listen)
  }

  // Listen for UDP traffic to relay on the same port numbers that libp2p uses for TCP, so that users have to forward
  // only one port number. Skip the port that WireGuard already uses.
  const listeners = listen.map((listener) => withChosenPort(listener, confirmedListenAddresses(swarm)))
  await relay.listen(listeners.filter((listener) => portOf(listener) !== options.meshPort))
  dialling.begin(configuredPeers, options.rememberedPeers)

  const problems = startProblemWatch(swarm, services, options)
  cleanup.defer(problems.stop)

  const { multicast = null, dht = null } = swarm.services
  const dhtClient = dht && startDhtClient(dht, dhtStore, options)
  cleanup.defer(() => dhtClient?.stop())
  await multicast?.begin(createMdnsListener(services, options))
  problems.refresh()

  return {
    id: nodeId(swarm.peerId.toString()),
    addresses: () => advertisedAddresses(swarm, options),
    ...peers,
    dial: dialling.dial,
    dialUnverified: dialling.dialUnverified,
    knownPeers: dialling.knownPeers,
    relayTicket: relay.relayTicket,
    useRendezvous: relay.useRendezvous,
    upgradeStream: relay.upgradeStream,
    setRevoked: revocation.setRevoked,
    markTokenOutdated: revocation.markTokenOutdated,
    renew: async (psk, mdnsTag) => {
      revocation.renew(psk)
      await multicast?.retag(mdnsTag)
    },
    send: messages.send,
    suspect: (peer) => {
      messages.suspect(peer)
      if (peer === null) problems.refresh()
    },
    publish: (key, value) => dhtClient?.publish(key, value),
    lookup: async (key, signal) => (await dhtClient?.lookup(key, signal)) ?? [],
    streams: createStreams(swarm, connections),
    problems: () => [...problems.all(), ...relay.problems(), ...revocation.problems()],
    stop: async () => {
      cleanup.dispose()
      await multicast?.end()
      await swarm.stop()
    },
  }
}

interface ConnectionServices {
  readonly connections: Connections
  readonly revocation: AccessRevocation
  readonly dialling: Dialling
  readonly messages: Messages
  readonly peers: ReturnType<typeof trackConnectedPeers>
  readonly relay: Relay
}

/** Starts everything that must see the node's first connection, and registers each service's stop with `cleanup`. */
async function startConnectionServices(
  swarm: Swarm,
  gatekeeper: Gatekeeper,
  dialSlots: DialSlots,
  options: NetworkOptions,
  cleanup: DisposableStack,
): Promise<ConnectionServices> {
  const { members: memberCount = () => 0 } = options
  const meshPathTo = (peer: string) => options.pathTo?.(nodeId(peer)) ?? null

  const connections = watchConnections(swarm)
  cleanup.defer(connections.stop)
  const revocation = startAccessRevocation(gatekeeper, swarm, connections)
  cleanup.defer(revocation.stop)

  const roundTrips = new RoundTrips(pingConnection)
  const farPeers = watchFarPeers({
    connections,
    roundTrips,
    meshRttMs: (peer) => {
      const path = meshPathTo(peer)
      // Only a mesh path without a relay shows the direct round-trip time.
      return path?.relay === undefined ? (path?.rttMs ?? null) : null
    },
    onChange: (peers) => options.onFarPeers?.(peers),
  })
  connections.watch(farPeers)
  cleanup.defer(farPeers.stop)

  const dialling = startDialling(swarm, connections, dialSlots, options)
  cleanup.defer(dialling.stop)

  const messages = await startMessages({
    node: swarm,
    connections,
    callbacks: options,
    requestConnection: dialling.requestConnection,
    ping: (connection) => void roundTrips.pingNow(connection),
    blockPeer: (peer, reason) => {
      dialling.postpone(peer, BLOCK_DURATION_MS)
      revocation.block(peer, reason)
    },
  })
  cleanup.defer(messages.stop)
  const peers = trackConnectedPeers(connections, roundTrips, options)

  const relay = await startRelay({
    node: swarm,
    connections,
    peerStore: dialling.peerStore,
    count: options.count,
    isBlocked: gatekeeper.isBlocked,
    isHandshakingWith: gatekeeper.handshakeTracker.isHandshaking,
    // True only if the mesh path is relayed and the relay does not carry it over UDP.
    isOverTcp: (peer) => meshPathTo(peer)?.relay?.udp === false,
    roundTripOf: (connection) => roundTrips.cachedRttMs(connection, performance.now()),
  })
  cleanup.defer(relay.stop)

  const self = swarm.peerId.toString()
  const leader = (): string | null => options.leader?.() ?? null
  cleanup.defer(limitConnections(swarm.services.connectionManager, memberCount))
  cleanup.defer(closeIdleConnections({ self, connections, peerStore: dialling.peerStore, leader }))

  return { connections, revocation, dialling, messages, peers, relay }
}

function advertisedAddresses(swarm: Swarm, options: NetworkOptions): Multiaddr[] {
  return announcedAddresses(confirmedListenAddresses(swarm), options.isClusterInternal).map((address) =>
    withoutPeerId(address),
  )
}

function startProblemWatch(
  swarm: Swarm,
  { dialling, messages }: ConnectionServices,
  options: NetworkOptions,
): NetworkProblems {
  const problems = watchNetworkProblems({
    addresses: () => advertisedAddresses(swarm, options),
    multicast: swarm.services.multicast ?? null,
    redial: dialling,
    onAddresses: options.onAddresses,
    labels: () => interfaceLabels(options.isClusterInternal),
    cluster: {
      isMember: (peer) => options.isMember(nodeId(peer)),
      areAllConnected: () => options.areAllConnected?.() ?? false,
      isSitePublicIp: (ip) => options.isSitePublicIp?.(ip) ?? false,
    },
    onMoved: () => messages.suspect(null),
  })
  swarm.addEventListener('self:peer:update', problems.refresh)
  return problems
}

function createMdnsListener(
  { connections, dialling }: ConnectionServices,
  options: NetworkOptions,
): MdnsListener {
  const { members: memberCount = () => 0, bootstrapPeers = () => null } = options
  return {
    onPeer: dialling.recordAnnouncement,
    peerCount: () => connections.peers().length,
    isConnected: (peer) => connections.directConnectionTo(peer) !== null,
    runningCount: () => {
      const peerCount = connections.peers().length
      // A node that has stopped opening connections can no longer count the running members by them.
      return bootstrapPeers()?.size ?? (peerCount < TARGET_CONNECTIONS ? peerCount : memberCount())
    },
    isForming: () => bootstrapPeers() !== null,
  }
}
