/** Connects to a cluster member on demand. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { NodeId } from '../../../../core/base/ids.ts'
import type { Network } from '../types.ts'

export type MemberNetwork = Pick<Network, 'streams' | 'dial' | 'connected'>

const CONNECT_TIMEOUT_MS = 5_000
const POLL_INTERVAL_MS = 100

/** Dials a member and waits briefly for the connection. Returns whether the member is connected. */
export async function connectSoon(network: MemberNetwork, id: NodeId, signal: AbortSignal): Promise<boolean> {
  const deadline = performance.now() + CONNECT_TIMEOUT_MS
  network.dial(id, [])
  while (!network.connected().includes(id)) {
    if (signal.aborted || performance.now() > deadline) return false
    await sleep(POLL_INTERVAL_MS)
  }
  return true
}
