/** Chooses the servers from whose data `muster recover` can rebuild the datastore. */
import { compareText, type NodeId } from '../base/ids.ts'
import { type CommittedPlan, datastoreCreationEpoch, type Plan } from '../plan/plan.ts'
import { hasDatastore } from './generation.ts'
import type { ScanAnswer } from './state.ts'

/** Returns the surviving servers that have usable datastore files, with the most recent data first. */
export function findDatastoreSources(
  plan: Plan,
  survivors: readonly NodeId[],
  answers: ReadonlyMap<NodeId, ScanAnswer>,
  committed: CommittedPlan,
): NodeId[] {
  const { distribution, k3s } = plan.settings
  if (distribution === 'none' || k3s?.external === true) return []

  const creationEpoch = datastoreCreationEpoch(plan)
  const candidates = survivors.flatMap((id) => {
    const answer = answers.get(id)
    return answer?.datastore == null || answer.datastore.epoch < creationEpoch || !hasDatastore(plan, id)
      ? []
      : [{ id, word: answer, data: answer.datastore }]
  })

  const planLead = (answer: ScanAnswer): number => answer.plan.index - committed.index
  // Sort by the datastore's epoch (its latest rebuild), then by its log index, then by the server's plan index.
  return candidates
    .sort(
      (a, b) =>
        b.data.epoch - a.data.epoch ||
        (b.data.logIndex ?? -1) - (a.data.logIndex ?? -1) ||
        planLead(b.word) - planLead(a.word) ||
        compareText(a.id, b.id),
    )
    .map(({ id }) => id)
}
