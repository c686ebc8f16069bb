import type { Multiaddr } from '@multiformats/multiaddr'
import type { NodeId } from '../../../core/base/ids.ts'
import type { WriteLog } from '../../base/log/log.ts'

export interface NetworkCallbacks {
  onMessage(from: NodeId, bytes: Uint8Array): void
  /** @param addresses where the peer can be dialled; none behind a relay or perhaps a router */
  onConnected(peer: NodeId, addresses: readonly string[]): void
  onDisconnected(peer: NodeId): void
  /** Without the peer ID. */
  onAddresses(addresses: readonly Multiaddr[]): void
  readonly log: WriteLog
  count(name: string, labels?: Readonly<Record<string, string>>): void
}
