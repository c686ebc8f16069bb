/** Defines the callbacks through which the libp2p network reports to the daemon. */
import type { Multiaddr } from '@multiformats/multiaddr'
import type { NodeId } from '../../../core/base/ids.ts'
import type { WriteLog } from '../../base/log/log.ts'

export interface NetworkCallbacks {
  onMessage(from: NodeId, bytes: Uint8Array): void
  /** Reports a new connection. `addresses` is empty if the peer is relayed or may be behind a NAT. */
  onConnected(peer: NodeId, addresses: readonly string[]): void
  onDisconnected(peer: NodeId): void
  /** Reports this machine's current addresses, without the peer ID suffix. */
  onAddresses(addresses: readonly Multiaddr[]): void
  readonly log: WriteLog
  count(name: string, labels?: Readonly<Record<string, string>>): void
}
