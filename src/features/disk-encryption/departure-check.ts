/** Asks the members which disks would lose their protection if some machines left. Works on unencrypted machines too. */
import type { NodeId } from '../../core/base/ids.ts'
import type { Plan } from '../../core/plan/plan.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import { asError } from '../../host/base/as-error.ts'
import { type MemberNetwork, streamsTo } from '../../host/net/p2p/connections/connect-soon.ts'
import { sendRequest, viaPeer } from '../../host/net/rpc/exchange.ts'
import { type DiskState, departureWarnings } from './core/lock-out.ts'
import { STATE } from './disk-requests.ts'

/** Short, because a revocation is urgent. */
const ANSWER_MS = 5_000

interface ClusterView {
  readonly network: MemberNetwork | null
  readonly plan: Plan | null
  readonly status: Pick<StatusDocument, 'self' | 'nodes'>
  readonly ownDisk: DiskState
}

/** @param leaving IDs or names of members */
export async function checkDeparture(
  leaving: readonly string[],
  { network, plan, status, ownDisk }: ClusterView,
): Promise<string[]> {
  if (plan === null) return []
  const { act, members } = plan
  const beingRemoved = act?.kind === 'remove' && act.why !== 'demoted' ? act.node : null
  const alive = new Set(status.nodes.filter((node) => node.alive).map(({ id }) => id))
  const remaining = members
    .filter(({ id, name }) => id !== beingRemoved && !leaving.includes(id) && !leaving.includes(name))
    .map(async ({ id, name }) => {
      if (id === status.self.id) return { id, name, disk: ownDisk }
      return { id, name, disk: alive.has(id) ? await askDisk(network, id) : ('unknown' as const) }
    })
  return departureWarnings(await Promise.all(remaining), ownDisk)
}

async function askDisk(network: MemberNetwork | null, peer: NodeId): Promise<DiskState> {
  const signal = AbortSignal.timeout(ANSWER_MS)
  try {
    const streams = await streamsTo(network, peer, signal)
    const { report } = await sendRequest(viaPeer(streams, peer), STATE, { withKeys: false }, signal)
    return report ?? 'unknown'
  } catch (error) {
    return asError(error).name === 'UnsupportedProtocolError' ? 'unencrypted' : 'unknown'
  }
}
