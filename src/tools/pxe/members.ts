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

export type ClusterPlace = Pick<Member, 'id' | 'name' | 'role' | 'address'>

interface Options {
  /** Called for each connected peer. @param place its cluster membership, or null if it has not joined yet */
  onMuster(ip: string, place: ClusterPlace | null): void
  onCluster(machines: number): void
}

/** Starts watching the cluster's membership, and returns a function that stops watching. */
export async function followMembers(token: Token, options: Options): Promise<() => Promise<void>> {
  const { psk, mdnsTag } = deriveKeys(token)
  const ips = new Map<NodeId, string>()
  let members: readonly Member[] = []
  let newest = { era: '', index: -1 }
  let isAnswered = false

  const reportPeer = (peer: NodeId): void => {
    const ip = ips.get(peer)
    if (ip !== undefined) options.onMuster(ip, members.find(({ id }) => id === peer) ?? null)
  }

  const setMembers = (next: readonly Member[]): void => {
    members = next
    isAnswered = true
    for (const peer of ips.keys()) reportPeer(peer)
    options.onCluster(members.length)
  }

  const handleMessage = (message: Message): Message | null => {
    switch (message.kind) {
      case 'genesis.share':
        if (newest.index <= 0) setMembers(message.certified.genesis.members)
        return null
      case 'plan.share':
        setMembers(message.certified.plan.members)
        return null
      case 'digest': {
        const era = message.era ?? message.genesis
        const index = message.plan?.index ?? 0
        if (era === null || (era === newest.era && index < newest.index)) return null
        // The request is repeated until it is answered, because a machine that has just booted may drop the connection.
        if (era === newest.era && index === newest.index && isAnswered) return null
        isAnswered = false
        newest = { era, index }
        return index === 0 ? { kind: 'genesis.pull' } : { kind: 'plan.pull', era, index: 0 }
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
    remembered: [],
    mdns: true,
    dht: false,
    isInside: () => false,
    isMember: () => true,
    rules: { validate: () => null, newest: () => 0 },
    onMessage: (from, bytes) => {
      const answer = handleMessage(decodeMessage(bytes))
      if (answer !== null) network.send(from, encodeMessage(answer))
    },
    onConnected: (peer, addresses) => {
      const ip = addresses.map((text) => /^\/ip4\/([^/]+)/.exec(text)?.[1]).find((one) => one !== undefined)
      if (ip !== undefined) ips.set(peer, ip)
      reportPeer(peer)
    },
    onDisconnected: (peer) => void ips.delete(peer),
    onAddresses: () => undefined,
    log: () => undefined,
    count: () => undefined,
  })
  return network.stop
}
