/** Starts the libp2p network, connects it to the core and other components, and then starts the rendezvous client. */

import { buildOriginOptions } from '../../config.ts'
import { leaderRecordError, newestLeaderRecord } from '../../core/consensus/leader-record.ts'
import { keepPeersFile, readRememberedPeers } from '../net/p2p/discovery/remembered-peers.ts'
import { startNetwork } from '../net/p2p/network.ts'
import { startRendezvousIfConfigured } from '../net/rendezvous/start-if-configured.ts'
import type { DaemonContext } from './context.ts'
import type { Core } from './core.ts'
import type { MeshComponents } from './parts.ts'

export async function openNetwork(
  context: DaemonContext,
  parts: MeshComponents,
  { driver, preflight }: Core,
): Promise<void> {
  const { config, identity, crypto, report, token, isClusterInternal: isInside, cleanup } = context
  const { mesh, observedAddress } = parts
  const privateKey = identity.privateKeyProtobuf.reveal()

  const network = await startNetwork({
    ...report,
    ...config.discovery,
    ...token.keys(),
    privateKey,
    listen: config.listen,
    meshPort: config.meshPort,
    rememberedPeers: readRememberedPeers(config.stateDirectory),
    isClusterInternal: isInside,
    rules: {
      validate: (key, value) => leaderRecordError(crypto, driver.generationRoot(), key, value),
      newest: newestLeaderRecord,
    },
    isMember: driver.isMember,
    members: () => driver.members().length,
    bootstrapPeers: driver.bootstrapPeers,
    areAllConnected: () => driver.members().length > 0 && driver.members().every(({ alive }) => alive),
    isSitePublicIp: observedAddress.hasPublicIp,
    leader: () => driver.status().cluster.leader,
    pathTo: (peer) => mesh.observedState().peers.find(({ id }) => id === peer) ?? null,
    onMessage: driver.receive,
    onConnected: (peer, addresses) => {
      preflight.connected(peer, addresses)
      driver.handle({ kind: 'connected', peer })
    },
    onDisconnected: (peer) => driver.handle({ kind: 'disconnected', peer }),
    onFarPeers: (peers) => driver.handle({ kind: 'latencies', peers }),
    onCloneDetected: (address) => driver.handle({ kind: 'clone', address }),
    onAddresses: observedAddress.setLocalAddresses,
  })
  cleanup.defer(network.stop)
  context.problemSources.push(network.problems)
  await context.network.open(network)

  const peersFile = keepPeersFile(config.stateDirectory, network.knownPeers)
  cleanup.defer(peersFile.stop)

  const rendezvous = await startRendezvousIfConfigured({
    ...report,
    ...config.discovery,
    outbound: buildOriginOptions(config).env,
    privateKey,
    tokens: () => token.all(),
    isClusterInternal: isInside,
    network,
    status: driver.status,
    mesh,
    observedAddress,
  })
  if (rendezvous === null) return
  cleanup.defer(() => rendezvous.stop())
  context.problemSources.push(() => rendezvous.problems())
}
