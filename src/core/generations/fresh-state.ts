import type { Millis } from '../base/ids.ts'
import { startHeartbeats } from '../consensus/heartbeats.ts'
import { startRecall } from '../consensus/recall.ts'
import { startReplication } from '../consensus/roles.ts'
import { startActs } from '../locks/permits.ts'
import { startAdmission } from '../membership/admission.ts'
import type { EraRoot } from '../plan/plan.ts'
import type { StateOfEra } from '../state.ts'
import { startEras } from './generations.ts'

export const startOfEra = (now: Millis, root: EraRoot | null): StateOfEra => ({
  root,
  formerPlans: [],
  replication: startReplication(now, root?.first.term),
  heartbeats: startHeartbeats(now),
  recall: startRecall(now),
  eras: startEras(now),
  admission: startAdmission(now),
  acts: startActs(now),
  proposals: new Map(),
})
