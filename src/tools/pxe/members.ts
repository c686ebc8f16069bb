/**
 * Watches newly installed machines join the cluster, by connecting to them with the disk image's network token. This
 * host does not announce itself, so it is never counted as a member.
 *
 * The connection authenticates a peer's ID and address, but not the peer's claim to be a cluster member, which anyone
 * with the token can forge. Use that claim only to show progress, never to decide which machines to trust.
 */
import { generateKeyPair, privateKeyToProtobuf } from '@libp2p/crypto/keys'
import type { NodeId } from '../../core/base/ids.ts'
import { deriveKeys, type Token } from '../../core/base/token.ts'
import type { Member } from '../../core/plan/genesis.ts'
import { decodeMessage, encodeMessage, type Message } from '../../core/protocol.ts'
import { startNetwork } from '../../host/net/p2p/network.ts'

export type ClusterMembership = Pick<Member, 'id' | 'name' | 'role' | 'address'>

interface MemberCallbacks {
  /** Called for each connected peer. @param membership its cluster membership, or null if it has not joined yet */
  onMuster(ip: string, membership: ClusterMembership | null): void
  /** Called with the number of members whenever a member list arrives. */
  onCluster(machines: number): void
}

/** Starts watching the cluster's membership, and returns a function that stops watching. */
export async function followMembers(token: Token, options: MemberCallbacks): Promise<() => Promise<void>> {
  const { psk, mdnsTag } = deriveKeys(token)
  const ipsByPeer = new Map<NodeId, string>()
  let members: readonly Member[] = []
  /** The newest plan that a peer has announced: its cluster generation (`era`) and index. Index 0 is the genesis. */
  let newestDigest = { era: '', index: -1 }
  let isAnswered = false

  const reportPeer = (peer: NodeId): void => {
    const ip = ipsByPeer.get(peer)
    if (ip !== undefined) options.onMuster(ip, members.find(({ id }) => id === peer) ?? null)
  }

  const setMembers = (newMembers: readonly Member[]): void => {
    members = newMembers
    isAnswered = true
    for (const peer of ipsByPeer.keys()) reportPeer(peer)
    options.onCluster(members.length)
  }

  const handleMessage = (message: Message): Message | null => {
    switch (message.kind) {
      case 'genesis.share':
        if (newestDigest.index <= 0) setMembers(message.certified.genesis.members)
        return null
      case 'plan.share':
        setMembers(message.certified.plan.members)
        return null
      case 'digest': {
        const generation = message.era ?? message.genesis
        const index = message.plan?.index ?? 0
        if (generation === null || (generation === newestDigest.era && index < newestDigest.index)) {
          return null
        }
        // The request is repeated until it is answered, because a machine that has just booted may drop the connection.
        if (generation === newestDigest.era && index === newestDigest.index && isAnswered) return null
        isAnswered = false
        newestDigest = { era: generation, index }
        return index === 0 ? { kind: 'genesis.pull' } : { kind: 'plan.pull', era: generation, index: 0 }
      }
      default:
        return null
    }
  }

  const network = await startNetwork({
    privateKey: privateKeyToProtobuf(await generateKeyPair('Ed25519')),
    psk: psk.reveal(),
    mdnsTag,
    listen: [],
    peers: [],
    rememberedPeers: [],
    mdns: true,
    dht: false,
    isClusterInternal: () => false,
    isMember: () => true,
    rules: { validate: () => null, newest: () => 0 },
    onMessage: (from, bytes) => {
      const reply = handleMessage(decodeMessage(bytes))
      if (reply !== null) network.send(from, encodeMessage(reply))
    },
    onConnected: (peer, addresses) => {
      const ip = addresses
        .map((text) => /^\/ip4\/([^/]+)/.exec(text)?.[1])
        .find((candidate) => candidate !== undefined)
      if (ip !== undefined) ipsByPeer.set(peer, ip)
      reportPeer(peer)
    },
    onDisconnected: (peer) => void ipsByPeer.delete(peer),
    onAddresses: () => undefined,
    log: () => undefined,
    count: () => undefined,
  })
  return network.stop
}
