/** Decides which recorded alerts a new webhook must still receive. */
import type { ClusterEvent, DeliveredEvents } from '../../../core/status/cluster-events.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import type { Outage } from './outages.ts'

/** Returns the IDs of the alerts whose problems have not ended. */
export function openAlerts(
  events: readonly ClusterEvent[],
  { standing }: DeliveredEvents,
  outages: readonly Outage[],
  { rollout, beside }: StatusDocument,
): string[] {
  const haltedCount = [rollout, beside].filter((each) => each?.state === 'halted').length
  const halts = events
    .filter(({ event }) => event === 'rollout.halted')
    .toReversed()
    .slice(0, haltedCount)
  const downApps = outages.filter(({ up }) => up === null).map(({ down }) => down)
  return [...standing, ...downApps, ...halts].map(({ id }) => id)
}
