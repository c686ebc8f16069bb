/** Runs the p2p network in a separate process on a lab host. Commands and events are JSON lines. */
import { createInterface } from 'node:readline'
import type { NodeId } from '../../../../src/core/base/ids.ts'
import { startNetwork } from '../../../../src/host/net/p2p/network.ts'
import type { Network } from '../../../../src/host/net/p2p/types.ts'

export interface AgentStart {
  /** The private key in libp2p's protobuf encoding, as base64. */
  readonly privateKey: string
  /** The network token consists of repetitions of this byte. */
  readonly token: number
  readonly listen: readonly string[]
  readonly peers: readonly string[]
  readonly mdns: boolean
}

export type NetworkCommand =
  | ({ readonly kind: 'start' } & AgentStart)
  | { readonly kind: 'send'; readonly to: NodeId; readonly text: string }
  | { readonly kind: 'problems' }
  | { readonly kind: 'stop' }

const emit = (message: object): void => {
  process.stdout.write(`${JSON.stringify(message)}\n`)
}

async function start(command: AgentStart): Promise<Network> {
  return await startNetwork({
    privateKey: Buffer.from(command.privateKey, 'base64'),
    psk: new Uint8Array(32).fill(command.token),
    isMember: () => true,
    mdnsTag: `_lab${command.token}._udp.local`,
    listen: command.listen,
    peers: command.peers,
    rememberedPeers: [],
    mdns: command.mdns,
    dht: true,
    isClusterInternal: () => false,
    rules: { validate: () => null, newest: () => 0 },
    onMessage: (from, bytes) => emit({ message: new TextDecoder().decode(bytes), from }),
    onConnected: (peer) => emit({ connected: peer, at: Date.now() }),
    onDisconnected: (peer) => emit({ disconnected: peer, at: Date.now() }),
    onAddresses: (addresses) => emit({ addresses: addresses.map(String) }),
    log: (level, event, fields) => emit({ level, event, fields }),
    count: (name) => emit({ count: name }),
  })
}

if (process.argv[1] === import.meta.filename) {
  let network: Network | null = null
  for await (const line of createInterface({ input: process.stdin })) {
    const command = JSON.parse(line) as NetworkCommand
    if (command.kind === 'start') {
      network = await start(command)
      emit({ listening: network.id, at: Date.now() })
    } else if (command.kind === 'send') {
      network?.send(command.to, new TextEncoder().encode(command.text))
    } else if (command.kind === 'problems') {
      emit({ problems: network?.problems() })
    } else {
      await network?.stop()
      emit({ stopped: true })
      // The network must leave no handle that keeps the process alive.
      process.stdin.destroy()
      break
    }
  }
}
