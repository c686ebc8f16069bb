/** Decides which recorded alerts a new webhook must still receive. */
import { type ClusterEvent, type DeliveredEvents, HALTED_HINTS } from '../../../core/status/cluster-events.ts'
import { rolloutKind, type StatusDocument } from '../../../core/status/status.ts'
import type { Outage } from './outages.ts'

/** Returns the IDs of the alerts whose problems have not ended. */
export function openAlertIds(
  events: readonly ClusterEvent[],
  { standing }: DeliveredEvents,
  outages: readonly Outage[],
  { rollout, beside: osRollout, otherRollouts = [] }: StatusDocument,
): string[] {
  // No event resolves a halt, so the newest halt event of each rollout that is still halted counts as open.
  const haltEvents = [rollout, osRollout, ...otherRollouts].flatMap((candidate) => {
    if (candidate?.state !== 'halted') return []
    const haltedHint = HALTED_HINTS[rolloutKind(candidate)]
    return events.findLast(({ event, hint }) => event === 'rollout.halted' && hint === haltedHint) ?? []
  })

  const outageEvents = outages.filter(({ up }) => up === null).map(({ down }) => down)
  return [...standing, ...outageEvents, ...haltEvents].map(({ id }) => id)
}
