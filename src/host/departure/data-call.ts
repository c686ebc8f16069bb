/** Declares the peer RPC by which a daemon asks a server to check, or to save, the data on a machine that leaves. */
import * as z from 'zod'
import { nodeIdSchema } from '../../core/base/record.ts'
import { DATA_TEXT_MAX, departingDataSchema } from '../../core/membership/departure-data.ts'
import { DEPARTURE_KINDS } from '../../core/membership/vetoes.ts'
import { peerCall } from '../net/rpc/call.ts'
import { type ClusterCaller, firstResponse, itemFrom, liveServers } from '../net/rpc/collect.ts'
import { signedDepartureSchema } from './drain-call.ts'

export const DATA_ITEMS_MAX = 256

const requestSchema = z.object({
  kind: z.enum(DEPARTURE_KINDS),
  node: nodeIdSchema,
  /** Null only checks the data. Otherwise the server copies it, for as long as the caller keeps asking. */
  save: z
    .object({
      /** Identifies the machine's drain. Copies from an earlier drain do not count, because its apps have run since. */
      drain: z.string().max(256),
      signed: signedDepartureSchema,
    })
    .nullable(),
})
export type DataRequest = z.infer<typeof requestSchema>

const reportSchema = z.discriminatedUnion('state', [
  z.object({ state: z.literal('running'), progress: z.string().max(DATA_TEXT_MAX) }),
  z.object({
    state: z.literal('ended'),
    isReachable: z.boolean(),
    data: z.array(departingDataSchema).max(DATA_ITEMS_MAX),
  }),
])
export type DataReport = z.infer<typeof reportSchema>

export const DATA_CALL = peerCall({
  about: 'departure-data',
  request: requestSchema,
  item: reportSchema,
  timeoutMs: 45_000,
  isRoutine: true,
})

/**
 * Returns the report of the first server that answers, or else this machine's own. The leader goes first, because it
 * knows best which machines are reachable, and servers whose Kubernetes is not ready go last.
 */
export function askAboutData(
  { status, ask }: ClusterCaller,
  request: DataRequest,
): Promise<DataReport | null> {
  const { self, cluster, nodes } = status()
  const order = { first: cluster.leader }
  const readyNodes = nodes.filter(({ stage }) => stage === 'ready')
  const ids = new Set([...liveServers(readyNodes, order), ...liveServers(nodes, order), self.id])
  return firstResponse([...ids], (id) => itemFrom(ask, id, DATA_CALL, request))
}
