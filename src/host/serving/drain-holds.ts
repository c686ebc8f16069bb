/** The peer RPC by which a draining machine asks a server which of its pods must stay (core/rollouts/drain-pass.ts). */
import * as z from 'zod'
import { DRAIN_ANSWER_TTL_MS } from '../../core/base/timing.ts'
import { type EvictionHold, evictionHoldSchema } from '../../core/rollouts/drain-pass.ts'
import { evictionHoldsOn } from '../../core/status/apps/disruption.ts'
import { type Observation, WorkloadIndex } from '../../core/status/apps/workloads.ts'
import { machinesInMaintenance } from '../../core/status/cluster-events.ts'
import type { LocalControlPlane } from '../distribution/control-plane.ts'
import { handleCall, type PeerCallHandler, peerCall } from '../net/rpc/call.ts'
import { type ClusterCaller, itemsFromAnyServer } from '../net/rpc/collect.ts'
import { readForPeer } from '../observe/health/local-health.ts'
import { readWorkloads } from '../observe/health/read-workloads.ts'

const HOLDS_CALL = peerCall({
  about: 'drain-holds',
  request: z.object({}),
  item: evictionHoldSchema,
  itemsMax: 4_000,
  isRoutine: true,
})
/** The time for asking all servers. The rest of an answer's lifetime is left for the evictions. */
const QUERY_TIMEOUT_MS = DRAIN_ANSWER_TTL_MS - 3_000

export const drainHoldsHandler = (controlPlane: LocalControlPlane): PeerCallHandler =>
  handleCall(HOLDS_CALL, async (_request, _signal, from) => {
    const workloads = await readForPeer(controlPlane, ({ api }) => readWorkloads(api, /* isBrief */ false))
    const status = controlPlane.status()
    const caller = status.nodes.find(({ id }) => id === from)
    if (caller === undefined) throw new Error('the caller is not a member')

    return evictionHoldsOn(
      caller.name,
      new WorkloadIndex(workloads, status.nodes, Date.now()),
      machinesInMaintenance(status),
    )
  })

export async function queryDrainHolds(
  cluster: ClusterCaller,
  signal: AbortSignal,
): Promise<Observation<readonly EvictionHold[]>> {
  const querySignal = AbortSignal.any([signal, AbortSignal.timeout(QUERY_TIMEOUT_MS)])
  const holds = await itemsFromAnyServer(cluster, HOLDS_CALL, {}, querySignal)
  if (holds === null) return { state: 'unknown', reason: 'no server has answered' }
  return { state: 'known', value: holds }
}
