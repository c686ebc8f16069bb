/** Defines the RPCs that read and write a server's placements. */

import * as z from 'zod'
import { compareText } from '../../../core/base/ids.ts'
import { jsonCodec } from '../../../host/net/p2p/streams/typed-stream.ts'
import { type DedicatedCall, handleDedicated, type PeerCallHandler } from '../../../host/net/rpc/call.ts'
import type { PeerClient } from '../../../host/net/rpc/peers.ts'
import { type Placement, placementSchema } from '../core/placement.ts'
import type { PlacementStore, ReplicaOptions } from './replicas.ts'

/** A page ends after this many bytes. One more placement still fits a frame, because it has to fit a ConfigMap. */
const PAGE_BYTES = 256 * 1024
const PAGES_MAX = 1_000
const LIMITS = { codec: jsonCodec({ frameBytesMax: 2 * 1024 ** 2 }), streamsMax: 16, timeoutMs: 10_000 }

const pageSchema = z.object({ placements: z.array(placementSchema), hasMore: z.boolean() })
/** Lists the placements in the order of their claims, beginning with the first claim after `after`. */
const READ_CALL: DedicatedCall<
  { cluster: string; after: string },
  { placements: readonly Placement[]; hasMore: boolean }
> = {
  ...LIMITS,
  protocol: '/muster/volume-placements/read/1',
  request: z.object({ cluster: z.string(), after: z.string() }),
  response: pageSchema,
  rate: { perSecond: 20, burst: 200 },
}
const WRITE_CALL: DedicatedCall<Placement, object> = {
  ...LIMITS,
  protocol: '/muster/volume-placements/write/1',
  request: placementSchema,
  response: z.object({}),
  isForServers: true,
}

export const placementHandlers = (store: PlacementStore): PeerCallHandler[] => [
  handleDedicated(READ_CALL, ({ cluster, after }) => {
    const remaining = store
      .all()
      .filter((placement) => placement.cluster === cluster && compareText(placement.claim, after) > 0)
      .sort((a, b) => compareText(a.claim, b.claim))

    const placements: Placement[] = []
    let bytes = 0
    for (const placement of remaining) {
      if (bytes >= PAGE_BYTES) break
      placements.push(placement)
      bytes += JSON.stringify(placement).length
    }
    return { placements, hasMore: placements.length < remaining.length }
  }),
  handleDedicated(WRITE_CALL, (placement) => store.merge(placement).then(() => ({}))),
]

export function placementCalls(
  send: PeerClient['send'],
  cluster: () => string,
): Pick<ReplicaOptions, 'readFrom' | 'writeTo'> {
  const sendCall = <Request, Response>(
    id: string,
    call: DedicatedCall<Request, Response>,
    request: Request,
  ) => send(id, call, request, AbortSignal.timeout(call.timeoutMs))

  return {
    async readFrom({ id, name }) {
      const placements: Placement[] = []
      for (let pages = 0; pages < PAGES_MAX; pages++) {
        const after = placements.at(-1)?.claim ?? ''
        const page = await sendCall(id, READ_CALL, { cluster: cluster(), after })
        placements.push(...page.placements)
        if (!page.hasMore) return placements
      }
      throw new Error(`${name} lists too many volumes`)
    },
    writeTo: ({ id }, placement) => sendCall(id, WRITE_CALL, placement),
  }
}
