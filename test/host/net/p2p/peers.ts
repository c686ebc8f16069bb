/** Starts p2p networks on loopback in the test's process, and plain libp2p peers that can violate the protocol. */
import { noise } from '@chainsafe/libp2p-noise'
import { generateKeyPair, privateKeyToProtobuf } from '@libp2p/crypto/keys'
import { identify } from '@libp2p/identify'
import type { Connection, Libp2p, Stream } from '@libp2p/interface'
import { preSharedKey } from '@libp2p/pnet'
import { tcp } from '@libp2p/tcp'
import { yamux } from '@libp2p/yamux'
import { multiaddr } from '@multiformats/multiaddr'
import { createLibp2p } from 'libp2p'
import type { NodeId } from '../../../../src/core/base/ids.ts'
import { Keyring } from '../../../../src/host/net/p2p/admission/keyring.ts'
import { encryptWithToken } from '../../../../src/host/net/p2p/admission/token-encryption.ts'
import { startNetwork } from '../../../../src/host/net/p2p/network.ts'
import { MESSAGE_PROTOCOL } from '../../../../src/host/net/p2p/streams/messages.ts'
import type { Network, NetworkOptions } from '../../../../src/host/net/p2p/types.ts'

export const text = (bytes: Uint8Array): string => new TextDecoder().decode(bytes)
export const bytes = (value: string): Uint8Array => new TextEncoder().encode(value)
export const newKey = async (): Promise<Uint8Array> => privateKeyToProtobuf(await generateKeyPair('Ed25519'))

/** The network token consists of repetitions of this byte. */
const OUR_TOKEN = 7
export const pskOf = (token: number): Uint8Array => new Uint8Array(32).fill(token)

export interface TestPeer {
  readonly network: Network
  readonly id: NodeId
  /** The address in `host:port` form. */
  readonly address: string
  readonly received: { readonly from: NodeId; readonly bytes: Uint8Array }[]
  readonly log: { readonly level: string; readonly event: string }[]
  /** Returns the counter's sum over all labels. */
  count(name: string): number
}

export interface TestPeers {
  start(options?: Partial<NetworkOptions> & { readonly token?: number }): Promise<TestPeer>
  /** Starts a plain libp2p node, with which a test can violate muster's protocol. */
  startRawPeer(options?: {
    readonly token?: number
    /** Whether to use @libp2p/pnet, which handles only a few small frames. */
    readonly original?: boolean
    readonly onStream?: (stream: Stream) => void
  }): Promise<RawPeer>
  end(): Promise<void>
}

export interface RawPeer {
  readonly node: Libp2p
  connect(to: TestPeer): Promise<Connection>
  stream(to: TestPeer): Promise<Stream>
}

export function makePeers(): TestPeers {
  const cleanups: (() => Promise<void>)[] = []
  return {
    async start({ token = OUR_TOKEN, ...options } = {}) {
      const received: TestPeer['received'] = []
      const log: TestPeer['log'] = []
      const counts = new Map<string, number>()
      const network = await startNetwork({
        privateKey: await newKey(),
        psk: pskOf(token),
        mdnsTag: `_test${token}._udp.local`,
        listen: ['127.0.0.1:0'],
        peers: [],
        rememberedPeers: [],
        mdns: false,
        dht: false,
        isClusterInternal: () => false,
        isMember: () => true,
        rules: { validate: () => null, newest: () => 0 },
        onMessage: (from, message) => received.push({ from, bytes: message }),
        onConnected: () => undefined,
        onDisconnected: () => undefined,
        onAddresses: () => undefined,
        log: (level, event) => log.push({ level, event }),
        count: (name) => counts.set(name, (counts.get(name) ?? 0) + 1),
        ...options,
      })
      cleanups.push(() => network.stop())
      const port = network.addresses()[0]?.getComponents()[1]?.value
      return {
        network,
        id: network.id,
        address: `127.0.0.1:${port}`,
        received,
        log,
        count: (name) => counts.get(name) ?? 0,
      }
    },
    async startRawPeer({ token = OUR_TOKEN, original = false, onStream = () => undefined } = {}) {
      const hex = Buffer.from(pskOf(token)).toString('hex')
      const node = await createLibp2p({
        addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
        transports: [tcp()],
        connectionEncrypters: [noise()],
        streamMuxers: [yamux()],
        connectionProtector: original
          ? preSharedKey({ psk: bytes(`/key/swarm/psk/1.0.0/\n/base16/\n${hex}\n`) })
          : encryptWithToken(new Keyring(pskOf(token))),
        // On a busy computer, twenty handshakes at once take longer than libp2p's six seconds.
        connectionManager: { dialTimeout: 120_000, addressDialTimeout: 120_000 },
        services: { identify: identify() },
      })
      await node.handle(MESSAGE_PROTOCOL, onStream)
      cleanups.push(async () => node.stop())
      const connect = (to: TestPeer): Promise<Connection> =>
        node.dial(multiaddr(to.network.addresses()[0]?.toString() ?? ''))
      return {
        node,
        connect,
        stream: async (to) => (await connect(to)).newStream(MESSAGE_PROTOCOL),
      }
    },
    async end() {
      await Promise.all(cleanups.splice(0).map((end) => end()))
    },
  }
}
