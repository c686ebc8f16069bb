/** Asks other members which events the webhook has already received, so that it does not get one copy per member. */
import * as z from 'zod'
import type { ClusterMember } from '../../core/status/report.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { peerCall } from '../../host/net/rpc/call.ts'
import { itemsFrom } from '../../host/net/rpc/collect.ts'

/**
 * The maximum number of members to ask whether they have already sent an event to the webhook.
 * A few suffice, because most events are sent by one of the few servers.
 */
const QUERIED_MEMBERS_MAX = 6
const EVENT_IDS_MAX = 32
const eventIdSchema = z.string().max(256)

/** The peer RPC that takes event IDs, and returns those that the called member knows were delivered to the webhook. */
export const DELIVERED_CALL = peerCall({
  about: 'told',
  request: z.object({ ids: z.array(eventIdSchema).max(EVENT_IDS_MAX).readonly() }),
  item: eventIdSchema,
  itemsMax: EVENT_IDS_MAX,
  timeoutMs: 5_000,
  isRoutine: true,
})

/** Asks other members whether they delivered an event. Failed calls are ignored, which at worst causes a duplicate. */
export async function deliveredByOthers(
  { ask, self, members, status }: FeatureContext,
  ids: readonly string[],
  signal: AbortSignal,
): Promise<ReadonlySet<string>> {
  const { leader } = status().cluster

  // The leader is most likely to have sent an event, followed by the other servers.
  const rank = ({ id, role }: ClusterMember): number => {
    if (id === leader) return 0
    return role === 'server' ? 1 : 2
  }

  const responses = members()
    .filter(({ id, alive }) => id !== self && alive)
    .sort((a, b) => rank(a) - rank(b))
    .slice(0, QUERIED_MEMBERS_MAX)
    .map(async ({ id }) => (await itemsFrom(ask, id, DELIVERED_CALL, { ids }, signal)) ?? [])
  return new Set((await Promise.all(responses)).flat())
}
