/** Runs a mesh in a separate process on a lab host. Commands, facts and events are JSON lines. */
import { createInterface } from 'node:readline'
import type { NodeId } from '../../../../src/core/base/ids.ts'
import type { MeshSpec } from '../../../../src/core/plan/specs.ts'
import { type Mesh, startMesh } from '../../../../src/host/net/mesh/mesh.ts'
import { ENDPOINT_PROBE_REQUEST } from '../../../../src/host/net/mesh/preferred-path/endpoint-probes.ts'
import { startNetwork } from '../../../../src/host/net/p2p/network.ts'
import { sendRequest, viaPeer } from '../../../../src/host/net/rpc/exchange.ts'

export type MeshCommand =
  | {
      readonly kind: 'start'
      readonly interfaceName: string
      readonly listenPort: number
      readonly privateKey: string
    }
  /** `peers` holds the addresses of other nodes. `key` is the libp2p private key in base64. */
  | { readonly kind: 'join'; readonly key: string; readonly peers: readonly string[] }
  | { readonly kind: 'apply'; readonly order: MeshSpec }
  | { readonly kind: 'submit-probe-key'; readonly to: NodeId; readonly hexKey: string }
  | { readonly kind: 'read-traffic' }
  | { readonly kind: 'stop'; readonly keep: boolean }

/** Encodes a command as JSON, with keys in base64. */
export const encodeMeshCommand = (command: MeshCommand): string =>
  JSON.stringify(command, (_, value) =>
    value instanceof Uint8Array ? { base64: Buffer.from(value).toString('base64') } : value,
  )

const decodeCommand = (line: string): MeshCommand =>
  JSON.parse(line, (_, value) =>
    typeof value?.base64 === 'string' ? new Uint8Array(Buffer.from(value.base64, 'base64')) : value,
  )

const emit = (message: object): void => {
  process.stdout.write(`${JSON.stringify(message)}\n`)
}

const connect = (key: string, peers: readonly string[]) =>
  startNetwork({
    privateKey: Buffer.from(key, 'base64'),
    psk: new Uint8Array(32).fill(7),
    mdnsTag: '_mesh._udp.local',
    listen: ['0.0.0.0:7946', '[::]:7946'],
    peers,
    rememberedPeers: [],
    mdns: false,
    dht: false,
    isClusterInternal: (ip) => ip.startsWith('10.86.'),
    isMember: () => true,
    rules: { validate: () => null, newest: () => 0 },
    onMessage: () => undefined,
    onConnected: () => undefined,
    onDisconnected: () => undefined,
    onAddresses: () => undefined,
    log: () => undefined,
    count: () => undefined,
  })

if (process.argv[1] === import.meta.filename) {
  let mesh: Mesh | null = null
  let network: Awaited<ReturnType<typeof connect>> | null = null
  for await (const line of createInterface({ input: process.stdin })) {
    const command = decodeCommand(line)
    if (command.kind === 'start') {
      mesh = startMesh({
        interfaceName: command.interfaceName,
        listenPort: command.listenPort,
        privateKey: Buffer.from(command.privateKey, 'base64'),
        isClusterInternal: () => false,
        services: () => [],
        podsBypassMesh: () => false,
        onObservedState: (facts) => emit({ facts, at: Date.now() }),
        log: (level, event, fields) => emit({ level, event, fields }),
        count: () => undefined,
      })
    } else if (command.kind === 'join') {
      network = await connect(command.key, command.peers)
      await mesh?.join(network, () => null)
    } else if (command.kind === 'apply') {
      mesh?.apply(command.order)
    } else if (command.kind === 'read-traffic') {
      emit({ event: `traffic of ${(await mesh?.traffic())?.length} peers` })
    } else if (command.kind === 'submit-probe-key') {
      const request = { key: command.hexKey, reached: null }
      const response =
        network &&
        (await sendRequest(viaPeer(network.streams, command.to), ENDPOINT_PROBE_REQUEST, request).catch(
          () => null,
        ))
      if (response !== null) emit({ event: 'probe-key.accepted' })
    } else {
      await mesh?.stop(command.keep)
      await network?.stop()
      emit({ stopped: true })
      // The mesh must leave no handle that keeps the process alive.
      process.stdin.destroy()
      break
    }
  }
}
