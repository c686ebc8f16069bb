import { setTimeout as sleep } from 'node:timers/promises'
import type { NodeId } from '../../../../core/base/ids.ts'
import type { Network } from '../network.ts'

export type MemberNetwork = Pick<Network, 'streams' | 'dial' | 'connected'>

const CONNECT_MS = 5_000
const LOOK_MS = 100

/** Dials a member, which may be alive without a connection to this machine. @returns whether there is one now */
export async function connectSoon(network: MemberNetwork, id: NodeId, signal: AbortSignal): Promise<boolean> {
  const until = performance.now() + CONNECT_MS
  network.dial(id, [])
  while (!network.connected().includes(id)) {
    if (signal.aborted || performance.now() > until) return false
    await sleep(LOOK_MS)
  }
  return true
}

/** @param network null until it is open @throws unless the member is connected soon */
export async function streamsTo(
  network: MemberNetwork | null,
  id: NodeId,
  signal: AbortSignal,
): Promise<MemberNetwork['streams']> {
  if (network !== null && (await connectSoon(network, id, signal))) return network.streams
  throw new Error('it is not connected')
}
