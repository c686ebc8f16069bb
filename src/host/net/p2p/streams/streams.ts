/**
 * Opens libp2p streams for other protocols. Callers must limit how much data they queue, because these streams share a
 * connection with cluster messages.
 */
import type { Libp2p, Stream } from '@libp2p/interface'
import { type NodeId, nodeId } from '../../../../core/base/ids.ts'
import type { Connections } from '../connections/connections.ts'

export interface Streams {
  handle(
    protocol: string,
    streamsMax: number,
    onStream: (from: NodeId, stream: Stream) => void,
  ): Promise<void>
  open(to: NodeId, protocol: string, streamsMax: number, signal: AbortSignal): Promise<Stream>
}

export function createStreams(node: Libp2p, connections: Pick<Connections, 'connectionTo'>): Streams {
  return {
    handle: async (protocol, streamsMax, onStream) => {
      const limits = { maxInboundStreams: streamsMax, maxOutboundStreams: streamsMax, force: true } as const
      await node.handle(
        protocol,
        (stream, { remotePeer }) => onStream(nodeId(remotePeer.toString()), stream),
        limits,
      )
    },
    open: async (to, protocol, streamsMax, signal) => {
      const connection = connections.connectionTo(to)
      if (connection === null) throw new Error('the peer is not connected')
      return await connection.newStream(protocol, { signal, maxOutboundStreams: streamsMax })
    },
  }
}
