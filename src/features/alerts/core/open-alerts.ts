/** Decides which recorded alerts a new webhook must still receive. */
import type { ClusterEvent, DeliveredEvents } from '../../../core/status/cluster-events.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import type { Outage } from './outages.ts'

/** Returns the IDs of the alerts whose problems have not ended. */
export function openAlertIds(
  events: readonly ClusterEvent[],
  { standing }: DeliveredEvents,
  outages: readonly Outage[],
  { rollout, beside: osRollout, otherRollouts = [] }: StatusDocument,
): string[] {
  // No event resolves a halt, so the newest halt events count as open, one for each rollout that is still halted.
  const rollouts = [rollout, osRollout, ...otherRollouts]
  const haltedCount = rollouts.filter((candidate) => candidate?.state === 'halted').length
  const haltEvents = events
    .filter(({ event }) => event === 'rollout.halted')
    .toReversed()
    .slice(0, haltedCount)

  const outageEvents = outages.filter(({ up }) => up === null).map(({ down }) => down)
  return [...standing, ...outageEvents, ...haltEvents].map(({ id }) => id)
}
