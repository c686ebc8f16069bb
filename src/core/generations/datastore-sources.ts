/** Chooses the servers from whose data `muster recover` can rebuild the datastore. */
import { compareText, type NodeId } from '../base/ids.ts'
import { type CertifiedPlan, madeIn, type Plan } from '../plan/plan.ts'
import { hasDatastore } from './generation.ts'
import type { SurveyAnswer } from './state.ts'

/** Returns the surviving servers that have usable datastore files, with the most recent data first. */
export function sourcesOf(
  plan: Plan,
  survivors: readonly NodeId[],
  answers: ReadonlyMap<NodeId, SurveyAnswer>,
  certified: CertifiedPlan,
): NodeId[] {
  const { distribution, k3s } = plan.settings
  if (distribution === 'none' || k3s?.external === true) return []
  const made = madeIn(plan)
  const found = survivors.flatMap((id) => {
    const word = answers.get(id)
    return word?.datastore == null || word.datastore.epoch < made || !hasDatastore(plan, id)
      ? []
      : [{ id, word, data: word.datastore }]
  })
  const at = (word: SurveyAnswer): number => word.plan.index - certified.index
  return found
    .sort(
      (a, b) =>
        b.data.epoch - a.data.epoch ||
        (b.data.logIndex ?? -1) - (a.data.logIndex ?? -1) ||
        at(b.word) - at(a.word) ||
        compareText(a.id, b.id),
    )
    .map(({ id }) => id)
}
