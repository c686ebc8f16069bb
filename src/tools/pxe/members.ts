/**
 * Learns what becomes of the machines once their disks boot: with their token this computer hears who is in
 * the cluster. It sends no record of itself, so nobody counts it.
 *
 * The connection proves a peer's ID and address. Who is a member is only what peers say, and whoever has the token can
 * say anything: that is enough to show progress, and no reason to trust a machine.
 */
import { generateKeyPair, privateKeyToProtobuf } from '@libp2p/crypto/keys'
import type { NodeId } from '../../core/base/ids.ts'
import { deriveKeys, type Token } from '../../core/base/token.ts'
import type { Member } from '../../core/plan/genesis.ts'
import { decodeMessage, encodeMessage, type Message } from '../../core/protocol.ts'
import { startNetwork } from '../../host/net/p2p/network.ts'

export type ClusterPlace = Pick<Member, 'id' | 'name' | 'role' | 'address'>

interface Options {
  /** @param place in the cluster; null: none yet */
  onMuster(ip: string, place: ClusterPlace | null): void
  onCluster(machines: number): void
}

/** @returns a function that ends it */
export async function followMembers(token: Token, options: Options): Promise<() => Promise<void>> {
  const { psk, mdnsTag } = deriveKeys(token)
  const ips = new Map<NodeId, string>()
  let members: readonly Member[] = []
  let newest = { era: '', index: -1 }

  const tell = (peer: NodeId): void => {
    const ip = ips.get(peer)
    if (ip !== undefined) options.onMuster(ip, members.find(({ id }) => id === peer) ?? null)
  }
  const take = (next: readonly Member[]): void => {
    members = next
    for (const peer of ips.keys()) tell(peer)
    options.onCluster(members.length)
  }
  const hear = (message: Message): Message | null => {
    switch (message.kind) {
      case 'genesis.share':
        if (newest.index <= 0) take(message.certified.genesis.members)
        return null
      case 'plan.share':
        take(message.certified.plan.members)
        return null
      case 'digest': {
        const era = message.era ?? message.genesis
        const index = message.plan?.index ?? 0
        if (era === null || (era === newest.era && index <= newest.index)) return null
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
    rules: { fault: () => null, newest: () => 0 },
    onMessage: (from, bytes) => {
      const answer = hear(decodeMessage(bytes))
      if (answer !== null) network.send(from, encodeMessage(answer))
    },
    onConnected: (peer, addresses) => {
      const ip = addresses.map((text) => /^\/ip4\/([^/]+)/.exec(text)?.[1]).find((one) => one !== undefined)
      if (ip !== undefined) ips.set(peer, ip)
      tell(peer)
    },
    onDisconnected: (peer) => void ips.delete(peer),
    onAddresses: () => undefined,
    log: () => undefined,
    count: () => undefined,
  })
  return network.stop
}
